"""Calls that wait: they sleep, keep their order, tell why, and still hear signals."""

import asyncio
import logging
import re
import sys
import threading

import pytest
from conftest import PATIENCE, run
from test_bad_days import needs_unix
from test_queue import LARGE, fill

import stonelog
from stonelog import Log, Queue


@needs_unix
@pytest.mark.parametrize(
    ("name", "raised"), [("SIGINT", "KeyboardInterrupt"), ("SIGTERM", "SystemExit")]
)
def test_a_signal_during_a_warning_is_raised(name, raised):
    said = run(f"""
        import logging, signal, sys
        signal.signal(signal.SIGINT, signal.default_int_handler)
        signal.signal(signal.SIGTERM, lambda *_: sys.exit())
        seen = []
        class Interrupted(logging.Handler):
            def emit(self, record):
                seen.append(record)
                if len(seen) == 1:
                    signal.raise_signal(signal.{name})
        with stonelog.Queue("queue", max_attempts=1) as queue:
            queue.push_batch([b"a", b"b", b"c"])
            held = [queue.take() for _ in range(3)]
        logging.getLogger("stonelog").addHandler(Interrupted())
        try:
            stonelog.Queue("queue", max_attempts=1)
        except {raised}:
            print(len(seen), stonelog.Queue("queue").stats().failed, len(seen))
    """)
    assert said == "1 3 3\n"


@pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")
@pytest.mark.parametrize(
    "wait",
    [
        "queue.take()",
        "queue.take(3600)",
        "asyncio.run(asyncio.to_thread(queue.take))",
        "next(log.follow())",
        "full.push(bytes(50_000))",
        "asyncio.run(push_many())",
    ],
)
def test_a_wait_wakes_no_thread(wait):
    # The program ends when no other thread has run for half a second.
    run(f"""
        import asyncio, contextlib, os, pathlib, re, threading, time
        log = stonelog.Log("log")
        queue = stonelog.Queue("queue")
        full = stonelog.Queue("full", max_bytes=1 << 20)
        with contextlib.suppress(stonelog.QueueFullError):
            while True:
                full.push(bytes(50_000), timeout=0)
        async def push_many():
            await asyncio.gather(*(full.push_async(bytes(50_000)) for _ in range(1000)))
        def look():
            tasks = pathlib.Path("/proc/self/task").iterdir()
            others = [task for task in tasks if int(task.name) != threading.get_native_id()]
            with contextlib.suppress(OSError):
                text = "".join((task / "status").read_text() for task in others)
                if not re.search("State:.[RD]", text):
                    return re.findall("ctxt_switches.*", text)
            return object()
        def watch():
            while True:
                before = look()
                time.sleep(0.5)
                if look() == before:
                    os._exit(0)
        threading.Thread(target=watch, daemon=True).start()
        {wait}
        os._exit(1)
    """)


@pytest.mark.parametrize("max_bytes", [None, 1 << 20])
def test_gathered_pushes_are_stored_in_order(max_bytes):
    async def work(queue):
        for _ in range(300):
            await (await queue.take_async()).ack_async()

    async def main(queue):
        pushes = [queue.push_async(LARGE if number % 9 == 0 else b"") for number in range(300)]
        return await asyncio.gather(*pushes, work(queue))

    with Queue("queue", max_bytes=max_bytes) as queue:
        assert asyncio.run(main(queue))[:-1] == list(range(300))


@pytest.mark.parametrize("is_async", [False, True])
def test_a_push_that_waits_for_failed_jobs_says_so_meanwhile(is_async):
    class Helper(logging.Handler):
        def emit(self, record):
            if "discard_failed" in record.getMessage():
                warned.set()

    def discard():
        warned.wait(PATIENCE)
        queue.discard_failed([job.id for job in queue.failed()])

    warned = threading.Event()
    helper = Helper()
    with Queue("queue", max_bytes=1 << 20, max_attempts=1) as queue:
        fill(queue)
        held = list(iter(lambda: queue.take(0), None))
        # A background thread sets the jobs aside, so only the waiting push can deliver the warning.
        threading.Timer(0.3, held.clear).start()
        logging.getLogger("stonelog").addHandler(helper)
        discarding = threading.Thread(target=discard)
        discarding.start()
        try:
            if is_async:
                asyncio.run(queue.push_async(bytes(65_000), timeout=PATIENCE / 2))
            else:
                queue.push(bytes(65_000), timeout=PATIENCE / 2)
        finally:
            logging.getLogger("stonelog").removeHandler(helper)
            discarding.join()
    assert warned.is_set()


def test_messages_advise_what_python_has(caplog):
    def message(call):
        with pytest.raises(stonelog.Error) as raised:
            call()
        return str(raised.value)

    with Queue("queue", max_attempts=1) as queue, Log("log", max_record_bytes=10, durability=3600) as log:
        queue.push(b"job")
        queue.take().retry_after(0)
        advice = {
            "failed()": caplog.text,
            "4294967295": message(lambda: Queue("other", max_attempts=0)),
            "lock_timeout": message(lambda: Queue("queue")),
            "create=True": message(lambda: Log("missing", create=False)),
            "raise max_record_bytes": message(lambda: log.append(bytes(11))),
            "Log.sync": message(lambda: log.read(log.append(b"unsynced"))),
        }
    for expected, text in advice.items():
        assert expected in text
        assert not re.search(r"\w::\w", text)
