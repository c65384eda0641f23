"""Each record's time and batch, and the readers of whole batches."""

import asyncio
import copy
import json
import os
import pickle
from datetime import UTC, datetime

import pytest
from conftest import PATIENCE, damage, run, start
from test_asyncio import cancel_soon, in_a_loop

import stonelog
from stonelog import IncompleteBatchError, Log

BATCHES = [
    [(0, b"anna -3"), (1, b"bert +3")],
    [(2, b"bert +9")],
    [(3, b"bert -2"), (4, b"anna +1"), (5, b"carl +1")],
    [(6, b"carl -1"), (7, b"dora +1")],
]
ENDS = [False, True, True, False, False, True, False, True]


def fill(log):
    for batch in BATCHES:
        log.append_batch(data for _, data in batch)


@pytest.fixture
def ledger(log):
    fill(log)
    return log


def outcomes_of(batches):
    """Each batch, or the offsets of its error."""
    outcomes = []
    while True:
        try:
            for batch in batches:
                outcomes.append(batch)
            return outcomes
        except IncompleteBatchError as error:
            outcomes.append(error.offsets)


async def collect(follower):
    return [item async for item in follower]


def joined(batches):
    return [record for batch in batches for record in batch]


READERS = {
    "iteration": list,
    "records": lambda log: list(log.records(0, 99)),
    "reversed": lambda log: list(reversed(log))[::-1],
    "follow": lambda log: list(log.follow(timeout=0)),
    "async": lambda log: asyncio.run(collect(log.follow(timeout=0))),
    "consumer": lambda log: list(log.consumer("a").follow(timeout=0)),
    "snapshot": lambda log: list(log.load_snapshot()[1]),
    "batches": lambda log: joined(log.records().batches()),
    "followed batches": lambda log: joined(log.follow(timeout=0).batches()),
}


@pytest.mark.parametrize("reader", READERS)
def test_each_record_has_its_time_and_the_end_of_its_batch(log, reader):
    before = datetime.now(UTC)
    fill(log)
    records = READERS[reader](log)
    assert [(record.offset, record.data) for record in records] == joined(BATCHES)
    assert [record.ends_batch for record in records] == ENDS
    assert [record.time for record in records] == list(map(log.written_at, range(8)))
    assert before <= records[0].time < records[-1].time <= datetime.now(UTC)


def test_a_record_still_works_as_a_plain_pair(ledger):
    record = next(iter(ledger))
    offset, data = record
    assert (offset, data) == (record[0], record[-1]) == record == (0, b"anna -3")
    assert (len(record), hash(record)) == (2, hash((0, b"anna -3")))
    assert repr(record) == str(record) == "(0, b'anna -3')"
    assert dict(ledger) == dict(joined(BATCHES))
    assert json.dumps(record, default=bytes.decode) == '[0, "anna -3"]'


def test_a_copy_of_a_record_keeps_its_time(ledger):
    record = next(iter(ledger))
    pickles = [pickle.dumps(record, protocol) for protocol in range(pickle.HIGHEST_PROTOCOL + 1)]
    assert not any(b"_records" in each for each in pickles)
    for each in copy.copy(record), copy.deepcopy(record), *map(pickle.loads, pickles):
        assert (each, each.ends_batch, each.time) == (record, False, ledger.written_at(0))


def test_a_record_cannot_change_its_neighbours(ledger):
    record = next(iter(ledger))
    with pytest.raises(AttributeError, match="cannot change"):
        record.ends_batch = True
    with pytest.raises(AttributeError, match="cannot change"):
        del record.ends_batch


def test_a_scan_makes_few_datetimes(log):
    log.append_batch([b""] * 5000)
    times = [record.time for record in log]
    assert set(times) == {log.written_at(0)}
    assert len(set(map(id, times))) < 50


def test_batches_of_any_length_come_whole(log):
    ranges = [log.append_batch([bytes(300)] * length) for length in (1, 2000, 3, 511, 513, 1)]
    for batches in log.records().batches(), log.follow(timeout=0).batches():
        assert [[offset for offset, _ in batch] for batch in batches] == list(map(list, ranges))


def test_a_range_that_cuts_a_batch_raises_and_goes_on(ledger):
    assert list(ledger.records(2, 6).batches()) == BATCHES[1:3]
    assert outcomes_of(ledger.records(1, 7).batches()) == [range(1, 2), *BATCHES[1:3], range(6, 7)]
    with pytest.raises(IncompleteBatchError, match="only a part") as caught:
        next(ledger.records(4).batches())
    assert caught.value.__cause__ is None
    assert pickle.loads(pickle.dumps(caught.value)).offsets == range(4, 6)


def test_a_range_gives_either_records_or_batches(ledger):
    begun = ledger.records()
    next(begun)
    for records, left in (begun, 7), (reversed(ledger), 8):
        with pytest.raises(stonelog.UsageError, match="nobody has read yet"):
            records.batches()
        assert len(list(records)) == left
    records = ledger.records()
    batches = records.batches()
    with pytest.raises(stonelog.UsageError, match="as batches"):
        next(records)
    assert list(batches) == BATCHES


def test_the_records_after_a_snapshot_come_in_batches(ledger):
    with ledger.save_snapshot(2, truncate=True) as file:
        file.write(b"state")
    snapshot, records = ledger.load_snapshot()
    with snapshot:
        assert list(records.batches()) == BATCHES[1:]


def test_a_truncation_ends_the_batch_that_it_cuts(ledger):
    follower = ledger.follow(timeout=0).batches()
    assert list(follower) == BATCHES
    ledger.truncate_back(5)
    ledger.truncate_front(1)
    ledger.append_batch([b"x", b"y"])
    expected = [BATCHES[0][1:], BATCHES[1], BATCHES[2][:2], [(5, b"x"), (6, b"y")]]
    assert list(ledger.records().batches()) == expected
    assert [record.offset for record in reversed(ledger) if record.ends_batch] == [6, 4, 2, 1]
    with pytest.raises(stonelog.OffsetError):
        next(follower)


@pytest.fixture
def repaired():
    with Log("repaired") as log:
        fill(log)
    damage("repaired", b"bert -2")
    os.remove("repaired/MANIFEST")
    with Log("repaired", auto_repair="accept_loss") as log:
        assert log.repaired().lost == (range(3, 4),)
        yield log


def test_a_lost_record_costs_its_whole_batch(repaired):
    for batches in repaired.records().batches(), repaired.follow(timeout=0).batches():
        assert outcomes_of(batches) == [*BATCHES[:2], range(3, 6), BATCHES[3]]
    with pytest.raises(IncompleteBatchError) as caught:
        list(repaired.records().batches())
    cause = caught.value.__cause__
    assert (type(cause), cause.offset) == (stonelog.DamagedError, 3)
    assert list(repaired.records(4, 6)) == BATCHES[2][1:]


@in_a_loop
async def test_a_task_goes_on_after_an_incomplete_batch(repaired):
    follower = repaired.follow(3, timeout=0).batches()
    with pytest.raises(IncompleteBatchError) as caught:
        await collect(follower)
    assert (caught.value.offsets, await collect(follower)) == (range(3, 6), BATCHES[3:])


def test_a_consumer_commits_between_two_batches(ledger):
    for expected in BATCHES:
        consumer = ledger.consumer("projection")
        follower = consumer.follow(timeout=0)
        batches = follower.batches()
        assert (next(batches), batches.position) == (expected, follower.position)
        consumer.commit(batches.position)
        assert consumer.lag == 7 - expected[-1][0]


def test_another_process_waits_for_batches(log):
    follow = f"""
        follower = stonelog.Log("log", read_only=True).follow(timeout={PATIENCE}).batches()
        for _ in range(4):
            batch = next(follower)
            print(batch, batch[0].time)
    """
    with start(follow) as program:
        for batch in BATCHES:
            first = log.append_batch(data for _, data in batch).start
            assert program.stdout.readline() == f"{batch} {log.written_at(first)}\n"
    assert program.returncode == 0


def test_retention_deletes_only_whole_batches():
    with Log("log", max_records=3) as log:
        fill(log)
        log.retain()
        assert list(log.records().batches()) == BATCHES[2:]


def test_a_restore_does_not_cut_a_batch(ledger):
    backups = stonelog.Backups("backups")
    backups.save(ledger)
    with pytest.raises(stonelog.ConflictError, match=r"offset 3.*offset 6"):
        backups.restore("restored", offset=4)
    backups.restore("restored", offset=3)
    with Log("restored") as log:
        assert list(log.records().batches()) == BATCHES[:2]


@in_a_loop
async def test_a_cancelled_follower_loses_no_batch(log):
    follower = log.follow().batches()
    appends = asyncio.gather(*(log.append_batch_async([bytes(200_000)] * 3) for _ in range(30)))
    seen = []
    while len(seen) < 30:
        if batch := await cancel_soon(follower.__anext__()):
            seen.append(range(batch[0].offset, batch[-1].offset + 1))
        assert follower.position == log.follow(3 * len(seen)).position
    assert seen == await appends


# The records of a batch, their size, and the number of batches. Each needs several turns.
BACKLOGS = [(1, 1, 1500), (500, 1, 6), (1, 1 << 20, 6)]


@pytest.mark.parametrize("in_batches", [False, True])
@pytest.mark.parametrize(("length", "size", "count"), BACKLOGS)
@in_a_loop
async def test_a_follower_that_is_behind_lets_others_run(length, size, count, in_batches):
    with Log("log", durability="manual") as log:
        for _ in range(count):
            log.append_batch([bytes(size)] * length)
        log.sync()
        follower = log.follow(timeout=0).batches() if in_batches else log.follow(timeout=0)
        items = []
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                async for item in follower:
                    items.append(item)

        rest = asyncio.ensure_future(collect(follower))
        turns = 0
        while not rest.done():
            turns += 1
            await asyncio.sleep(0)
        assert turns >= 4
        items += rest.result()
        records = joined(items) if in_batches else items
        assert [offset for offset, _ in records] == list(range(length * count))


@in_a_loop
async def test_tasks_append_beside_another_process():
    other = 'print(stonelog.Appender("audit").append_batch([b"other", b"process"]))'
    with stonelog.Appender("audit") as audit:
        records = [b"%d" % number for number in range(50)]
        offsets = await asyncio.gather(*map(audit.append_async, records))
        assert run(other) == "range(50, 52)\n"
        assert await audit.append_batch_async([b"a", b"b"], at=52) == range(52, 54)
        with pytest.raises(stonelog.ConflictError):
            await audit.append_batch_async([b"again"], at=52)
        in_a_client = """
            import asyncio
            print(asyncio.run(stonelog.Appender("audit").append_async(b"client")))
        """
        assert run(in_a_client) == "54\n"
    with pytest.raises(stonelog.ClosedError):
        await audit.append_async(b"late")
    with Log("audit", read_only=True) as log:
        assert dict(log.records(0, 50)) == dict(zip(offsets, records))
        assert list(map(len, log.records(50).batches())) == [2, 2, 1]


@in_a_loop
async def test_a_cancelled_append_stores_its_whole_batch_or_nothing():
    with stonelog.Appender("audit") as audit:
        for _ in range(20):
            await cancel_soon(audit.append_batch_async([b"debit", b"credit"]))
        await audit.append_batch_async([b"debit", b"credit"])
    with Log("audit") as log:
        batches = {tuple(data for _, data in batch) for batch in log.records().batches()}
        assert batches == {(b"debit", b"credit")}
