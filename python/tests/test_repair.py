"""The automatic repair of a log."""

import os
import pickle

import pytest
from conftest import damage

import stonelog

RECORDS = [b"first record", b"second record", b"third record"]


@pytest.fixture(autouse=True)
def written(in_own_directory):
    with stonelog.Log("log") as log:
        for record in RECORDS:
            log.append(record)
        log.values["key"] = b"value"


def test_a_lost_record_is_reported_until_that_is_acknowledged(caplog):
    damage("log", RECORDS[1])
    # An opening reads the records only after a crash, or without their index.
    os.remove("log/MANIFEST")
    with pytest.raises(stonelog.DamagedError):
        stonelog.Log("log")
    with pytest.raises(stonelog.DamagedError):
        stonelog.Log("log", auto_repair="lossless")
    assert 'auto_repair="accept_loss"' in caplog.text

    with stonelog.Log("log", auto_repair="accept_loss") as log:
        repaired = log.repaired()
        assert (repaired.lost, repaired.uncertain_from) == ((range(1, 2),), 3)
        assert repaired.lost_values and "key" not in log.values
        assert "lost: record 1" in str(repaired) and str(repaired) in caplog.text
        assert [log.read(0), log.read(2), log.append(b"more")] == [RECORDS[0], RECORDS[2], 3]
        with pytest.raises(stonelog.DamagedError):
            log.read(1)
    with stonelog.Log("log") as log:
        assert log.repaired() == pickle.loads(pickle.dumps(repaired))
        log.acknowledge_repair()
    with stonelog.Log("log") as log:
        assert log.repaired() is None


def test_a_lossless_repair_mends_the_header_of_a_store():
    with open("log/0000000000000001.store", "r+b") as store:
        store.write(bytes(8))
    with pytest.raises(stonelog.DamagedError):
        stonelog.Log("log")
    with stonelog.Log("log", auto_repair="lossless") as log:
        repaired = log.repaired()
        assert (repaired.lost, repaired.uncertain_from, repaired.lost_values) == ((), None, False)
        assert "nothing is lost" in str(repaired)
        assert ([data for _, data in log], log.values["key"]) == (RECORDS, b"value")


def test_a_healthy_log_is_not_repaired():
    with stonelog.Log("log", auto_repair="accept_loss") as log:
        assert (log.repaired(), len(log)) == (None, 3)


@pytest.mark.parametrize(
    "options",
    [{"auto_repair": True}, {"auto_repair": "yes"}, {"auto_repair": "lossless", "read_only": True}],
)
def test_a_wrong_option_is_refused(options):
    with pytest.raises(stonelog.UsageError, match="auto_repair"):
        stonelog.Log("log", **options)
