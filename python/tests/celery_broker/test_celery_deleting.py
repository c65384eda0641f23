"""`queue_delete` frees what a queue has, and does no harm to the processes that use it."""

import os
from pathlib import Path

import kombu
import pytest
from celery_rig import notes, queues_with_descriptors, shop_fixture, until  # noqa: F401
from conftest import PATIENCE
from kombu.exceptions import ChannelError

DAY = 24 * 3600

SENDER = """
import os
from celery_shop import app

while not os.path.exists("enough"):
    app.send_task("note", ["early"])
    print("sent")
app.send_task("note", ["last"])
"""


@pytest.fixture
def channel(shop):
    with kombu.Connection(shop.url) as connection:
        yield connection.default_channel


def folders(shop):
    return set(os.listdir(shop.directory)) - {".celery-1"}


def test_a_deletion_frees_the_descriptors_and_the_space_at_once(shop, channel):
    names = [f"tenant-{number}" for number in range(4)]
    for name in names:
        shop.send("note", "now", queue=name)
        shop.send("note", "tomorrow", queue=name, countdown=DAY)
    with channel.connection.client.SimpleQueue(names[0]) as consumed:
        consumed.get(timeout=PATIENCE).ack()
    (shop.directory / ".deleted-by-a-killed-process").mkdir()
    assert queues_with_descriptors(shop.directory) == set(names)
    for name in names:
        channel.queue_delete(name)
    assert queues_with_descriptors(shop.directory) == folders(shop) == set()
    assert os.listdir(shop.directory / ".celery-1" / "consumers") == []
    with pytest.raises(ChannelError, match="NOT_FOUND"):
        channel.queue_declare(names[0], passive=True)
    shop.send("note", "again", queue=names[0])
    assert shop.counts(names[0]) == {"waiting": 1}


def test_if_empty_spares_a_queue_with_a_delayed_task(shop, channel):
    shop.send("note", "tomorrow", countdown=DAY)
    channel.queue_delete("celery", if_empty=True)
    assert shop.counts() == {"waiting": 1}


def test_an_unacknowledged_task_keeps_the_folder(shop, channel):
    shop.send("note", "taken")
    message = channel.basic_get("celery")
    channel.queue_delete("celery")
    message.requeue()
    assert shop.counts() == {"waiting": 1}


def test_the_folder_stays_until_the_worker_has_cancelled_its_consumer(shop, channel):
    worker = shop.worker("-Qcelery,mails")
    channel.queue_delete("mails")
    assert folders(shop) == {"celery", "mails"}
    assert queues_with_descriptors(shop.directory) == set()
    shop.send("note", "still heard", queue="mails")
    until(lambda: notes() and shop.counts("mails") == {})

    # A new child inherits the consumer's lock.
    asking = {"destination": ["one@shop"], "reply": True, "timeout": PATIENCE}
    assert shop.app.control.pool_grow(**asking)
    assert shop.app.control.cancel_consumer("mails", **asking)
    channel.queue_delete("mails")
    assert folders(shop) == {"celery"}
    shop.send("note", "heard again", queue="mails")
    assert shop.app.control.add_consumer("mails", **asking)
    until(lambda: notes() == ["still heard", "heard again"])
    assert "Traceback" not in worker.output()


def test_no_send_fails_or_goes_astray_beside_deletions(shop, channel):
    senders = [shop.python("-c", SENDER) for _ in range(2)]
    until(lambda: all("sent" in sender.output() for sender in senders))
    for _ in range(40):
        until(lambda: shop.queues.names())
        channel.queue_delete("celery")
    Path("enough").touch()
    assert [sender.wait(PATIENCE) for sender in senders] == [0, 0]
    jobs = shop.queues.open("celery").jobs()
    assert sum(b"last" in job.data for job in jobs) == 2
