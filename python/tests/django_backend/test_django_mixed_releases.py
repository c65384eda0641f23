"""Senders and workers of the last release work beside ours, with today's tables.

STONELOG_RELEASED names the directory with that release's package. `.ci/deep sharing` builds it.
"""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from supervised import PATIENCE, environment, noted, running, until

import stonelog

RELEASED = os.environ.get("STONELOG_RELEASED", "")
pytestmark = pytest.mark.skipif(not RELEASED, reason="needs STONELOG_RELEASED")

MANAGE = [sys.executable, Path(__file__).parent / "project/manage.py"]
ENQUEUE = """
from django.db import transaction
from store.tasks import greet
greet.enqueue("outside")
with transaction.atomic():
    greet.enqueue("inside")
"""


@pytest.mark.parametrize("options", [{}, {"OUTBOX": "default"}], ids=["default", "named"])
@pytest.mark.parametrize("sender, worker", [("old", "new"), ("new", "old")])
def test_a_worker_runs_the_tasks_of_the_other_release(sender, worker, options):
    def variables(release):
        return environment(*[RELEASED] * (release == "old"), OPTIONS=json.dumps(options))

    def manage(release, *arguments):
        subprocess.run([*MANAGE, *arguments], env=variables(release), check=True, timeout=PATIENCE)

    manage("new", "migrate", "-v0")
    with running([*MANAGE, "stonelog_worker"], env=variables(worker)):
        until(Path("queues/default/MANIFEST").exists)
        with stonelog.Queue("queues/default", shared=True) as queue:
            until(lambda: queue.stats().taking_processes)
        manage(sender, "shell", "-c", ENQUEUE)
        assert noted(2) == ["hello outside", "hello inside"]
