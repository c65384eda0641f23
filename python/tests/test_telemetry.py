"""What the jobs of `stonelog.work` report reaches `logging`, Sentry and OpenTelemetry, once."""

import contextlib
import gzip
import json
import os
import sys
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from supervised import notes, text_of
from test_work import drain, push

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="it reads /proc")

IS_FULL = bool(os.environ.get("STONELOG_FULL"))
JOBS = ["job-a", "job-b", "job-c"]
FAIL = """
    def do(job):
        raise ValueError(job.data.decode())
"""
LISTENER = """
    import atexit, logging.handlers, queue
    class Slow(logging.Handler):
        def emit(self, record):
            time.sleep(0.1)
            note(record.getMessage().split()[-1])
    records = {queue}
    listener = logging.handlers.QueueListener(records, {handler})
    logging.root.addHandler(logging.handlers.QueueHandler(records))
    listener.start()
    atexit.register(logging.shutdown)
    atexit.register(listener.stop)
    if __name__ == "__main__":
        atexit.register(note, "exit")
        logging.error("parent-1"), logging.error("parent-2")
"""
SENTRY = """
    import logging, sentry_sdk
    from sentry_sdk.integrations.logging import LoggingIntegration
    sentry_sdk.init(
        "http://key@127.0.0.1:{port}/1",
        auto_enabling_integrations=False,
        integrations=[LoggingIntegration(event_level=logging.ERROR)],
    )
    if __name__ == "__main__":
        # So its thread and its connection exist before the fork.
        sentry_sdk.capture_exception(ValueError("parent"))
        sentry_sdk.flush(PATIENCE)
"""
OPENTELEMETRY = """
    from opentelemetry import metrics, trace
    from opentelemetry.sdk.metrics import MeterProvider, export as metric_export
    from opentelemetry.sdk.trace import TracerProvider, export
    trace.set_tracer_provider(TracerProvider())
    spans = export.ConsoleSpanExporter(out=open("spans", "a"))
    trace.get_tracer_provider().add_span_processor(export.BatchSpanProcessor(spans))
    counts = metric_export.ConsoleMetricExporter(out=open("metrics", "a"))
    metrics.set_meter_provider(MeterProvider([metric_export.PeriodicExportingMetricReader(counts)]))
    def do(job):
        metrics.get_meter("shop").create_counter(job.data.decode()).add(1)
        with trace.get_tracer("shop").start_as_current_span(job.data.decode()):
            raise ValueError
"""
LISTENERS = [
    ("fork", "queue.Queue()", "Slow()"),
    ("fork", "queue.SimpleQueue()", "Slow()"),
    ("fork", "multiprocessing.get_context('fork').Queue()", "Slow()"),
    ("fork", "queue.Queue()", "logging.handlers.MemoryHandler(100, 100, Slow())"),
    ("forkserver", "queue.Queue()", "Slow()"),
    ("spawn", "queue.SimpleQueue()", "Slow()"),
]
forking_methods = pytest.mark.parametrize("method", ["fork", *["forkserver"] * IS_FULL])


def fail_jobs(code, **options):
    push(*JOBS, max_attempts=1)
    drain(code, max_jobs_per_process=2, **options)


@pytest.mark.parametrize(("method", "queue", "handler"), LISTENERS if IS_FULL else LISTENERS[:2])
def test_a_queue_handler_loses_and_repeats_nothing(method, queue, handler):
    fail_jobs(LISTENER.format(queue=queue, handler=handler) + FAIL, method=method)
    ours = [word for word in notes() if word.startswith(("job-", "parent-", "exit"))]
    assert sorted(ours) == ["exit", *JOBS, "parent-1", "parent-2"]
    assert text_of("output") == ""


@contextlib.contextmanager
def mock_of_sentry():
    """Gives its port, and the exceptions that have arrived, each with its sender's address."""
    received = []

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            body = gzip.decompress(self.rfile.read(int(self.headers["Content-Length"])))
            for item in map(json.loads, body.splitlines()):
                exceptions = item.get("exception", {}).get("values", [])
                received.extend((each["value"], self.client_address) for each in exceptions)
            self.send_response(200)
            self.send_header("Content-Length", "0")
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.02]).start()
        try:
            yield server.server_port, received
        finally:
            server.shutdown()


@forking_methods
def test_sentry_gets_each_failure(method):
    with mock_of_sentry() as (port, received):
        fail_jobs(SENTRY.format(port=port) + FAIL, method=method)
    assert sorted(value for value, _ in received) == [*JOBS, "parent"]
    # Two processes would garble one connection with TLS.
    assert [address for _, address in received].count(dict(received)["parent"]) == 1


@forking_methods
def test_opentelemetry_exports_each_span_and_metric(method):
    fail_jobs(OPENTELEMETRY, method=method)
    for job in JOBS:
        assert text_of("spans").count(f'"name": "{job}"') == 1
        assert f'"name": "{job}"' in text_of("metrics")


def test_a_handler_that_fails_or_hangs_keeps_neither_the_others_nor_the_child():
    fail_jobs("""
        import logging, stonelog._worker.process
        stonelog._worker.process.EXIT_SECONDS = 2
        class Broken(logging.NullHandler):
            def flush(self):
                if multiprocessing.parent_process():
                    note("flushed")
                    time.sleep(600) if len(notes()) > 2 else 1 / 0
        for name in "one", "two":
            logging.getLogger(name).addHandler(Broken())
        do = repr
    """)
    assert text_of("output").count("may be lost: ZeroDivisionError") == 2
    assert "has not ended" in text_of("output")
