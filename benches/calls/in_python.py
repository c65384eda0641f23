"""The steps in Stonelog's package for Python."""

import asyncio
from datetime import UTC, datetime

from steps import BATCH, BATCHES, CUTS, FILLED, KEYS, MANY, READS, RECORD, SOME, WRITES, step

import stonelog


async def write(log: stonelog.Log) -> None:
    with step("append batches"):
        for _ in range(BATCHES):
            log.append_batch(BATCH)
    with step("append"):
        for _ in range(WRITES):
            log.append(RECORD)
    with step("append, async"):
        for _ in range(WRITES):
            await log.append_async(RECORD)


async def read(log: stonelog.Log) -> None:
    with step("scan"):
        assert sum(1 for _ in log) == len(log)
    with step("scan backwards"):
        assert sum(1 for _ in reversed(log)) == len(log)
    with step("follow"):
        assert sum(1 for _ in log.follow(timeout=0)) == len(log)
    with step("follow, async"):
        async for _ in log.follow(timeout=0):
            pass
    with step("read"):
        for offset in SOME:
            log.read(offset)
    with step("first record of a range"):
        for offset in SOME:
            next(log.records(offset))
    with step("last record"):
        for _ in range(READS):
            next(reversed(log))
    with step("time of a record"):
        times = [log.written_at(offset) or datetime.now(UTC) for offset in SOME]
    with step("offset of a time"):
        for time in times:
            log.offset_at(time)


def keep_state(log: stonelog.Log) -> None:
    consumer = log.consumer("reader")
    follower = consumer.follow()
    with step("commit a consumer"):
        for _ in range(WRITES):
            next(follower)
            consumer.commit(follower.position)
    consumer.remove()
    with step("put values"):
        log.put_values(dict.fromkeys(KEYS, b"value"))
    with step("put one value"):
        for number in range(WRITES):
            log.values["one"] = b"%d" % number
    with step("get values"):
        assert len(dict(log.values)) > len(KEYS)
    with step("clear values"):
        log.values.clear()
    with step("save a snapshot"), log.save_snapshot(FILLED) as file:
        file.write(RECORD * MANY)
    with step("load a snapshot"):
        snapshot, _ = log.load_snapshot()
        assert snapshot is not None and len(snapshot.read()) == len(RECORD) * MANY
    log.remove_snapshots()


def back_up_and_cut(log: stonelog.Log) -> None:
    backups = stonelog.Backups("backups")
    with step("back up"):
        backups.save(log)
    log.append(RECORD)
    with step("back up one more record"):
        backups.save(log)
    with step("verify a backup"):
        backups.verify()
    with step("restore"):
        backups.restore("restored")
    with step("truncate the back"):
        for _ in range(CUTS):
            log.truncate_back(log.offsets.stop - 2)
    with step("truncate the front"):
        for cut in range(1, CUTS + 1):
            log.truncate_front(cut * FILLED // CUTS)


def share(appender: stonelog.Appender) -> None:
    with step("append batches, shared"):
        for _ in range(BATCHES):
            appender.append_batch(BATCH)
    with step("append, shared"):
        for _ in range(WRITES):
            appender.append(RECORD)


async def push(queue: stonelog.Queue) -> None:
    with step("push batches"):
        for _ in range(BATCHES):
            queue.push_batch(BATCH)
    with step("push"):
        for _ in range(WRITES):
            queue.push(RECORD)
    with step("push, async"):
        for _ in range(WRITES):
            await queue.push_async(RECORD)


def work(queue: stonelog.Queue) -> None:
    with step("count jobs"):
        for _ in range(WRITES):
            queue.stats()
    with step("list jobs"):
        ids = [job.id for job in queue.jobs()]
    with step("look a job up"):
        for place in SOME:
            queue.job(ids[place])
    with step("take and acknowledge"):
        for _ in range(WRITES):
            queue.ack_batch(queue.take_batch(1))
    with step("take and set aside"):
        for _ in range(WRITES):
            queue.take_batch(1)[0].set_aside("failed")
    with step("retry failed jobs"):
        assert queue.retry_failed([job.id for job in queue.failed()]) == WRITES
    with step("cancel jobs"):
        assert queue.cancel(ids[-MANY:]) == MANY
    with step("take and acknowledge batches"):
        for _ in range(BATCHES // 2):
            queue.ack_batch(queue.take_batch(len(BATCH)))
    with step("clear a queue"):
        queue.clear()


async def main() -> None:
    with stonelog.Log("log") as log:
        await write(log)
    with step("open a log"):
        stonelog.Log("log").close()
    with stonelog.Log("log") as log:
        await read(log)
        keep_state(log)
        back_up_and_cut(log)
    with stonelog.Appender("shared") as appender:
        share(appender)
    with stonelog.Queue("queue") as queue:
        await push(queue)
    with step("open a queue"):
        stonelog.Queue("queue").close()
    with stonelog.Queue("queue") as queue:
        work(queue)


asyncio.run(main())
