"""A message as it is stored: one JSON object. docs/FORMAT.md describes its fields.

Invariant: each release reads version 1, and ignores fields that it does not know.
"""

from __future__ import annotations

import base64
from datetime import UTC, datetime
from typing import Any

from kombu.utils import json

from .._errors import UsageError

# What kombu's `prepare_message` returns.
Message = dict[str, Any]

_VERSION = 1
# A worker gets a task this long before it is due, shows it as scheduled, and starts it on time.
_LEAD_SECONDS = 10
_LONGEST_DELAY_SECONDS = 3650 * 24 * 3600
# The limit of each queue.
_MOST_JOB_BYTES = 16 << 20

# `json.dumps` would make a new encoder for each message.
_encoder = json.JSONEncoder(separators=(",", ":"))


class UnreadableError(Exception):
    """These bytes are no message that this release knows."""


def encode(message: Message) -> bytes:
    # A list of jobs shows only the start of each.
    stored = {"task": message["headers"].get("task"), "version": _VERSION, **message}
    if not isinstance(message["body"], str):
        stored["body"] = base64.b64encode(message["body"]).decode()
        stored["base64"] = True
    text: str = _encoder.encode(stored)
    return text.encode()


def encode_job(message: Message) -> bytes:
    """The queue's own error would advise an option that Celery's users do not have."""
    data = encode(message)
    if len(data) > _MOST_JOB_BYTES:
        raise UsageError(
            f"{title(message)} takes {len(data)} bytes, but the limit is 16 MiB. That holds 12 MiB "
            "of pickled or binary arguments. Store large data elsewhere, and pass its name"
        )
    return data


def _message_in(stored: dict[str, Any]) -> Message:
    if stored["version"] != _VERSION:
        raise UnreadableError(f"this message has version {stored['version']!r}. Upgrade Stonelog")
    body, properties = stored["body"], stored["properties"]
    if not isinstance(body, str):
        raise TypeError("the body is no text")
    return {
        "body": base64.b64decode(body, validate=True) if stored.get("base64") else body,
        "content-type": stored["content-type"],
        "content-encoding": stored["content-encoding"],
        "headers": dict(stored["headers"]),
        "properties": {**properties, "delivery_info": dict(properties["delivery_info"])},
    }


def decode(data: bytes) -> Message:
    try:
        return _message_in(json.loads(data))
    except UnreadableError:
        raise
    except Exception as error:  # kombu calls the decoders that the program has registered.
        why = f"{type(error).__name__}: {error}"
        raise UnreadableError(f"this is no message of Celery ({why})") from error


def is_task(message: Message) -> bool:
    return "task" in message["headers"] and "id" in message["headers"]


def task_id(message: Message) -> str:
    """With `task_protocol = 1`, the headers have none."""
    return str(message["headers"].get("id") or message["properties"].get("correlation_id"))


def title(message: Message) -> str:
    headers = message["headers"]
    return f"the task {headers['task']}[{headers['id']}]" if is_task(message) else "a message"


def priority(message: Message) -> int:
    """Like kombu's own transports, it cuts a priority to the range, and ignores nonsense."""
    try:
        return max(-128, min(int(message["properties"].get("priority") or 0), 127))
    except (TypeError, ValueError):
        return 0


def delay(message: Message, now: float) -> float | None:
    """How long a task waits in the queue. `None` if it has no `eta` that we understand."""
    text = message["headers"].get("eta")
    if not isinstance(text, str) or not is_task(message):
        return None
    try:
        eta = datetime.fromisoformat(text.replace("Z", "+00:00"))
    except ValueError:
        return None
    lead = _LEAD_SECONDS
    if eta.tzinfo is None:
        # Only the worker knows which zone is meant.
        eta = eta.replace(tzinfo=UTC)
        lead = 24 * 3600
    return max(0, min(eta.timestamp() - lead - now, _LONGEST_DELAY_SECONDS))
