"""A web service whose workers push jobs, and a worker that does them. Any of them may be killed.

    pip install ./python flask gunicorn
    gunicorn --pythonpath python/examples --workers 4 service:app
    python python/examples/service.py                 # the worker; start as many as you like
    curl -d address=anna@example.org 127.0.0.1:8000/signup
    log-repair queue list mails                       # what waits, and why
"""

import flask

import stonelog

# In your own service, pass an absolute path, so that all processes open the same queue.
mails = stonelog.Queue("mails", shared=True, backoff=True, time_limit=300)
app = flask.Flask(__name__)


def signup() -> tuple[str, int]:
    job_id = mails.push(flask.request.form["address"].encode())  # on disk when this returns
    return f"{job_id}\n", 202


app.add_url_rule("/signup", view_func=signup, methods=["POST"])


def send_welcome(job: stonelog.Job) -> None:
    """Put your own work here. After an exception or a crash, the job comes again later."""
    if b"@" in job.data:
        # One write, so that the lines of several processes do not mix.
        print(f"welcome, {job.data.decode()!r}\n", end="", flush=True)
    else:
        job.set_aside("this is no address")


if __name__ == "__main__":
    stonelog.work(mails, send_welcome, processes=4)
