"""What programs do that were written for another broker, and how services are set up."""

import os
import shutil
import signal
import sysconfig
import uuid
from pathlib import Path

import celery_shop
import kombu
import pytest
from celery_rig import (  # noqa: F401
    IS_FULL,
    freeze,
    notes,
    queues_with_descriptors,
    shop_fixture,
    stop,
    until,
)
from conftest import PATIENCE
from kombu.exceptions import OperationalError

from stonelog import _named

SERVICE, WEB, GROUP = 60_001, 60_002, 60_003
only_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can be other users")

PLAIN_APP = """
import celery

app = celery.Celery("plain")

@app.task
def welcome(name):
    print(f"welcome, {name}")
"""


def succeeds(process):
    assert process.wait(PATIENCE) == 0, process.output()
    return process.output()


def test_an_app_and_a_command_need_no_import(shop):
    Path("plain.py").write_text(PLAIN_APP)
    shop.variables["CELERY_BROKER_URL"] = shop.url
    succeeds(shop.python("-c", "import plain; plain.welcome.delay('Ada')"))
    worker = shop.python("-m", "celery", "-A", "plain", "worker", "-Psolo", "-linfo", "-none@shop")
    until(lambda: "welcome, Ada" in worker.output())
    assert "mingle: searching" in worker.output()

    shop.variables.clear()
    ping = ["inspect", "ping", "-done@shop", f"-t{PATIENCE}"]
    assert "pong" in succeeds(shop.python("-m", "celery", "-b", shop.url, *ping))


def test_users_of_other_brokers_notice_nothing(shop):
    program = """if True:
        import signal, sys, threading, resource, celery, kombu.serialization as formats
        app = celery.Celery(broker="memory://")
        app.send_task("any")
        assert "_stonelog_kombu" in sys.modules and "stonelog" not in sys.modules
        assert formats.dumps({"a": 1})[0] == "application/json"
        assert "stonelog" not in formats.registry._encoders

        import stonelog.celery
        resource.setrlimit(resource.RLIMIT_NOFILE, (500, 1000))
        app.WorkController(pool_cls="solo")
        assert resource.getrlimit(resource.RLIMIT_NOFILE) == (500, 1000)
        assert threading.active_count() == 1
        assert signal.getsignal(signal.SIGTSTP) == signal.SIG_DFL
    """
    succeeds(shop.python("-c", program))


def test_a_task_for_a_queue_that_expires_waits_for_its_consumer(shop):
    name = f"import.{uuid.uuid4()}"
    sending = f"app.send_task('note', ['imported'], queue=kombu.Queue({name!r}, expires=3600))"
    succeeds(shop.python("-c", f"import kombu; from celery_shop import app; {sending}"))
    shop.worker("-Psolo")
    shop.app.control.add_consumer(name)
    until(lambda: notes() == ["imported"])


def test_a_task_for_a_mailbox_fails_until_another_process_has_it(shop):
    name = f"import.{uuid.uuid4()}"
    queue = kombu.Queue(name, auto_delete=True)
    with pytest.raises(OperationalError, match="no other process has the temporary queue"):
        shop.send("note", "refused", queue=queue)
    shop.worker("-Psolo")
    shop.app.control.add_consumer(name, options={"auto_delete": True})
    until(lambda: name in str(shop.inspect().active_queues()))
    shop.send("note", "imported", queue=queue)
    until(lambda: notes() == ["imported"])


@pytest.mark.parametrize(
    "name", ["one@shop.celery.pidbox", "celeryev.monitor", f"bcast.{uuid.uuid4()}"]
)
def test_celerys_own_queues_stay_mailboxes_without_auto_delete(shop, name):
    with kombu.Connection(shop.url) as connection:
        kombu.Queue(name, expires=10, channel=connection.default_channel).declare()
    assert shop.queues.names() == []


@pytest.mark.parametrize("prefix", ["celeryev", "shop-events"])
def test_the_events_of_a_named_receiver_end_with_it(shop, prefix):
    shop.configure(event_queue_prefix=prefix, event_queue_exclusive=False)
    name = f"{prefix}.monitor"

    def send_event():
        with shop.app.events.default_dispatcher() as events:
            events.send("task-test")

    with shop.app.connection() as connection:
        # An earlier release has stored the events of this receiver.
        exchange = shop.app.events.Receiver(connection).exchange
        kombu.Queue(name, exchange, "#", channel=connection.default_channel).declare()
    send_event()
    assert shop.counts(name) == {"waiting": 1}

    seen = []
    with shop.app.connection() as connection:
        receiver = shop.app.events.Receiver(connection, {"*": seen.append}, node_id="monitor")
        receiver.on_consume_ready = lambda *_, **__: send_event()
        receiver.capture(limit=1, timeout=PATIENCE, wakeup=False)
    send_event()
    assert [event["type"] for event in seen] == ["task-test"]
    assert shop.counts(name) == {}
    assert list(shop.directory.glob(".celery-1/mailboxes/*")) == []


SHELL = """if True:
    import signal
    from celery_shop import app
    app.tasks["note"].delay("from the shell")
    print("sent")
    signal.pause()
"""


def test_a_suspended_shell_stops_no_running_worker(shop):
    shell = shop.python("-c", SHELL)
    until(lambda: "sent" in shell.output())
    assert shop.owner_process() == shell.pid
    first = shop.worker()
    until(lambda: shop.owner_process() == first.pid)
    stop(first)
    until(lambda: shop.owner_process() == shell.pid)
    second = shop.worker()
    until(lambda: shop.owner_process() == second.pid)
    freeze(shell)
    shop.send("note", "afterwards")
    until(lambda: notes() == ["from the shell", "afterwards"])


def test_a_worker_restarts_after_sighup_and_a_cold_shutdown_marks_its_tasks(shop):
    # Celery can restart only this script, and not `python -m celery`.
    script = Path(sysconfig.get_path("scripts"), "celery")
    worker = shop.python(script, "-A", "celery_shop", "worker", "-c1", "-linfo", "--without-mingle")
    shop.send("note", "before")
    until(lambda: notes() and shop.owner_process() == worker.pid)
    worker.send_signal(signal.SIGHUP)
    until(lambda: worker.output().count(" ready.") == 2 or worker.poll() is not None)
    assert worker.poll() is None
    shop.send("hold", "never")
    until(lambda: notes() == ["before", "start never"])
    # Celery would wait for a task that it does not know as active yet.
    until(lambda: any(shop.app.control.inspect(timeout=PATIENCE, limit=1).active().values()))

    worker.send_signal(signal.SIGQUIT)
    worker.wait(PATIENCE)
    with kombu.Connection(shop.url) as connection:
        message = until(lambda: connection.default_channel.basic_get("celery"))
        assert message.delivery_info["redelivered"]


def test_a_sender_closes_the_queues_of_deleted_directories(shop, tmp_path):
    for number in range(3):
        url = f"stonelog://{tmp_path}/tests/{number}"
        with celery_shop.make_app({"broker_url": url, "result_backend": "rpc://"}) as app:
            app.tasks["note"].delay(number)
        assert queues_with_descriptors(tmp_path / "tests") == {str(number)}
        shutil.rmtree(tmp_path / "tests")


def test_a_sender_closes_idle_queues_but_none_that_is_in_use(shop, monkeypatch):
    with kombu.Connection(shop.url) as connection:
        connection.Consumer([kombu.Queue("consumed")]).consume()
        for name in ("idle", "busy"):
            shop.send("note", 1, queue=name)
        monkeypatch.setattr(_named, "_IDLE_SECONDS", 0)
        monkeypatch.setattr(_named, "_SECONDS_BETWEEN_SWEEPS", 0)
        shop.send("note", 2, queue="busy")
        assert queues_with_descriptors(shop.directory) == {"consumed", "busy"}


def test_more_queues_than_the_limit_of_descriptors_allows(shop):
    count, limit = (100, 1024) if IS_FULL else (16, 128)
    names = [f"queue-{number}" for number in range(count)]
    shop.prefix = ["prlimit", f"--nofile={limit}:{limit}"]
    sending = f"[app.send_task('note', [name], queue=name) for name in {names!r}]"
    succeeds(shop.python("-c", f"from celery_shop import app; {sending}"))

    arguments = "-Psolo", "--without-mingle", f"-Q{','.join(names)}"
    refused = shop.celery("worker", *arguments)
    assert refused.wait(PATIENCE) == 1
    assert "ulimit -n" in refused.output()

    shop.prefix = ["prlimit", f"--nofile={limit}:{4 * limit}"]
    shop.worker(*arguments)
    until(lambda: set(notes()) == set(names))


def as_user(user):
    """It may read all files, because Python can be in root's home. It writes only as this user."""
    right = "+dac_read_search"
    identity = [f"--reuid={user}", f"--regid={user}", f"--groups={GROUP}"]
    return ["setpriv", *identity, f"--inh-caps={right}", f"--ambient-caps={right}"]


@only_root
@pytest.mark.parametrize("existing", ["tasks", ".", "tasks/celery"])
def test_all_that_root_creates_belongs_to_the_service(shop, existing):
    home = shop.directory.parent
    (home / existing).mkdir(parents=True, exist_ok=True)
    for path in (home, *home.rglob("*")):
        os.chown(path, SERVICE, GROUP)
    shop.send("note", "from root")
    shop.send("note", "later", countdown=3600)
    shop.queues.close("celery")
    statuses = [path.stat() for path in home.rglob("*")]
    assert {(each.st_uid, each.st_gid) for each in statuses} == {(SERVICE, GROUP)}
    assert sorted(os.listdir(shop.directory)) == [".celery-1", "celery"]
    if existing == "tasks":
        os.chmod(".", 0o777)
        shop.prefix = as_user(SERVICE)
        shop.worker("-Psolo")
        until(lambda: notes() == ["from root"])


@only_root
def test_root_also_gives_away_the_missing_parents_of_a_queue(tmp_path):
    os.chown(tmp_path, SERVICE, GROUP)
    queues = _named.NamedQueues(tmp_path / "shop" / "tasks")
    queues.open("default").push(b"job")
    queues.close("default")
    assert {path.stat().st_uid for path in tmp_path.rglob("*")} == {SERVICE}


@only_root
def test_two_users_share_a_directory_as_the_manual_says(shop):
    os.chmod(".", 0o777)
    shop.directory.mkdir(parents=True)
    os.chown(shop.directory, SERVICE, GROUP)
    os.chmod(shop.directory, 0o2770)
    shop.configure(broker_transport_options={"file_mode": 0o660}, result_backend="rpc://")
    with_umask = ["sh", "-c", 'umask 007 && exec "$@"', "sh"]
    program = f"""if True:
        from celery_shop import app
        result = app.tasks["add"].delay(1, 2)
        print("sent")
        assert result.get({PATIENCE}) == 3
        assert app.control.inspect(["one@shop"], timeout={PATIENCE}).ping()
    """
    shop.prefix = [*as_user(WEB), *with_umask]
    sender = shop.python("-c", program)
    until(lambda: "sent" in sender.output() or sender.poll() is not None)
    shop.prefix = [*as_user(SERVICE), *with_umask]
    worker = shop.worker("-Psolo")
    succeeds(sender)
    assert shop.owner_process() == worker.pid
