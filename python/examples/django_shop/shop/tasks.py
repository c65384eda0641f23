import time

from django.tasks import task


@task(queue_name="mails")  # type: ignore[untyped-decorator]
def send_welcome(address: str) -> str:
    """Put your own work here. After a crash it can run twice."""
    if "@" not in address:
        raise ValueError(f"{address!r} is no address")
    time.sleep(0.02)  # as if a mail server answered
    return f"welcome, {address}"
