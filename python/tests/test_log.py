import array
import errno
import io
import json
import logging
import pickle
import threading
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from conftest import damage, log_repair, run

import stonelog
from stonelog import Backups, Log


def test_records_come_back_after_a_reopening():
    with Log(Path("log")) as log:
        assert log.append(b"a") == 0
        assert log.append_batch(bytes([byte]) for byte in b"bcd") == range(1, 4)
    with Log("log", create=False) as log:
        assert (len(log), log.offsets, log.read(1)) == (4, range(4), b"b")
        assert list(log) == [(0, b"a"), (1, b"b"), (2, b"c"), (3, b"d")]
        assert list(log.records(1, 3)) == [(1, b"b"), (2, b"c")]
        assert next(reversed(log)) == (3, b"d")


def test_a_long_range_has_each_record_once(log):
    records = [b"%d" % number * (number % 300) for number in range(3000)]
    log.append_batch(records)
    assert list(log) == list(enumerate(records))
    assert list(log.records(5, reverse=True)) == list(enumerate(records))[:4:-1]


def test_any_buffer_is_a_record(log):
    numbers = array.array("H", [1, 2])
    log.append_batch([bytearray(b"a"), memoryview(b"abcd")[::2], numbers, b""])
    assert [data for _, data in log] == [b"a", b"ac", numbers.tobytes(), b""]


def test_an_append_can_insist_on_its_offset(log):
    assert log.append_batch([b"a"], at=0) == range(1)
    with pytest.raises(stonelog.ConflictError):
        log.append_batch([b"b"], at=0)
    assert len(log) == 1


def test_records_are_found_by_time(log):
    log.append(b"old")
    while datetime.now(UTC) <= log.written_at(0) + timedelta(milliseconds=20):
        pass
    log.append(b"new")
    time = log.written_at(1)
    local = time.astimezone().replace(tzinfo=None)
    assert list(log.records(time)) == list(log.records(local)) == [(1, b"new")]
    assert list(log.records(datetime.min, time)) == [(0, b"old")]
    assert log.offset_at(time + timedelta(days=1)) == 2


def test_a_manual_log_shows_records_after_a_sync():
    with Log("log", durability="manual") as log:
        log.append(b"a")
        assert list(log) == []
        log.sync()
        assert list(log) == [(0, b"a")]


def test_an_interval_syncs_by_itself():
    with Log("log", durability=timedelta(milliseconds=5)) as log:
        log.append(b"a")
        assert next(log.follow()) == (0, b"a")


def test_truncations_set_values_in_the_same_step(log):
    log.append_batch([b"a", b"b", b"c"])
    log.truncate_front(1, values={"sum": b"1"})
    log.truncate_back(2, values={"cut": b"2"})
    assert (list(log), log.values) == ([(1, b"b")], {"sum": b"1", "cut": b"2"})
    with pytest.raises(IndexError) as caught:
        log.read(0)
    assert caught.value.offset == 0


def test_values_are_a_mapping_without_the_keys_of_the_log(log):
    log.consumer("billing").hold()
    log.values["a"] = bytearray(b"1")
    log.put_values({"a": None, "b": b"2", "c": b"3"})
    del log.values["b"]
    assert dict(log.values) == {"c": b"3"}
    with pytest.raises(KeyError):
        del log.values["b"]
    log.values.clear()
    assert (len(log.values), log.consumers()) == (0, ["billing"])


@pytest.mark.parametrize(
    "key",
    ["hold/seat 4", "consumer/7", "retention/clock", "retention/clock-behind", "snapshots/list"],
)
def test_a_value_is_listed_although_the_log_uses_such_keys(log, key):
    log.consumer("billing").hold()
    log.values[key] = b"Ada"
    assert dict(log.values) == {key: b"Ada"}
    log.values.clear()
    assert (key in log.values, log.consumers()) == (False, ["billing"])


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("hold/seat 4", b""),
        ("consumer/7", bytes(32)),
        ("retention/clock", b"STONECLK" + bytes(8)),
        ("retention/clock-behind", b"STONEBHD" + bytes(16)),
        ("snapshots/list", b"STONESNL"),
    ],
)
def test_a_value_that_the_log_would_take_for_its_own_is_refused(log, key, value):
    with pytest.raises(ValueError, match="Choose another key"):
        log.put_values({"other": b"1", key: value})
    assert (key in log.values, dict(log.values), log.consumers()) == (False, {}, [])


def test_retention_spares_what_a_consumer_holds():
    with Log("log", max_records=1, max_age=timedelta(days=7)) as log:
        consumer = log.consumer("billing")
        consumer.hold()
        log.append_batch([b"a", b"b"])
        log.append(b"c")
        assert not log.retain()
        consumer.remove()
        deleted = log.retain()
        # Retention also runs in the background, and can come first.
        assert (deleted.start, deleted.stop) in [(0, 2), (2, 2)]
        assert log.offsets == range(2, 3)


def test_a_follower_waits_for_records_until_the_log_is_closed(log):
    follower = log.follow()
    seen = []
    thread = threading.Thread(target=lambda: seen.extend(follower))
    thread.start()
    log.append_batch([b"a", b"b"])
    log.close()
    thread.join()
    assert seen == [(0, b"a"), (1, b"b")]


def test_a_position_notices_a_truncation(log):
    log.append_batch([b"a", b"b"])
    follower = log.follow(timeout=0)
    next(follower)
    assert list(log.follow(follower.position, timeout=0)) == list(follower) == [(1, b"b")]
    log.truncate_back(1)
    log.append_batch([b"x", b"y"])
    with pytest.raises(stonelog.OffsetError):
        log.follow(follower.position)


def test_a_consumer_goes_on_where_it_has_committed(log):
    log.append_batch([b"a", b"b"])
    consumer = log.consumer("billing")
    rival = log.consumer("billing")
    follower = consumer.follow()
    next(follower)
    consumer.commit(follower.position)
    assert (consumer.lag, consumer.position) == (1, follower.position)
    assert list(log.consumer("billing").follow(timeout=0)) == [(1, b"b")]
    next(follower)
    with pytest.raises(stonelog.ConflictError):
        rival.commit(follower.position)


def test_another_process_follows_and_consumes(log):
    consume = """
        consumer = stonelog.Log("log", read_only=True).consumer("outside")
        follower = consumer.follow(timeout=0)
        print(list(follower))
        consumer.commit(follower.position)
    """
    log.append(b"a")
    with Log("log", read_only=True) as reader:
        assert next(reader.follow()) == (0, b"a")
    assert run(consume) == "[(0, b'a')]\n"
    assert run(consume) == "[]\n"


def test_a_snapshot_is_a_file(log):
    assert log.load_snapshot()[0] is None
    log.append_batch([b"a", b"b"])
    state = {"large": "x" * 3_000_000}
    with log.save_snapshot(1, truncate=True) as file:
        pickle.dump(state, file)
    with pytest.raises(ZeroDivisionError), log.save_snapshot(2) as file:
        file.write(b"half of %d" % (1 // 0))
    snapshot, records = log.load_snapshot()
    with snapshot:
        assert (snapshot.offset, pickle.load(snapshot)) == (1, state)
    assert (list(records), log.offsets) == ([(1, b"b")], range(1, 2))


def test_only_its_own_method_removes_a_snapshot(log):
    with log.save_snapshot(0) as file:
        file.write(b"state")
    with pytest.raises(ValueError, match="Leave this key"):
        log.put_values({"snapshots/list": None})
    log.remove_snapshots()
    assert log.load_snapshot()[0] is None


def test_a_snapshot_can_be_text(log):
    with log.save_snapshot(0) as file, io.TextIOWrapper(file, "utf-8") as text:
        json.dump({"a": 1}, text)
    assert json.load(log.load_snapshot()[0]) == {"a": 1}


def test_a_backup_is_restored_up_to_an_offset(log):
    backups = Backups(Path("backups"), keep=timedelta(days=1))
    log.append(b"kept record")
    log.append(b"mistake")
    log.values["a"] = b"1"
    saved = backups.save(log)
    assert [(each.number, each.offsets) for each in backups.list()] == [(saved.number, range(2))]
    assert backups.restore("all").offsets == range(2)
    assert backups.restore("first", offset=1).offsets == range(1)
    with Log("all") as restored:
        assert (list(restored), restored.values) == (list(log), {"a": b"1"})
    backups.verify()
    damage("backups", b"kept record")
    with pytest.raises(stonelog.DamagedError):
        backups.verify()


def test_a_backup_overwrites_no_other_log(log):
    log.append(b"mine")
    with Log("other") as other:
        other.append(b"theirs")
    with pytest.raises(stonelog.ConflictError):
        Backups("other").save(log)
    Backups("backups").save(log)
    with pytest.raises(stonelog.Error):
        Backups("backups").restore("other")
    assert list(Log("other")) == [(0, b"theirs")]


def test_damage_is_an_error_and_the_installed_tool_repairs_it():
    with Log("log") as log:
        log.append_batch([b"first"])
        log.append(b"second record")
        log.append(b"third")
    damage("log", b"second record")
    seen = []
    with pytest.raises(stonelog.DamagedError, match="log-repair"), Log("log") as log:
        seen.extend(log)
    assert seen in ([], [(0, b"first")])
    assert log_repair("check", "log").returncode == 4
    repair = log_repair("repair", "log", "--apply", "--accept-loss", "1..2")
    assert repair.stderr == ""
    assert log_repair("check", "log").returncode == 0, repair

    seen = []
    with Log("log") as log:
        with pytest.raises(stonelog.DamagedError) as caught:
            seen.extend(log)
        seen.extend(log.records(log.readable_from(caught.value.offset)))
    assert seen == [(0, b"first"), (2, b"third")]


def test_warnings_go_to_logging(tmp_path, caplog):
    with stonelog.Log(tmp_path / "orders") as log:
        log.append(b"first")
    (tmp_path / "orders" / "MANIFEST").unlink()
    with caplog.at_level(logging.WARNING):
        stonelog.Log(tmp_path / "orders", auto_repair="accept_loss").close()
    assert {(each.name, each.levelname) for each in caplog.records} == {("stonelog", "WARNING")}
    assert "repaired" in caplog.text
    assert "orders" in caplog.text


@pytest.mark.parametrize(
    ("call", "kind", "advice"),
    [
        (lambda log: log.append("text"), TypeError, r"text\.encode\(\)"),
        (lambda log: log.append(7), TypeError, "bytes, not int"),
        (lambda log: log.append_batch(b"ab"), TypeError, r"Pass \[data\]"),
        (lambda log: log.append_batch([b"a", "b"]), TypeError, "not str"),
        (lambda log: log.append(bytes(17 << 20)), ValueError, "limit"),
        (lambda log: log.read(-1), ValueError, r"log\.offsets\.stop - 1"),
        (lambda log: log.read(1 << 64), ValueError, "from 0 to"),
        (lambda log: log.read(1.5), TypeError, "must be an int"),
        (lambda log: log.read(0), IndexError, "offset 0"),
        (lambda log: log.follow("nonsense"), ValueError, "position"),
        (lambda log: log.follow(timeout=-1), ValueError, "0 or more"),
        (lambda log: log.consumer("a").commit(3), TypeError, r"follower\.position"),
        (lambda log: Log("log"), stonelog.LockedError, "read-only"),
        (lambda log: Log("log", lock_timeout=0.12), stonelog.LockedError, "read-only"),
        (lambda log: Log("log", read_only=True).append(b""), ValueError, "read-only"),
        (lambda log: Log("other", durability="never"), ValueError, "manual"),
        (lambda log: Log("other", segment_bytes=1), ValueError, "segment_bytes"),
        (lambda log: Backups("other").save("log"), TypeError, "takes a Log"),
        (lambda log: stonelog._native.panic_for_test(), stonelog.InternalError, "report it"),
    ],
)
def test_bad_input_gets_advice_and_changes_nothing(log, call, kind, advice):
    with pytest.raises(kind, match=advice):
        call(log)
    assert log.append(b"a") == 0
    assert not Path("other").exists()


def test_each_error_is_a_stonelog_error_and_some_are_standard_ones_too():
    errors = [getattr(stonelog, name) for name in stonelog.__all__ if name.endswith("Error")]
    assert len(errors) > 10 and all(issubclass(error, stonelog.Error) for error in errors)
    assert issubclass(stonelog.OffsetError, IndexError)
    assert issubclass(stonelog.UsageError, ValueError)


def test_a_missing_log_is_an_os_error_that_can_be_pickled():
    with pytest.raises(OSError) as caught:
        Log("missing", create=False)
    copy = pickle.loads(pickle.dumps(caught.value))
    assert (type(copy), copy.errno) == (stonelog.DiskError, errno.ENOENT)


def test_records_outlive_their_log(log):
    log.append_batch([b"a", b"b"])
    record = log.read(0)
    records = log.records(1)
    log.close()
    log.close()
    assert (record, list(records)) == (b"a", [(1, b"b")])
    with pytest.raises(stonelog.ClosedError):
        log.read(0)


def test_a_buffer_that_changes_during_appends_gives_intact_records(log):
    buffer = bytearray(200_000)
    stop = threading.Event()

    def change():
        while not stop.is_set():
            buffer[:] = bytes([(buffer[0] + 1) % 256]) * (200_000 - buffer[0])

    thread = threading.Thread(target=change)
    thread.start()
    try:
        for _ in range(30):
            log.append(buffer)
    finally:
        stop.set()
        thread.join()
    assert [len(set(data)) for _, data in log] == [1] * 30
