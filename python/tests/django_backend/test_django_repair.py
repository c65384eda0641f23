"""The option `AUTO_REPAIR`."""

import os

import pytest
from django.core import checks
from django.tasks import task_backends
from trial import close_queues, project, tasks

import stonelog


def test_the_check_reports_an_unknown_value():
    with project(AUTO_REPAIR=True):
        [error] = checks.run_checks()
        assert "AUTO_REPAIR is True. Set it to 'never', 'lossless' or" in error.msg


@pytest.mark.parametrize("options", [{}, {"AUTO_REPAIR": "accept_loss"}])
def test_a_queue_without_its_manifest_is_repaired_only_with_consent(options):
    with project(**options):
        tasks.echo.enqueue("first")
        close_queues()
        os.remove("queues/default/MANIFEST")
        assert task_backends["default"]._named.names() == ["default"]
        if not options:
            with pytest.raises(stonelog.DamagedError, match="auto_repair"):
                tasks.echo.enqueue("second")
            return
        tasks.echo.enqueue("second")
        with stonelog.Queue("queues/default", shared=True) as queue:
            assert queue.stats().waiting == 2
