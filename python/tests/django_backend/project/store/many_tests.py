"""Tests that each enqueue. Each notes how many syncs the process has made so far."""

import os

from django.core.management import call_command
from django.db import transaction
from django.test import TestCase
from supervised import note

from . import tasks


class Many(TestCase):
    def enqueue(self):
        with transaction.atomic():
            tasks.greet.enqueue("runs")
        call_command("stonelog_worker", "--until-idle")
        tasks.greet.enqueue("stays")
        note("syncs", os.path.getsize("syncs"))


for number in range(30):
    setattr(Many, f"test_{number}", Many.enqueue)
