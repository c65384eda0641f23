"""Somebody deletes the broker's directory, or a link to it."""

import os
from pathlib import Path

import kombu
import pytest
from celery_rig import IS_FULL, shop_fixture  # noqa: F401
from conftest import PATIENCE
from supervised import delete


@pytest.mark.parametrize("pool", ["prefork", *(["threads", "solo", "gevent"] if IS_FULL else [])])
def test_the_worker_ends_with_the_cause_and_the_sender_goes_on(shop, pool):
    shop.configure(result_backend="rpc://")
    worker = shop.worker("-P", pool, "-c1")
    assert shop.send("add", 1, 2).get(PATIENCE) == 3
    assert shop.inspect().ping()
    delete(shop.directory)
    result = shop.send("add", 3, 4)
    assert worker.wait(PATIENCE) == 1
    assert "deleted while it was open" in worker.output()
    shop.worker("-Psolo", "-c1")
    assert result.get(PATIENCE) == 7
    assert shop.inspect().ping()


def test_a_sender_alone_makes_its_queue_and_its_binding_again(shop):
    queue = kombu.Queue("mails", kombu.Exchange("shop", "topic"), "mail.#")
    shop.configure(task_queues=[queue], task_default_queue="mails")
    for _ in range(2):
        shop.send("note", "mail", exchange="shop", routing_key="mail.welcome")
        assert shop.counts("mails") == {"waiting": 1}
        delete(shop.directory)


def test_a_new_connection_finds_the_broker_when_its_link_is_deleted(shop):
    shop.directory.mkdir(parents=True)
    Path("release").mkdir()
    Path("release/tasks").symlink_to(shop.directory)
    url = f"stonelog://{os.path.abspath('release/tasks')}"
    for name in ("before", "after"):
        with kombu.Connection(url) as connection:
            shop.send("note", name, queue=name, connection=connection)
        assert shop.counts(name) == {"waiting": 1}
        delete("release")
