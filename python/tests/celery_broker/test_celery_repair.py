"""The transport option `auto_repair`."""

import os

import pytest
from celery_rig import shop_fixture  # noqa: F401
from kombu.exceptions import OperationalError

import stonelog
from stonelog import _named


def test_a_queue_without_its_manifest_is_repaired_only_with_consent(shop):
    shop.send("add", 1, 2)
    _named.close_all()
    path = os.path.join(shop.directory, "celery")
    os.remove(os.path.join(path, "MANIFEST"))
    with pytest.raises((OperationalError, stonelog.DamagedError), match="auto_repair"):
        shop.send("add", 3, 4)

    shop.configure(broker_transport_options={"auto_repair": "accept_loss"})
    shop.send("add", 5, 6)
    with stonelog.Queue(path, shared=True) as queue:
        assert queue.stats().waiting == 2
