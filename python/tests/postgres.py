"""A PostgreSQL server of the tests' own, on loopback."""

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import tempfile
from pathlib import Path

import psycopg
from supervised import PATIENCE, children_of, until

# It refuses to run as root.
USER = {"user": "postgres", "group": "postgres"} if os.geteuid() == 0 else {}


def program(name):
    return Path(os.environ["POSTGRES_PROGRAMS"], name)


class Server:
    def __init__(self, directory):
        self._directory = directory
        with socket.create_server(("127.0.0.1", 0)) as probe:
            self.port = probe.getsockname()[1]
        create = [program("initdb"), "--auth=trust", "--username=shop", "--no-sync", "-EUTF8", "."]
        subprocess.run(create, cwd=directory, check=True, capture_output=True, **USER)
        self.start()

    def start(self):
        command = [program("postgres"), "-D.", "-h127.0.0.1", f"-p{self.port}", "-k", "", "-F"]
        output = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        self._process = subprocess.Popen(command, cwd=self._directory, **output, **USER)
        until(self._answers)

    def _answers(self):
        assert self._process.poll() is None
        with contextlib.suppress(psycopg.OperationalError):
            return self.run("postgres", "select 1")

    def crash(self):
        self._process.send_signal(signal.SIGQUIT)
        self._process.wait(PATIENCE)

    @contextlib.contextmanager
    def stopped(self):
        self.crash()
        try:
            yield
        finally:
            self.start()

    @contextlib.contextmanager
    def frozen(self):
        self._process.send_signal(signal.SIGSTOP)
        ids = children_of(self._process)
        try:
            signal_all(ids, signal.SIGSTOP)
            yield
        finally:
            signal_all([*ids, self._process.pid], signal.SIGCONT)

    def run(self, database, statement):
        address = {"host": "127.0.0.1", "port": self.port, "user": "shop", "dbname": database}
        with psycopg.connect(autocommit=True, **address) as connection:
            cursor = connection.execute(statement)
            return cursor.fetchall() if cursor.description else None


def signal_all(ids, number):
    for each in ids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(each, number)


@contextlib.contextmanager
def running_server():
    with tempfile.TemporaryDirectory(prefix="stonelog-postgres-") as directory:
        if USER:
            shutil.chown(directory, **USER)
        server = Server(directory)
        try:
            yield server
        finally:
            server.crash()
