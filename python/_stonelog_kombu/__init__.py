"""Tells kombu of `stonelog://`, so that a program needs no `import stonelog.celery`.

kombu loads this module as a serializer, whatever the broker is. Invariant: it never fails, and
imports nothing of Stonelog.
"""

import contextlib

# Without an encoder and a decoder, no message can have this type.
SERIALIZER = (None, None, "application/x-stonelog-nothing")

# If kombu changes, only our own users may notice. They still have the import.
with contextlib.suppress(Exception):
    from kombu.transport import TRANSPORT_ALIASES

    TRANSPORT_ALIASES.setdefault("stonelog", "stonelog.celery:Transport")
