"""The steps in SQLite, with a WAL and full syncs."""

import contextlib
import shutil
import sqlite3
import time
from collections.abc import Iterable

from steps import BATCH, BATCHES, CUTS, FILLED, KEYS, MANY, READS, RECORD, SOME, WRITES, run, step

SCHEMA = """
    create table log (offset integer primary key, time integer, data blob);
    create index times on log (time);
    create table named (key text primary key, value blob);
    create table jobs (id integer primary key, state integer, data blob);
    create index states on jobs (state, id);
"""
WAITING, RUNNING, FAILED = range(3)


def connect() -> sqlite3.Connection:
    database = sqlite3.connect("database")
    database.executescript("pragma journal_mode = wal; pragma synchronous = full;")
    return database


def commit(statement: str, rows: Iterable[tuple[object, ...]] = ((),)) -> None:
    with database:
        database.executemany(statement, rows)


def one(query: str, *arguments: object) -> tuple[object, ...]:
    row: tuple[object, ...] = database.execute(query, arguments).fetchone()
    return row


def append(records: list[bytes]) -> None:
    now = time.time_ns()
    commit("insert into log (time, data) values (?, ?)", ((now, record) for record in records))


def write() -> None:
    with step("append batches", "append batches, shared"):
        for _ in range(BATCHES):
            append(BATCH)
    with step("append", "append, async", "append, shared"):
        for _ in range(WRITES):
            append([RECORD])
    with step("open a log", "open a queue"), contextlib.closing(connect()) as other:
        other.execute("select max(offset) from log").fetchone()


def read() -> None:
    with step("scan", "follow", "follow, async"):
        assert sum(1 for _ in database.execute("select offset, data from log")) > FILLED
    with step("scan backwards"):
        assert sum(1 for _ in database.execute("select offset, data from log order by 1 desc")) > FILLED
    with step("read", "first record of a range"):
        for offset in SOME:
            one("select data from log where offset = ?", offset + 1)
    with step("last record"):
        for _ in range(READS):
            one("select offset, data from log order by 1 desc limit 1")
    with step("time of a record"):
        times = [one("select time from log where offset = ?", offset + 1) for offset in SOME]
    with step("offset of a time"):
        for (nanos,) in times:
            one("select offset from log where time >= ? order by time limit 1", nanos)


def keep_state() -> None:
    put = "insert or replace into named values (?, ?)"
    with step("put values"):
        commit(put, ((key, b"value") for key in KEYS))
    with step("put one value", "commit a consumer"):
        for number in range(WRITES):
            commit(put, [("one", number)])
    with step("get values"):
        assert len(dict(database.execute("select * from named"))) > len(KEYS)
    with step("clear values"):
        commit("delete from named")
    with step("save a snapshot"):
        commit(put, [("snapshot", RECORD * MANY)])
    with step("load a snapshot"):
        one("select value from named")


def back_up_and_cut() -> None:
    with step("back up", "back up one more record"), contextlib.closing(sqlite3.connect("copy")) as copy:
        database.backup(copy)
    with step("verify a backup", "scrub"):
        one("pragma integrity_check")
    with step("restore"):
        shutil.copy("copy", "restored")
        run("sync restored")
    with step("truncate the back"):
        for _ in range(CUTS):
            commit("delete from log where offset > (select max(offset) - 2 from log)")
    with step("truncate the front"):
        for cut in range(1, CUTS + 1):
            commit("delete from log where offset <= ?", [(cut * FILLED // CUTS,)])


def push(jobs: list[bytes]) -> None:
    commit("insert into jobs (state, data) values (?, ?)", ((WAITING, job) for job in jobs))


def take(count: int) -> list[tuple[int]]:
    oldest = "select id from jobs where state = ? order by id limit ?"
    with database:
        update = f"update jobs set state = ? where id in ({oldest}) returning id, data"
        return [(job,) for job, _ in database.execute(update, (RUNNING, WAITING, count))]


def work() -> None:
    remove = "delete from jobs where id = ?"
    with step("push batches"):
        for _ in range(BATCHES):
            push(BATCH)
    with step("push", "push, async"):
        for _ in range(WRITES):
            push([RECORD])
    with step("count jobs"):
        for _ in range(WRITES):
            one("select count(*) from jobs")
    with step("list jobs"):
        ids = [(job,) for job, _, _ in database.execute("select * from jobs")]
    with step("look a job up"):
        for place in SOME:
            one("select * from jobs where id = ?", *ids[place])
    with step("take and acknowledge"):
        for _ in range(WRITES):
            commit(remove, take(1))
    with step("take and set aside"):
        for _ in range(WRITES):
            commit(f"update jobs set state = {FAILED} where id = ?", take(1))
    with step("retry failed jobs"):
        commit("update jobs set state = ? where state = ?", [(WAITING, FAILED)])
    with step("cancel jobs"):
        commit(remove, ids[-MANY:])
    with step("take and acknowledge batches"):
        for _ in range(BATCHES // 2):
            commit(remove, take(len(BATCH)))
    with step("clear a queue"):
        commit("delete from jobs")


database = connect()
database.executescript(SCHEMA)
write()
read()
keep_state()
back_up_and_cut()
work()
