"""Sequences about compacted topics. A pass comes when it likes, so only its final state counts."""

import time

from harness import until

from .admin import APPEND, DELETE, SET, SUBTRACT, describe, new_topic, resource
from .logs import HOUR, LARGE, by_topic, list_offsets, produce, some_records, some_time
from .records import batch, unpack
from .session import Step

OPTIONS = ["cleanup.policy", "delete.retention.ms", "min.cleanable.dirty.ratio"]
OPTIONS += ["min.compaction.lag.ms", "max.compaction.lag.ms"]


def alter(s, name, *configs):
    s.ask("IncrementalAlterConfigs", note=str(configs), Resources=[resource(name, configs)])


def trim(s, name, offset, note):
    topics = [{"Name": name, "Partitions": [{"PartitionIndex": 0, "Offset": offset}]}]
    s.ask("DeleteRecords", note=note, Topics=topics, TimeoutMs=60_000)


def read(s, name, offset, end):
    """What a consumer gets. The servers cut their answers and batches at different places."""
    found = []
    while offset < end:
        place = [(name, {"Partition": 0, "FetchOffset": offset, "PartitionMaxBytes": LARGE})]
        answer = s.peek("Fetch", 12, Topics=by_topic(s, place, "Partitions", "Topic"))
        data = answer["Responses"][0]["Partitions"][0]["Records"]
        found += [record for record in unpack(data, is_compacted=True) if record["Offset"] >= offset]
        # Kafka may send only a batch that has lost its later records.
        offset = max(offset, found[-1]["Offset"] if found else 0) + 1
    return found


def compare_read(s, name, offset, end):
    answer = {"Name": name, "Partition": 0, "Found": read(s, name, offset, end)}
    s.steps.append(Step("Fetch", 12, f"all from {offset}", "peek", {}, answer=answer, topics=s.topics))


def fill(s, name):
    """Returns the last value of each key, and the next offset."""
    keys, last, end = [b"", *(b"key %d" % number for number in range(15))], {}, 0
    for _ in range(15):
        records = [(when, s.choice(keys), *rest) for when, _, *rest in some_records(s, s.randint(1, 6))]
        produce(s, [(name, 0, batch(records, s.deal("codec", range(5))))], s.version("Produce", 7))
        last, end = last | {key: value for _, key, value, _ in records}, end + len(records)
    produce(s, [(name, 0, batch([(some_time(s), b"deleted", None, [])]))])
    return last | {b"deleted": None}, end + 1


def roll(s, name, number):
    """Kafka compacts no record of the newest segment. A much later time begins a new one."""
    produce(s, [(name, 0, batch([(s.now + number * HOUR // 2, b"end %d" % number, b"", [])]))])


def wait_for_pass(s, name, end, count):
    until(f"{name} has {count} records", lambda: len(read(s, name, 0, end)) <= count or time.sleep(0.2))


def compaction(s):
    topics = {}
    for kind, tombstones in ("kept", HOUR), ("gone", 0):
        name = s.create(kind, 1, {"segment.ms": "600000", "delete.retention.ms": str(tombstones)})
        topics[name] = *fill(s, name), tombstones
        roll(s, name, 0)
        soon = [("min.cleanable.dirty.ratio", "0", SET), ("max.compaction.lag.ms", "1", SET)]
        alter(s, name, ("cleanup.policy", "compact", SET), *soon)
    for name, (last, end, tombstones) in topics.items():
        wait_for_pass(s, name, end + 1, len(last) + 1)
        # Tombstones go in a second pass, for which Kafka needs new records.
        roll(s, name, 1)
        end += 2
        wait_for_pass(s, name, end, sum(value is not None or tombstones > 0 for value in last.values()) + 2)
        for offset in 0, *s.sample(range(end), 5):
            compare_read(s, name, offset, end)
        for when in -1, -2, 0, *(some_time(s) for _ in range(8)):
            list_offsets(s, [(name, 0, when)])
        list_offsets(s, [(name, 0, -3)], s.version("ListOffsets", 7))
        left = {record["Offset"] for record in read(s, name, 0, end)}
        removed = s.choice([offset for offset in range(min(left), end) if offset not in left])
        trim(s, name, removed, "compact")
        alter(s, name, ("cleanup.policy", "delete", APPEND))
        trim(s, name, removed, "compact,delete")
        list_offsets(s, [(name, 0, -2)]), list_offsets(s, [(name, 0, 0)])
        alter(s, name, ("cleanup.policy", "compact", SUBTRACT))
        compare_read(s, name, removed, end)


def newest_segment(s):
    """The pass over the second topic shows that the first one has had its chance."""
    small = s.create("small", 1, {"cleanup.policy": "compact"})
    large = s.create("large", 1, {"cleanup.policy": "compact", "segment.bytes": str(LARGE)})
    for name in small, large:
        for key in b"a", b"b", b"a", b"c":
            produce(s, [(name, 0, batch([(s.now, key, b"v", [])]))])
    for key, size in (b"x", 600_000), (b"y", 600_000), (b"z", 1), (b"z", 1):
        produce(s, [(large, 0, batch([(s.now, key, bytes(size), [])]))])
    wait_for_pass(s, large, 8, 7)
    compare_read(s, small, 0, 4), compare_read(s, large, 0, 8)


def policies(s):
    name = s.create("a", 1, {"cleanup.policy": "compact"})
    describe(s, name, OPTIONS, IncludeSynonyms=True)
    for policy in "compact", "delete, compact", "compact,compact", "", "delete", "compact,", "Compact":
        alter(s, name, ("cleanup.policy", policy, SET)), describe(s, name, OPTIONS)
        for codec in 0, s.randint(1, 3):
            keys = [b"k", None, b"", None]
            records = [(some_time(s), key, b"v", []) for key in keys]
            produce(s, [(name, 0, batch(records, codec))], note=f"no key, with the policy {policy!r}")
        trim(s, name, 0, f"the policy {policy!r}")
    lag = "%s.compaction.lag.ms"
    for configs in [
        [(lag % "min", "5"), (lag % "max", "5")],
        [(lag % "min", "6"), (lag % "max", "5")],
        [(lag % "min", str(2**63 - 1))],
        *([(lag % end, value)] for end in ("min", "max") for value in ("-1", "0")),
        *([("delete.retention.ms", value)] for value in ("-1", "0", "1.5", str(2**63 - 1), str(2**63))),
        *([("min.cleanable.dirty.ratio", value)] for value in ("-0.1", "0.0", "1.0", "1.1", "half")),
    ]:
        topic = new_topic(s.scratch(), configs=[("cleanup.policy", "compact"), *configs])
        s.ask("CreateTopics", note=str(configs), Topics=[topic], validateOnly=True)
    alter(s, name, ("cleanup.policy", "compact", SET), ("delete.retention.ms", str(2**63 - 1), SET))
    alter(s, name, (lag % "max", "5", SET)), alter(s, name, (lag % "min", "6", SET))
    alter(s, name, ("cleanup.policy", None, DELETE)), describe(s, name, OPTIONS)


SEQUENCES = [compaction, newest_segment, policies]
