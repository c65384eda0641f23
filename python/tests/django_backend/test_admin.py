"""The admin's pages. STONELOG_PICTURES names a directory for pictures of them."""

import contextlib
import json
import os
import re
import shutil
import time
from pathlib import Path

import pytest
from django.apps import apps
from django.db import transaction
from django.tasks import task_backends
from django.tasks.exceptions import TaskResultDoesNotExist
from django.test import Client
from playwright.sync_api import sync_playwright
from supervised import PATIENCE
from trial import (
    default_queue,
    drain,
    example_under_gunicorn,
    finish_without_pauses,
    manage,
    project,
    setting_of,
    status,
    tasks,
)

import stonelog
from stonelog.django import _operating
from stonelog.django._inline import _TestHost
from stonelog.django._running import run_job

MARKUP = "<u>emil</u>"
ONLY_LOOPBACK = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
TASKS = "/admin/stonelog/result/"
FAILED = f"{TASKS}failed/?backend=default&queue=default"
FILL = f"""
import datetime
from django.core.management import call_command
from django.utils import timezone
from shop.tasks import send_welcome
from stonelog.django import _served
User.objects.create_superuser("admin", password="secret")
for address in {MARKUP!r}, "anna@example.org", "ben.example.org", "carla@example.org":
    send_welcome.enqueue(address)
send_welcome.using(run_after=timezone.now() + datetime.timedelta(90)).enqueue("dora@example.org")
call_command("stonelog_worker", "--until-idle")
with _served.serving(send_welcome.get_backend()._named, ["mails"]):
    for address in "emma@example.org", "felix@example.org":
        send_welcome.enqueue(address)
"""


@contextlib.contextmanager
def shop_with_tasks():
    with example_under_gunicorn("--threads=8") as (_, server):
        manage("shell", "-c", FILL)
        with stonelog.Queue("shop-tasks/mails", shared=True) as queue:
            queue.push(MARKUP.encode(), priority=1)
            queue.take().set_aside(f"without a row {MARKUP}")
        yield server


@contextlib.contextmanager
def logged_in_page(server):
    chromium = shutil.which("chromium")
    if chromium is None:
        assert "chromium" in os.environ.get("STONELOG_MAY_SKIP", "chromium")
        pytest.skip("it needs Chromium")
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=chromium, args=[ONLY_LOOPBACK])
        page = browser.new_page(viewport={"width": 1380, "height": 700})
        page.set_default_timeout(1000 * PATIENCE)
        page.goto("http://{}:{}/admin/".format(*server))
        page.fill("[name=username]", "admin")
        page.fill("[name=password]", "secret")
        follow(page, "[type=submit]")
        yield page
        browser.close()


def follow(page, selector):
    with page.expect_navigation():
        page.click(selector)
    assert page.locator("u").count() == 0


def take_picture(page, name):
    if directory := os.environ.get("STONELOG_PICTURES"):
        page.screenshot(path=Path(directory, f"{name}.png"))


def counts_of_mails(page):
    """Due, delayed, running and failed."""
    cells = page.locator("#queues tr:has-text('mails') td").all_inner_texts()
    return [int(cell.split()[0]) for cell in cells[1:5]]


def test_an_operator_reads_retries_cancels_and_discards_tasks_in_a_browser():
    with shop_with_tasks() as server, logged_in_page(server) as page:
        follow(page, "a:text-is('Tasks')")
        assert counts_of_mails(page) == [2, 1, 0, 3]
        assert page.locator("#result_list tbody tr").count() == 4
        take_picture(page, "admin")

        follow(page, "#result_list tr:has-text('emil') a")
        assert f"ValueError: {MARKUP!r} is no address" in page.inner_text(".field-tracebacks")
        assert MARKUP in page.inner_text(".field-arguments")
        take_picture(page, "task")

        follow(page, "a:text-is('Close')")
        for name in "anna", "ben":
            page.check(f"#result_list tr:has-text('{name}') input")
        page.select_option("[name=action]", "retry")
        follow(page, "button[name=index]")
        assert "1 task will run again" in page.inner_text(".messagelist")
        assert counts_of_mails(page) == [3, 1, 0, 2]

        follow(page, "#queues a[href*=failed]")
        assert page.inner_text("#failed").count(MARKUP) == 4
        take_picture(page, "failed")
        page.check("#failed tr:has-text('without a row') input")
        follow(page, "[value='Retry selected']")
        follow(page, "[value='Retry all 1']")
        assert "no failed tasks" in page.inner_text("#content")

        follow(page, "a:text-is('All queues and tasks')")
        follow(page, "#queues a[href*=waiting]")
        names = re.findall(r"emil|ben|emma|felix", page.inner_text("#waiting"))
        assert list(dict.fromkeys(names))[1:3] == ["felix", "emma"]
        take_picture(page, "due")
        page.check("#waiting tr:has-text('emma') input")
        follow(page, "[value='Cancel selected']")
        assert "1 task was cancelled" in page.inner_text(".messagelist")

        follow(page, "a:text-is('All queues and tasks')")
        follow(page, "#queues a[href*=delayed]")
        take_picture(page, "delayed")
        page.check("#delayed tr:has-text('dora') input")
        follow(page, "[value='Cancel selected']")

        manage("stonelog_worker", "--until-idle")
        follow(page, "a:text-is('All queues and tasks')")
        assert counts_of_mails(page) == [0, 0, 0, 3]
        finished = page.inner_text("#result_list")
        assert "felix" in finished and "emma" not in finished
        follow(page, "#queues a[href*=failed]")
        page.check("#failed tr:has-text('ben.example') input")
        follow(page, "[value='Discard selected']")
        assert "1 task was discarded" in page.inner_text(".messagelist")
        follow(page, "a:text-is('All queues and tasks')")
        assert counts_of_mails(page) == [0, 0, 0, 2]
        assert "ben.example" not in page.inner_text("#result_list")


def staff(*permissions, **options):
    users = apps.get_model("auth.User").objects
    user = users.create(username=f"user{users.count()}", is_staff=True)
    granted = apps.get_model("auth.Permission").objects.filter(codename__in=permissions)
    user.user_permissions.set(granted)
    client = Client(**options)
    client.force_login(user)
    return client


def test_reading_and_retrying_need_their_permissions():
    with project():
        assert staff("view_result").get(TASKS).status_code == 200
        assert not os.path.exists("queues/default")
        result = tasks.fail.enqueue(**{"\udc80": "\udc80"})
        drain()
        for page in TASKS, FAILED, f"{TASKS}{result.id}/change/":
            clients = Client(), staff(), staff("view_result")
            assert [client.get(page).status_code for client in clients] == [302, 403, 200]
        both = "view_result", "retry_result"
        for client in staff("view_result"), staff(*both, enforce_csrf_checks=True):
            assert client.post(FAILED, {"all": ""}).status_code == 403
            client.post(TASKS, {"action": "retry", "_selected_action": result.id})
        assert status(result) == "FAILED"
        staff(*both).post(FAILED, {"id": ["nonsense", result.id]})
        assert status(result) == "READY"


@pytest.mark.parametrize("ending", ["time limit", "set aside", "cancelled"])
def test_a_task_whose_last_attempt_wrote_no_row_is_shown_as_failed(ending):
    with project(RETRIES=1):
        client = staff("view_result")
        result = tasks.fail_and_then_hang.enqueue()
        # Only the test ends the pause before the retry.
        default_queue()
        stonelog.Queue("queues/default", shared=True, backoff=(3600, 3600)).close()
        with default_queue().take() as job:
            run_job(task_backends["default"], "default", job, _TestHost())
        assert "To be retried</td>" in client.get(TASKS).text
        if ending == "time limit":
            Path("tasks.json").write_text(json.dumps(setting_of(RETRIES=1, TIME_LIMIT=0.3)))
            finish_without_pauses(result)
        elif ending == "set aside":
            default_queue().run_now([0])
            default_queue().take().set_aside("the task is unknown")
        else:
            default_queue().cancel([0])
        before = status(result), result.attempts, result.errors
        assert result.id in client.get(f"{TASKS}?status__exact=FAILED").text
        assert "To be retried</td>" not in client.get(TASKS).text
        reason = result.errors[-1].traceback.splitlines()[-1]
        assert reason in client.get(f"{TASKS}{result.id}/change/").text
        assert (status(result), result.attempts, result.errors) == before


def choices(client, state):
    page = client.get(FAILED.replace("failed", state)).text
    return re.findall(r'name="id" value="(.*?)"', page)


def test_removing_needs_its_permission_and_spares_tasks_that_have_moved_on():
    with project(ON_COMMIT=True):
        with transaction.atomic():
            failed = tasks.fail.enqueue()
            running, waiting = tasks.echo.enqueue(), tasks.echo.enqueue()
        client = staff("view_result", "remove_result")
        form = {"remove": "", "id": choices(client, "waiting")}
        default_queue().take().set_aside("no")
        job = default_queue().take()
        assert running.id in client.get(FAILED.replace("failed", "running")).text
        for state in "waiting", "delayed", "failed":
            page = FAILED.replace("failed", state)
            assert staff("view_result", "retry_result").post(page, form).status_code == 403
        assert client.post(FAILED, {"all": ""}).status_code == 403
        page = client.post(FAILED.replace("failed", "waiting"), form, follow=True).text
        assert "1 task was cancelled" in page and "still in this list" in page
        pytest.raises(TaskResultDoesNotExist, waiting.refresh)
        job.fail("no")
        assert [status(failed), status(running)] == ["FAILED", "READY"]
        client.post(FAILED, form)
        assert [job.id for job in default_queue().jobs()] == [job.id]


def test_the_newest_failure_comes_first_and_a_cut_list_says_so(monkeypatch):
    with project():
        results = [tasks.echo.enqueue() for _ in range(3)]
        first, *others = default_queue().take_batch(3)
        for job in others:
            job.set_aside("no")
        # The queue keeps that time in seconds.
        time.sleep(1.1)
        first.set_aside("no")
        client = staff("view_result", "retry_result")
        assert choices(client, "failed") == [results[index].id for index in (0, 2, 1)]
        assert "only the oldest" not in client.get(FAILED).text
        monkeypatch.setattr(_operating, "_MOST_LISTED", 2)
        assert "only the oldest 2 tasks" in client.get(FAILED).text


def test_the_list_of_rows_retries_a_task_that_has_lost_its_key():
    with project(ON_COMMIT=True):
        with transaction.atomic():
            result = tasks.fail.enqueue(times=1)
        drain()
        client = staff("view_result", "retry_result")
        assert f"{TASKS}{result.id}/change/" in client.get(FAILED).text
        client.post(TASKS, {"action": "retry", "_selected_action": result.id})
        assert status(result) == "READY"


def test_many_failed_tasks_have_pages_and_a_broken_queue_shows_its_error():
    with project(), stonelog.Queue("queues/mails"):
        with stonelog.Queue("queues/default", shared=True, max_attempts=1) as queue:
            queue.push_batch([b"a job"] * 130)
            queue.take_batch(130).fail("no")
        client = staff("view_result")
        assert [client.get(f"{FAILED}&page={n}").text.count("a job") for n in (1, 2)] == [100, 30]
        for wrong in "&page=0", "&page=x", "/..", "&backend=x":
            assert client.get(FAILED + wrong).status_code == 404
        page = client.get(TASKS).text
        assert "130 (show)" in page and "errornote" in page
