"""What the project's own tests can rely on. They pass in any order."""

import contextlib
import os
import tempfile
from datetime import UTC, datetime, timedelta
from unittest import mock

from django.conf import settings
from django.contrib.auth.models import User
from django.core.management import call_command
from django.db import IntegrityError, transaction
from django.test import TestCase, TransactionTestCase, override_settings
from django.utils import timezone

from . import tasks


def work(*results):
    """Returns the names that were greeted."""
    with mock.patch.object(tasks, "note") as note:
        call_command("stonelog_worker", "--until-idle")
    for result in results:
        result.refresh()
    return [call.args[1] for call in note.call_args_list]


def with_options(**options):
    entry = settings.TASKS["default"]
    return override_settings(TASKS={"default": {**entry, "OPTIONS": entry["OPTIONS"] | options}})


class Cases:
    def test_tasks_run_here_and_see_the_data_of_the_test(self):
        User.objects.create(username="anna")
        result = tasks.sign_up.enqueue("ben")
        assert work(result) == ["ben"]
        assert result.return_value == [os.getpid(), 2]

    def test_a_failed_statement_fails_only_its_task(self):
        results = [tasks.sign_up.enqueue(name) for name in ("anna", "anna", "ben")]
        work(*results)
        assert [result.status for result in results] == ["SUCCESSFUL", "FAILED", "SUCCESSFUL"]
        assert results[1].errors[0].exception_class is IntegrityError

    def test_run_after_follows_the_clock_of_the_test(self):
        due = timezone.now() + timedelta(days=3)
        result = tasks.greet.using(run_after=due).enqueue("later")
        assert (work(result), result.status) == ([], "READY")
        with mock.patch("django.utils.timezone.now", return_value=due):
            assert (work(result), result.status) == (["later"], "SUCCESSFUL")

    def test_run_after_follows_a_clock_in_any_year(self):
        for year, delay in (2024, timedelta(days=3)), (2070, timedelta(microseconds=1)):
            now = datetime(year, 1, 1, tzinfo=UTC)
            with mock.patch("django.utils.timezone.now", return_value=now) as clock:
                later = tasks.greet.using(run_after=now + delay)
                later.enqueue("outside")
                with transaction.atomic():
                    later.enqueue("inside")
                tasks.greet.using(run_after=now).enqueue("due")
                assert work() == ["due"]
                clock.return_value += delay
                assert work() == ["outside", "inside"]

    def test_tasks_run_in_the_order_of_production(self):
        for name in "ac":
            with transaction.atomic():
                tasks.greet.enqueue(name)
            tasks.greet.enqueue(chr(ord(name) + 1))
        assert work() == list("abcd")

    def test_a_transaction_holds_its_tasks_back(self):
        with transaction.atomic():
            tasks.greet.enqueue("kept")
            with contextlib.suppress(KeyError), transaction.atomic():
                tasks.greet.enqueue("dropped")
                raise KeyError
            assert work() == []
        assert work() == ["kept"]

    def test_one_leaves_a_task_behind(self):
        self.assert_queues_are_empty()
        tasks.sign_up.enqueue(None)
        work()
        tasks.greet.using(run_after=timezone.now() + timedelta(days=1)).enqueue("delayed")
        tasks.greet.enqueue("left")

    def assert_queues_are_empty(self):
        assert work() == []
        assert list(tasks.greet.get_backend()._named.open("default").jobs()) == []

    def test_another_leaves_one_behind_with_other_options(self):
        with with_options(RETRIES=1):
            self.assert_queues_are_empty()
            tasks.greet.enqueue("left")

    def test_it_can_choose_a_directory(self):
        with tempfile.TemporaryDirectory() as directory, with_options(DIRECTORY=directory):
            tasks.greet.enqueue("here")
            assert (work(), os.listdir(directory)) == (["here"], ["default"])

    def test_the_admin_shows_its_queues(self):
        self.client.force_login(User.objects.create(is_staff=True, is_superuser=True))
        result = tasks.greet.enqueue("anna")
        assert "1 (show)" in self.client.get("/admin/stonelog/result/").text
        page = self.client.get("/admin/stonelog/result/waiting/?backend=default&queue=default")
        assert result.id in page.text


class InTransaction(Cases, TestCase):
    @classmethod
    def setUpTestData(cls):
        with transaction.atomic():
            tasks.greet.enqueue("of the class")

    def test_captured_hooks_push_only_once(self):
        with transaction.atomic():
            tasks.greet.enqueue("earlier")
        with self.captureOnCommitCallbacks(execute=True), transaction.atomic():
            tasks.greet.enqueue("once")
        assert work() == ["earlier", "once"]


class WithCommits(Cases, TransactionTestCase):
    def test_a_task_of_a_manual_transaction_runs(self):
        transaction.set_autocommit(False)
        tasks.greet.enqueue("by hand")
        transaction.commit()
        transaction.set_autocommit(True)
        assert work() == ["by hand"]
