"""Runs `celery_shop` in real processes. The test's own process sends the tasks."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from pathlib import Path

import celery_shop
import kombu
import pytest
from conftest import PATIENCE

from stonelog._named import NamedQueues
from stonelog.celery._broker import _FIXED_OPTIONS

IS_FULL = bool(os.environ.get("STONELOG_FULL"))


def until(condition):
    deadline = time.monotonic() + PATIENCE
    while not (result := condition()):
        assert time.monotonic() < deadline
        time.sleep(0.02)
    return result


def notes():
    return Path("notes").read_text().splitlines() if Path("notes").exists() else []


def kill(process):
    """Also kills its children."""
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()


def living_members(process):
    """The ids of the processes in its group."""
    members = []
    for path in Path("/proc").glob("[0-9]*/stat"):
        with contextlib.suppress(OSError):
            state, _, group, *_ = path.read_text().rpartition(")")[2].split()
            if int(group) == process.pid and state != "Z":
                members.append(int(path.parent.name))
    return members


def queues_with_descriptors(directory):
    paths = set()
    for number in os.listdir("/proc/self/fd"):
        with contextlib.suppress(FileNotFoundError):
            paths.add(os.readlink(f"/proc/self/fd/{number}").removesuffix(" (deleted)"))
    inner = [Path(path) for path in paths if path.startswith(f"{directory}/")]
    return {path.relative_to(directory).parts[0] for path in inner} - {".celery-1"}


def freeze(process):
    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)


def stop(process):
    process.terminate()
    assert process.wait(PATIENCE) == 0


class Shop:
    def __init__(self, directory, bytecode):
        self.directory = directory
        self.url = f"stonelog://{directory}"
        self.queues = NamedQueues(directory, **_FIXED_OPTIONS)
        self.settings = {
            "broker_url": self.url,
            "task_acks_late": True,
            "task_reject_on_worker_lost": True,
            "worker_proc_alive_timeout": PATIENCE,
            "worker_lost_wait": 0.1,
        }
        self.app = celery_shop.make_app(self.settings)
        # For the next processes.
        self.variables = {}
        self.prefix = []
        # As a shell starts it. In a session of its own, Ctrl-Z would not suspend a process.
        self.is_job = False
        self._bytecode = bytecode
        self._processes = []

    def configure(self, **settings):
        self.settings.update(settings)
        self.app = celery_shop.make_app(self.settings)

    def send(self, task, *arguments, **options):
        return self.app.tasks[task].apply_async(arguments, **options)

    def python(self, *arguments, **settings):
        paths = [str(Path(__file__).parent), os.environ.get("PYTHONPATH")]
        environment = {
            **{name: value for name, value in os.environ.items() if not name.startswith("CELERY")},
            "PYTHONPATH": os.pathsep.join(filter(None, paths)),
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONPYCACHEPREFIX": str(self._bytecode),
            "SHOP_SETTINGS": json.dumps({**self.settings, **settings}),
            "FLOWER_UNAUTHENTICATED_API": "true",
            **self.variables,
        }
        log = Path(f"output-{len(self._processes)}").absolute()
        with log.open("w") as output:
            process = subprocess.Popen(
                [*self.prefix, sys.executable, "-u", *arguments],
                env=environment,
                stdout=output,
                stderr=output,
                start_new_session=not self.is_job,
                preexec_fn=os.setpgrp if self.is_job else None,
            )
        process.output = log.read_text
        self._processes.append(process)
        return process

    def owner(self, queue):
        """Call it before any other process opens the queue. Like a worker, it keeps the queue."""
        opening = f"stonelog.Queue({self.queues.path_of(queue)!r}, shared=True)"
        serving = f"queue = {opening}; queue._internals.ask_to_serve(); print('serves')"
        program = f"import signal, stonelog; {serving}; signal.pause()"
        process = self.python("-c", program)
        until(lambda: "serves" in process.output())
        return process

    def owner_process(self, queue="celery"):
        """The id is at the start of the file, while a process serves the queue."""
        digits = re.match(rb"\d*", (self.directory / queue / "LOCK").read_bytes())[0]
        return int(digits or 0)

    def celery(self, *arguments, **settings):
        return self.python("-m", "celery", "-A", "celery_shop", *arguments, **settings)

    def worker(self, *arguments, name="one", mingle=False, **settings):
        usual = ["-c2", "-linfo", f"-n{name}@shop", *([] if mingle else ["--without-mingle"])]
        process = self.celery("worker", *usual, *arguments, **settings)
        until(lambda: " ready." in process.output() or process.poll() is not None)
        assert process.poll() is None
        return process

    def inspect(self, *names):
        destination = [f"{name}@shop" for name in names or ["one"]]
        return self.app.control.inspect(destination, timeout=PATIENCE)

    def counts(self, queue="celery"):
        stats = self.queues.open(queue).stats()
        counts = {"waiting": stats.waiting, "running": stats.running, "failed": stats.failed}
        return {state: count for state, count in counts.items() if count}

    def close(self):
        while self._processes:
            process = self._processes.pop(0)
            kill(process)
            print(process.args, process.output()[-6000:])
        self.app.close()
        kombu.pools.reset()
        for name in self.queues.names():
            self.queues.close(name)


@pytest.fixture(name="shop")
def shop_fixture(tmp_path, tmp_path_factory, monkeypatch):
    # Celery prefers these variables to the settings.
    for name in [name for name in os.environ if name.startswith("CELERY")]:
        monkeypatch.delenv(name)
    bytecode = sys.pycache_prefix or tmp_path_factory.getbasetemp() / "bytecode"
    with contextlib.closing(Shop(tmp_path / "disk" / "tasks", bytecode)) as shop:
        yield shop
