"""The transport option `durability`."""

import contextlib
import math

import celery_shop
import pytest
from celery_rig import notes, shop_fixture, until  # noqa: F401
from kombu.exceptions import OperationalError
from syncing import HOUR, MAY_BE_LOST, fail_a_sync, syncs, watched_fixture  # noqa: F401

import stonelog
from stonelog import _named
from stonelog.celery import _revoking

TASKS = 50


@pytest.fixture(autouse=True)
def with_interval(shop):
    shop.configure(broker_transport_options={"durability": HOUR})
    yield
    while _named._open_queues:
        # It reports a failed sync once more.
        with contextlib.suppress(stonelog.DiskError):
            _named._open_queues.popitem()[1].close()


@pytest.mark.parametrize("value", [0, math.inf, True, None, "manual", "1.0"])
def test_a_durability_that_makes_no_sense_fails_at_the_call(shop, value):
    shop.configure(broker_transport_options={"durability": value})
    with pytest.raises((OperationalError, TypeError), match=r'durability is .* Pass "always"'):
        shop.send("add", 1, 2)


def test_two_apps_in_one_process_each_have_their_own_durability(shop, watched):
    def syncs_of(app):
        before = syncs()
        for number in range(TASKS):
            app.tasks["note"].delay(number)
        return syncs() - before

    shop.owner("celery")
    with celery_shop.make_app({"broker_url": shop.url}) as careful:
        assert syncs_of(shop.app) < TASKS / 10
        assert syncs_of(careful) >= TASKS


def test_a_worker_spares_its_syncs(shop, watched):
    shop.owner("celery")
    shop.worker("-c1")
    before = syncs()
    for number in range(TASKS):
        shop.send("note", number)
        until(lambda number=number: str(number) in notes())
    assert syncs() - before < TASKS / 10


def test_a_sender_gets_a_failed_sync_raised_and_a_worker_logs_it(shop, watched):
    def run_chain(name):
        note = shop.app.tasks["note"]
        (note.si(f"{name} 1") | note.si(f"{name} 2")).delay()
        until(lambda: f"{name} 2" in notes() and "running" not in shop.counts())

    shop.owner("celery")
    worker = shop.worker("-c1")
    run_chain("before")
    fail_a_sync(shop.queues.path_of("celery"))
    # After this answer, the sender knows of the failure.
    _named.NamedQueues(shop.directory, durability=HOUR).open("celery").stats()
    with pytest.raises(OperationalError, match=MAY_BE_LOST):
        shop.send("note", "refused")
    # The worker's child sends the second task, and has yet to hear of the failure.
    run_chain("after")
    assert notes() == ["before 1", "before 2", "after 1", "after 2"]
    until(lambda: worker.output().count(MAY_BE_LOST) == 2)
    # Celery 5.7 would repeat that send by itself, but earlier ones would drop the chain.
    assert "Retrying" not in worker.output()
    assert worker.output().count("Connected to") == 1


def test_a_revoke_spares_the_task_that_has_got_the_id_of_the_revoked_one(shop, monkeypatch):
    revoked = shop.send("note", "revoked", countdown=HOUR)
    innocent = shop.send("note", "innocent", countdown=HOUR)
    find = _revoking._revoked

    def with_the_next_id(queue, command):
        """As if a failed sync had come right after the search."""
        return ((job_id + 1, message) for job_id, message in find(queue, command))

    monkeypatch.setattr(_revoking, "_revoked", with_the_next_id)
    revoked.revoke()
    with stonelog.Queue(shop.queues.path_of("celery"), shared=True) as queue:
        assert innocent.id.encode() in queue.job(1).data
