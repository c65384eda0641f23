"""`log-repair queue health` beside real processes that freeze and die."""

import os
import signal
import sys

import pytest
from conftest import log_repair, start


@pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")
@pytest.mark.parametrize("shared", [False, True])
def test_a_frozen_or_dead_owner_is_unhealthy(shared):
    code = f"""
        queue = stonelog.Queue("queue", shared={shared})
        queue.push(b"runs")
        job = queue.take()
        print(queue.push(b"reminder", delay=3600))
        queue.take()
    """
    with start(code) as owner:
        try:
            assert owner.stdout.readline() == "1\n"
            owner.send_signal(signal.SIGSTOP)
            os.waitpid(owner.pid, os.WUNTRACED)
            frozen = log_repair("queue", "health", "queue", "--timeout", "100ms")
            assert frozen.returncode == 2 and f"process {owner.pid} " in frozen.stdout
            owner.send_signal(signal.SIGCONT)
            assert log_repair("queue", "health", "queue", "--timeout", "100s").returncode == 0
        finally:
            owner.kill()
    dead = log_repair("queue", "health", "queue")
    assert dead.returncode == 2 and "Start a worker" in dead.stdout
