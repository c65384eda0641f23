"""kombu's common tests on the broker in TEST_BROKER. .ci/celery runs them in kombu's source.

`BaseFailover` is missing, because it compares the ports of two URLs.
"""

import os
import socket

import kombu
import pytest
from t.integration import common

# Only Celery makes kombu load its entry points before the first connection.
if os.environ["TEST_BROKER"].startswith("stonelog:"):
    import stonelog.celery  # noqa: F401

BROKER = os.environ["TEST_BROKER"]
IS_REDIS = BROKER.startswith("redis:")


@pytest.fixture
def connection():
    return kombu.Connection(BROKER)


@pytest.fixture
def invalid_connection(tmp_path):
    if IS_REDIS:
        with socket.socket() as refusing:
            refusing.bind(("127.0.0.1", 0))
            yield kombu.Connection(f"redis://127.0.0.1:{refusing.getsockname()[1]}")
    else:
        (tmp_path / "file").touch()
        yield kombu.Connection(f"stonelog://{tmp_path}/file")


class TestBasics(common.BasicFunctionality):
    pass


class TestExchangeTypes(common.BaseExchangeTypes):
    pass


class TestPriority(common.BasePriority):
    PRIORITY_ORDER = "desc" if IS_REDIS else "asc"


class TestMessage(common.BaseMessage):
    pass


class TestEventLoop(common.BaseEventLoop):
    pass


class TestTimeToLive(common.BaseTimeToLive):
    pass
