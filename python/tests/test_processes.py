"""Real processes share a queue or a log."""

import contextlib
import multiprocessing
import os
import shutil
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection
from pathlib import Path

import pytest
from conftest import PATIENCE, log_repair, run, start

import stonelog

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="Windows has only one process")
EXAMPLES = Path(__file__).parents[1] / "examples"


@contextlib.contextmanager
def ending(process):
    with process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def owner(directory="queue", options="", then="pass"):
    code = f"""
        import os, signal
        queue = stonelog.Queue({directory!r}, shared=True, {options})
        {then}
        print()
        signal.pause()
    """
    with ending(start(code)) as process:
        assert process.stdout.readline()
        yield process


def freeze(process):
    process.send_signal(signal.SIGSTOP)
    os.waitpid(process.pid, os.WUNTRACED)


@pytest.mark.parametrize("flags", [[], ["--preload"]])
def test_the_example_runs_under_gunicorn(flags):
    listener = socket.create_server(("127.0.0.1", 0))
    command = [sys.executable, "-m", "gunicorn", f"--pythonpath={EXAMPLES}", "service:app", *flags]
    command += ["--workers=3", "--max-requests=12", f"--bind=fd://{listener.fileno()}"]
    # Newer versions of gunicorn put a socket of their own there.
    at_home = {**os.environ, "HOME": os.getcwd(), "XDG_RUNTIME_DIR": os.getcwd()}
    addresses = [f"user{number}@example.org" for number in range(120)]

    def sign_up(address):
        form = {"Content-Type": "application/x-www-form-urlencoded"}
        with contextlib.closing(HTTPConnection(*listener.getsockname(), PATIENCE)) as connection:
            connection.request("POST", "/signup", f"address={address}", form)
            return int(connection.getresponse().read())

    web = subprocess.Popen(command, pass_fds=[listener.fileno()], env=at_home)
    with listener, ending(web), ThreadPoolExecutor(6) as pool:
        assert sign_up("nonsense") == 0
        program = [sys.executable, EXAMPLES / "service.py"]
        with ending(subprocess.Popen(program, stdout=subprocess.PIPE, text=True)) as worker:
            assert sorted(pool.map(sign_up, addresses)) == list(range(1, 121))
            sent = [worker.stdout.readline() for _ in addresses]
            assert sorted(sent) == sorted(f"welcome, {address!r}\n" for address in addresses)
            assert "this is no address" in log_repair("queue", "list", "mails").stdout
            assert log_repair("queue", "discard", "mails", "0", "--apply").returncode == 0
            for process in web, worker:
                process.terminate()
                assert process.wait(PATIENCE) == 0
    assert log_repair("queue", "list", "mails").stdout == "No jobs.\n"


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@pytest.mark.parametrize("method", ["fork", "spawn"])
def test_multiprocessing_can_pass_a_shared_queue(method):
    context = multiprocessing.get_context(method)
    with stonelog.Queue("queue", shared=True) as queue, context.Pool(2) as pool:
        assert sorted(pool.map(queue.push, [b"job"] * 40)) == list(range(40))


def test_a_child_connects_anew_and_keeps_nothing_of_its_parent_alive():
    printed = run("""
        import os, warnings
        warnings.simplefilter("ignore")
        queue = stonelog.Queue("queue", shared=True)
        queue.push(b"of the parent")
        job = queue.take()
        reader, writer = os.pipe()
        if os.fork():
            os.read(reader, 1)
            os._exit(0)
        try:
            job.ack()
        except stonelog.ForkedError:
            print(queue.take(timeout=0))
        os.write(writer, b"x")
        print(queue.take().attempts)
    """)
    assert printed == "None\n2\n"


def test_a_frozen_owner_is_named_and_keeps_the_queue():
    with owner() as frozen, stonelog.Queue("queue", shared=True) as queue:
        freeze(frozen)
        with pytest.raises(stonelog.UnansweredError, match=f"process {frozen.pid},.* 10 s"):
            queue.push(b"may be stored")
        frozen.send_signal(signal.SIGCONT)
        assert queue.push(b"next") == 1


def test_a_living_client_keeps_out_unshared_openings_and_repairs():
    with owner(then="queue.push(b'job')") as first, owner() as client:
        freeze(client)
        first.kill()
        first.wait()
        for kind in stonelog.Queue, stonelog.Log:
            with pytest.raises(stonelog.LockedError, match="shared=True"):
                kind("queue")
        assert log_repair("repair", "queue", "--from-stores", "--apply").returncode == 8
    # Its socket is stale now.
    assert "sharing" not in log_repair("check", "queue").stdout
    assert log_repair("backup", "queue", "backups").returncode == 0
    assert log_repair("restore", "backups", "restored").returncode == 0
    for directory in "queue", "restored":
        with stonelog.Queue(directory) as queue:
            assert len(queue) == 1


@pytest.mark.parametrize("garbage", [b"GET / HTTP/1.1\r\n\r\n", b"\xff" * 99, bytes(99)])
def test_garbage_ends_only_its_own_connection(garbage):
    with stonelog.Queue("queue", shared=True) as queue, socket.socket(socket.AF_UNIX) as other:
        other.connect("queue/sharing/socket")
        other.sendall(garbage[:2])
        assert queue.push(b"job") == 0
        other.sendall(garbage[2:])
        assert (other.recv(1), queue.push(b"job")) == (b"", 1)


@pytest.mark.skipif(sys.platform != "linux", reason="other systems give an error")
def test_a_long_path_works_also_after_a_chdir():
    directory = "/".join(["d" * 100] * 3)
    with owner(directory) as first, stonelog.Queue(directory, shared=True) as queue:
        queue.push(b"job")
        os.chdir("/")
        first.kill()
        assert queue.take().data == b"job"


@pytest.mark.skipif(sys.platform != "linux", reason="other systems cannot wake an idle owner")
def test_a_deleted_socket_comes_back():
    with owner() as first, stonelog.Queue("queue", shared=True) as queue:
        shutil.rmtree("queue/sharing")
        queue.push(b"job")
        stonelog.Queue("queue", shared=True, lock_timeout=120).close()
        first.kill()
        assert len(queue) == 1
        assert run("print(len(stonelog.Queue('queue', shared=True)))") == "1\n"


def test_settings_and_warnings_reach_all_processes(caplog):
    options = "max_attempts=1, max_bytes=1 << 20, when_full='refuse'"
    with owner(options=options), stonelog.Queue("queue", shared=True) as queue:
        stonelog.Queue("queue", shared=True, max_bytes=2 << 20).close()
        with pytest.raises(stonelog.QueueFullError):
            for _ in range(100):
                queue.push(bytes(100_000))
        queue.take().fail("once")
        assert "set aside" in caplog.text
        stonelog.Queue("queue", shared=True, max_bytes=None).close()
        queue.push(bytes(3 << 20))


def test_appenders_come_and_go_without_an_error():
    code = """
        import os
        for life in range(10):
            audit = stonelog.Appender("audit")
            for number in range(20):
                record = f"{os.getpid()} {life} {number}"
                print(audit.append(record.encode()), record)
            if life < 9:
                audit.close()
    """
    stonelog.Appender("audit").close()
    with stonelog.Log("audit", read_only=True) as log, ThreadPoolExecutor(4) as pool:
        consumer = log.consumer("reader")
        follower = consumer.follow()
        outputs = pool.map(run, [code] * 4)
        read = {f"{offset} {data.decode()}" for _, (offset, data) in zip(range(800), follower)}
        consumer.commit(follower.position)
        assert read == set("".join(outputs).splitlines())
    with stonelog.Appender("audit") as audit:
        assert audit.append_batch([b"last"], at=800) == range(800, 801)
        with pytest.raises(stonelog.ConflictError):
            audit.append_batch([b"again"], at=800)
