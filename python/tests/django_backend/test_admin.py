"""The admin's pages. STONELOG_PICTURES names a directory for pictures of them."""

import contextlib
import os
import shutil
from pathlib import Path

import pytest
from django.apps import apps
from django.test import Client
from playwright.sync_api import sync_playwright
from supervised import PATIENCE
from trial import drain, example_under_gunicorn, manage, project, status, tasks

import stonelog

MARKUP = "<u>emil</u>"
ONLY_LOOPBACK = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"
TASKS = "/admin/stonelog/result/"
FAILED = f"{TASKS}failed/?backend=default&queue=default"
FILL = f"""
import datetime
from django.core.management import call_command
from django.utils import timezone
from shop.tasks import send_welcome
User.objects.create_superuser("admin", password="secret")
for address in {MARKUP!r}, "anna@example.org", "ben.example.org", "carla@example.org":
    send_welcome.enqueue(address)
send_welcome.using(run_after=timezone.now() + datetime.timedelta(90)).enqueue("dora@example.org")
call_command("stonelog_worker", "--until-idle")
"""


@contextlib.contextmanager
def shop_with_tasks():
    with example_under_gunicorn("--threads=8") as (_, server):
        manage("shell", "-c", FILL)
        with stonelog.Queue("queues/mails", shared=True) as queue:
            queue.push(MARKUP.encode())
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


def test_an_operator_reads_and_retries_tasks_in_a_browser():
    with shop_with_tasks() as server, logged_in_page(server) as page:
        follow(page, "a:text-is('Tasks')")
        assert counts_of_mails(page) == [0, 1, 0, 3]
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
        assert counts_of_mails(page) == [1, 1, 0, 2]

        follow(page, "#queues a")
        assert page.inner_text("#failed").count(MARKUP) == 4
        take_picture(page, "failed")
        page.check("#failed tr:has-text('without a row') input")
        follow(page, "[value='Retry selected']")
        follow(page, "[value='Retry all 1']")
        assert "no failed tasks" in page.inner_text("#content")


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
        assert not os.path.exists("queues")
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
