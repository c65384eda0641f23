"""A shared queue never loses its stored options in silence."""

import pytest
from conftest import log_repair

import stonelog


def create_and_zero_the_manifest():
    with stonelog.Queue("queue", shared=True, max_bytes=1 << 20) as queue:
        queue.push(b"job")
    with open("queue/MANIFEST", "r+b") as manifest:
        manifest.write(bytes(4096))


@pytest.mark.parametrize("auto_repair", ["lossless", "accept_loss"])
def test_the_options_survive_the_loss_of_the_manifest(auto_repair):
    create_and_zero_the_manifest()
    if auto_repair == "lossless":
        repaired = log_repair("repair", "queue", "--apply")
        assert repaired.returncode == 1, repaired
    with stonelog.Queue("queue", shared=True, auto_repair=auto_repair) as queue:
        assert queue.take(0).data == b"job"
        with pytest.raises(stonelog.Error, match="65536"):
            queue.push(bytes(100_000))


def test_an_intact_queue_warns_of_nothing(caplog):
    for options in {"max_bytes": 1 << 20}, {}, {"max_bytes": None}, {}:
        stonelog.Queue("queue", shared=True, **options).close()
    assert "options" not in caplog.text
