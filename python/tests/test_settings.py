"""A shared queue never loses its stored options in silence."""

import pytest
from conftest import log_repair

import stonelog


def create_and_zero_the_manifest():
    with stonelog.Queue("queue", shared=True, max_bytes=1 << 20) as queue:
        queue.push(b"job")
    with open("queue/MANIFEST", "r+b") as manifest:
        manifest.write(bytes(4096))


@pytest.mark.parametrize("is_repaired_first", [False, True])
def test_a_warning_tells_of_options_that_no_client_knows(caplog, is_repaired_first):
    create_and_zero_the_manifest()
    if is_repaired_first:
        repaired = log_repair("repair", "queue", "--apply")
        assert repaired.returncode == 1, repaired
    with stonelog.Queue("queue", shared=True) as queue:
        assert queue.take(0).data == b"job"
    assert "may have lost its options" in caplog.text


def test_an_intact_queue_warns_of_nothing(caplog):
    for options in {"max_bytes": 1 << 20}, {}, {"max_bytes": None}, {}:
        stonelog.Queue("queue", shared=True, **options).close()
    assert "options" not in caplog.text
