"""Sequences that write and read records."""

import time

from .records import CONTROL, LOG_APPEND_TIME, TRANSACTIONAL, batch, record, unpack

HOUR = 3_600_000
LARGE = 1 << 20
# For such a batch, Kafka refuses all batches of the request.
SPOIL_THE_REQUEST = ("magic 3", "unknown codec", "transactional")


def some_records(s, count=None):
    """Their times are a day old, and not in order."""

    def data():
        return s.choice([None, b"", s.randbytes(s.randrange(1, 30)), b"text " * s.randrange(200)])

    def headers():
        return [(s.choice([b"", b"h", "é".encode()]), data()) for _ in range(s.choice([0, 0, 1, 3]))]

    return [(some_time(s), data(), data(), headers()) for _ in range(count or s.randint(1, 4))]


def some_time(s):
    return s.now - 24 * HOUR + s.randrange(40) * 1000


def by_topic(s, items, key, name_key="Name", has_ids=True):
    """Groups pairs of a topic and a partition's struct, as most requests do."""
    topics = {}
    for name, item in items:
        topics.setdefault(name, []).append(item)
    return [
        {**(s.topic(name, name_key) if has_ids else {name_key: name}), key: parts}
        for name, parts in topics.items()
    ]


def produce_request(s, batches, acks=-1):
    items = [(name, {"Index": partition, "Records": data}) for name, partition, data in batches]
    return {"Acks": acks, "TimeoutMs": 60_000, "TopicData": by_topic(s, items, "PartitionData")}


def produce(s, batches, version=None, note="", acks=-1):
    time.sleep(0.002)  # Two appends must not share a millisecond on only one server.
    return s.ask("Produce", version, note, **produce_request(s, batches, acks))


def fetch(s, places, version=None, note="", each=LARGE, more=None, **request):
    """A place is a topic, a partition and an offset."""
    items = [
        (name, {"Partition": partition, "FetchOffset": offset, "PartitionMaxBytes": each, **(more or {})})
        for name, partition, offset in places
    ]
    return s.ask("Fetch", version, note, Topics=by_topic(s, items, "Partitions", "Topic"), **request)


def list_offsets(s, places, version=None, note="", more=None, **request):
    items = [
        (name, {"PartitionIndex": index, "Timestamp": when, **(more or {})}) for name, index, when in places
    ]
    topics = by_topic(s, items, "Partitions", has_ids=False)
    return s.ask(
        "ListOffsets", version, note, **{"ReplicaId": -1, "TimeoutMs": 60_000, "Topics": topics, **request}
    )


class Logs:
    """Random requests for two topics. It counts the records, to aim at offsets that exist."""

    def __init__(self, s, configs=None):
        self.s = s
        first, second = s.create("a", 2, configs), s.create("b", 1, configs)
        self.ends = {(first, 0): 0, (first, 1): 0, (second, 0): 0}
        # Kafka finds the newest time also among deleted records. So one partition loses none.
        self.whole = first, 1
        self.unknown = [(first, 2), (first, -1), (s.name("none"), 0)]

    def places(self):
        places = self.s.sample(list(self.ends), self.s.randint(1, 3))
        return places + [self.s.deal("unknown", self.unknown)] * self.s.chance(0.2)

    def offset(self, place):
        end = self.ends.get(place, 0)
        return self.s.choice([0, end, end + 1, -1, *[self.s.randint(0, end)] * 6])

    def produce(self):
        s, batches = self.s, []
        version = s.version("Produce")
        for place in self.places():
            # Old versions of Fetch cannot carry zstd. `codecs` tests that.
            records, codec = some_records(s), s.deal("codec", range(4))
            batches.append((*place, batch(records, codec)))
            if place in self.ends:
                self.ends[place] += len(records)
        produce(s, batches, version, acks=s.choice([1, -1]))

    def fetch(self):
        places = [(*place, self.offset(place)) for place in self.places()]
        fetch(self.s, places, IsolationLevel=self.s.randrange(2), MinBytes=self.s.randrange(2))

    def fetch_little(self):
        s, place = self.s, self.s.choice(list(self.ends))
        note, limit = s.deal(
            "limit", {"partition": {"each": 1}, "zero": {"each": 0}, "all": {"MaxBytes": 1}}.items()
        )
        fetch(s, [(*place, s.randint(0, self.ends[place]))], note=f"little: {note}", **limit)

    def fetch_session(self):
        s, place = self.s, self.s.choice(list(self.ends))
        number, epoch = s.deal("session", [(0, 0), (7, 1), (7, -1), (0, 1)])
        fetch(
            s,
            [(*place, self.ends[place])],
            s.version("Fetch", 7),
            "session",
            SessionId=number,
            SessionEpoch=epoch,
        )

    def list_offsets(self):
        s = self.s
        places = [
            (*place, s.choice([-1, -2, 0, s.now + HOUR, *[some_time(s)] * 4])) for place in self.places()
        ]
        list_offsets(s, places, IsolationLevel=s.randrange(2))

    def special_offsets(self):
        s = self.s
        when = s.deal("special", [-3, -3, -3, -4, -5, -6, -7])
        place = self.whole if when == -3 else s.choice(list(self.ends))
        list_offsets(s, [(*place, when)], s.version("ListOffsets", s.choice([0, 7, 7])), f"time {when}")

    def epochs(self):
        s, place = self.s, self.s.choice(list(self.ends) * 3 + self.unknown)
        epoch = s.epoch(*place)
        note, current = s.deal(
            "epoch", {"current": epoch, "newer": epoch + 1, "none": -1, "older": -2}.items()
        )
        more = {"CurrentLeaderEpoch": current}
        fetch(s, [(*place, self.ends.get(place, 0))], s.version("Fetch", 9), f"{note} epoch", more=more)
        list_offsets(s, [(*place, -1)], s.version("ListOffsets", 4), f"{note} epoch", more)
        which, asked = s.deal(
            "asked", {"current": epoch, "the same": epoch, "newer": epoch + 1, "no": -1}.items()
        )
        topics = [{"Topic": place[0], "Partitions": [{"Partition": place[1], "LeaderEpoch": asked, **more}]}]
        s.ask("OffsetForLeaderEpoch", note=f"{note} epoch, end of {which} epoch", ReplicaId=-1, Topics=topics)

    def delete_records(self):
        s = self.s
        items = [
            (
                place[0],
                {
                    "PartitionIndex": place[1],
                    "Offset": s.choice([-2, self.offset(place), *[s.randrange(4)] * 3]),
                },
            )
            for place in self.places()
            if place != self.whole
        ]
        s.ask("DeleteRecords", Topics=by_topic(s, items, "Partitions", has_ids=False), TimeoutMs=60_000)

    def run(self, steps):
        actions = [self.produce, self.fetch, self.list_offsets] * 3 + [self.special_offsets, self.epochs]
        actions += [self.fetch_little, self.fetch_session, self.delete_records]
        for _ in range(steps):
            self.s.deal("action", actions)()


def records(s):
    Logs(s).run(280)


def append_times(s):
    logs = Logs(s, {"message.timestamp.type": "LogAppendTime"})
    for place in logs.ends:
        produce(s, [(*place, batch(some_records(s), s.randrange(4)))])
    for _ in range(12):
        place = s.choice(list(logs.ends))
        answer = produce(s, [(*place, batch(some_records(s), s.deal("codec", range(4))))])
        appended = answer["Responses"][0]["PartitionResponses"][0]["LogAppendTimeMs"]
        list_offsets(s, [(*place, appended + s.randrange(2))])
        list_offsets(s, [(*place, -3)], s.version("ListOffsets", 7))
        fetch(s, [(*place, 0)])


def codecs(s):
    for kept in "producer", s.choice(["uncompressed", "gzip", "snappy", "lz4", "zstd"]):
        name = s.create(kept, 1, {"compression.type": kept})
        for codec in range(5):
            produce(s, [(name, 0, batch(some_records(s), codec))], s.version("Produce", 7), f"kept as {kept}")
        fetch(s, [(name, 0, 0)], s.version("Fetch", 10), f"kept as {kept}")
    name = s.create("zstd-only", 1)
    produce(s, [(name, 0, batch(some_records(s), 4))], s.version("Produce", 7))
    fetch(s, [(name, 0, 0)], s.version("Fetch", most=9), "zstd in an old version")
    produce(s, [(name, 0, batch(some_records(s), 4))], s.version("Produce", most=6), "zstd in an old version")


def wrong_batches(s):
    """Each must be refused, and leave no trace."""
    three, codec = some_records(s, 3), s.randrange(1, 4)
    good, one = batch(three), record(0, 0, b"k", b"v")
    return {
        "no bytes": b"",
        "half a header": good[:30],
        "cut": good[:-1],
        "two batches": good + good,
        "checksum": batch(three, crc=1),
        "checksum, compressed": batch(three, codec, crc=1),
        "magic 1": batch(three, magic=1),
        "magic 3": batch(three, magic=3),
        "no records": batch([]),
        "count too high": batch(three, count=4, last_delta=3),
        "count too low": batch(three, count=2, last_delta=1),
        "count too high, compressed": batch(three, codec, count=4, last_delta=3),
        "count too low, compressed": batch(three, codec, count=2, last_delta=1),
        "negative count": batch(three, count=-1),
        "last delta": batch(three, last_delta=5),
        "unknown codec": batch(three, flags=5),
        "not compressed": batch(three, codec, packed=b"plain text, and long enough for a header"),
        "a record is cut": batch(three[:1], body=one[:-2]),
        "a record is too long": batch(three[:1], body=bytes([one[0] + 2]) + one[1:] + b"\0"),
        "a header without a name": batch([(some_time(s), b"k", b"v", [(None, b"v")])]),
        "control": batch(three[:1], flags=CONTROL),
        "transactional": batch(three, producer=(5, 0, 0), flags=TRANSACTIONAL),
        "a producer without a sequence": batch(three, producer=(5, 0, -1)),
        "larger than max.message.bytes": batch([(some_time(s), None, s.randbytes(20_000), [])]),
    }


def odd_batches(s):
    """Kafka accepts some of these."""
    three, codec = some_records(s, 3), s.randrange(1, 4)
    return {
        "base offset": batch(three, base=7),
        "bytes after the batch": batch(three) + b"\0\0\0",
        "wrong newest time": batch(three, max_time=some_time(s) - HOUR),
        "wrong newest time, compressed": batch(three, codec, max_time=some_time(s) - HOUR),
        "a producer without an epoch": batch(three, producer=(5, -1, 0)),
        "no time": batch([(-1, b"k", b"v", [])]),
        "a time in the future": batch([(s.now + 48 * HOUR, b"k", b"v", [])]),
        "the client sets LogAppendTime": batch(three, flags=LOG_APPEND_TIME),
        "deltas out of order": batch(three, deltas=[0, 2, 1]),
        "deltas out of order, compressed": batch(three, codec, deltas=[0, 2, 1]),
        "small only when compressed": batch([(some_time(s), None, b"0" * 50_000, [])], 1),
    }


def malformed(s):
    name = s.create("a", 2 + len(SPOIL_THE_REQUEST), {"max.message.bytes": "10000"})
    for note, data in wrong_batches(s).items():
        neighbour = 2 + SPOIL_THE_REQUEST.index(note) if note in SPOIL_THE_REQUEST else 1
        produce(s, [(name, 0, data), (name, neighbour, batch(some_records(s)))], note=note)
    list_offsets(s, [(name, 0, -1), (name, 1, -1)], note="after the wrong batches")
    cases = odd_batches(s)
    odd = s.create("odd", len(cases), {"max.message.bytes": "10000"})
    for partition, (note, data) in enumerate(cases.items()):
        produce(s, [(odd, partition, data)], note=note)
        if not note.startswith(("a time in the future", "deltas", "bytes after", "a producer")):
            fetch(s, [(odd, partition, 0)], note=note)
            list_offsets(s, [(odd, partition, -3)], s.version("ListOffsets", 7), note)


def odd_requests(s):
    name = s.create("a", 2)
    good = batch(some_records(s))
    produce(s, [(name, 0, good)], note="acks 2", acks=2)
    produce(s, [], note="no topics")
    produce(s, [("bad name!", 0, good), ("", 0, good)], s.version("Produce", most=12), "invalid names")
    fetch(s, [], note="no topics")
    fetch(s, [("bad name!", 0, 0)], note="invalid name")
    list_offsets(s, [], note="no topics")
    list_offsets(s, [(name, 0, -1), (name, 0, -2), (name, 1, -1)], note="a partition twice")
    for note, topic in ("acks 0", name), ("acks 0 with an error", s.name("none")):
        request = produce_request(s, [(topic, 0, good)], acks=0)
        s.connection("main").send("Produce", s.version("Produce"), request, answered=False)
        list_offsets(s, [(name, 0, -1)], note=f"after {note}")
    fetch(s, [(name, 0, 0), (name, 0, 0)], note="a partition twice")
    fetch(s, [(name, 0, 0)], note="a negative limit", each=-1)
    fetch(s, [(name, 0, 0)], note="a negative limit", MaxBytes=-1)
    fetch(s, [(name, 1, 0)], note="waits in vain", MaxWaitMs=20, MinBytes=1)
    place = {"Partition": 0, "FetchOffset": len(unpack(good)), "PartitionMaxBytes": LARGE}
    request = {
        "MaxWaitMs": 1_000_000,
        "MinBytes": 1,
        "Topics": [{**s.topic(name, "Topic"), "Partitions": [place]}],
    }
    fetched = s.send("Fetch", request, note="waits for a record", client="waiting")
    produce(s, [(name, 0, good)])
    fetched()
    for note, ahead in ("the last epoch", 0), ("beyond the last epoch's end", 9):
        more = {"LastFetchedEpoch": s.epoch(name, 0), "CurrentLeaderEpoch": s.epoch(name, 0)}
        fetch(s, [(name, 0, 1 + ahead)], s.version("Fetch", 12), note, more=more)
    produce(
        s, [(name, 1, batch([(s.now - HOUR, None, b"newer", []), (s.now - 2 * HOUR, None, b"older", [])]))]
    )
    topics = [{"Name": name, "Partitions": [{"PartitionIndex": 1, "Offset": 1}]}]
    s.ask("DeleteRecords", Topics=topics, TimeoutMs=60_000)
    list_offsets(s, [(name, 1, -3)], s.version("ListOffsets", 7), "the newest record is deleted")
    stale = s.topic(name, "Topic")
    s.ask("DeleteTopics", s.version("DeleteTopics", most=5), TopicNames=[name], TimeoutMs=60_000)
    s.create("a", 1)
    topics = [{**stale, "Partitions": [{"PartitionMaxBytes": LARGE}]}]
    s.ask("Fetch", s.version("Fetch", 13), "the id of a deleted topic", Topics=topics)
    produce(s, [(name, 0, good), (name, 1, good)], note="the topic is new")
    produce(s, [(name, 0, good), (name, 0, good)], note="a partition twice")


def one_producer(s, name, partition, producer):
    epoch, sequence, sent = 0, 0, []

    def new(epoch, sequence, count=None):
        return batch(some_records(s, count), s.randrange(4), (producer, epoch, sequence))

    kinds = ["next"] * 7 + ["repeat", "repeat", "old repeat", "gap", "overlap"]
    kinds += ["new epoch", "old epoch", "new epoch with a gap"]
    for step in range(30):
        kind = s.deal("kind", kinds) if step else "next"
        if kind == "new epoch":
            epoch, sequence, sent = epoch + s.randint(1, 2), 0, []
        if kind in ("next", "new epoch"):
            count = s.randint(2, 4)
            sent.append(data := new(epoch, sequence, count))
            sequence += count
        elif kind == "repeat":
            data = s.choice(sent[-5:])
        elif kind == "old repeat" and len(sent) > 5:
            data = sent[-6]
        elif kind == "overlap":
            data = new(epoch, sequence - 1)
        elif kind == "old epoch" and epoch:
            data = new(epoch - 1, s.choice([0, sequence]))
        elif kind == "new epoch with a gap":
            data = new(epoch + 1, sequence)
        else:
            kind, data = "gap", new(epoch, sequence + s.randint(1, 3))
        produce(s, [(name, partition, data)], note=kind)


def producers(s):
    """Idempotent producers: repeats, gaps and epochs."""
    name = s.create("a", 2)
    ids = [s.ask("InitProducerId", TransactionalId=None)["ProducerId"] for _ in s.versions["InitProducerId"]]
    for partition in range(2):
        for producer in s.sample(ids, 2):
            one_producer(s, name, partition, producer)
        fetch(s, [(name, partition, 0)])
    late = s.create("late", 2)
    produce(s, [(late, 1, batch(some_records(s)))])
    for partition, note in enumerate(["an empty partition", "a partition with records"]):
        data = batch(some_records(s), producer=(ids[0], 0, 9))
        produce(s, [(late, partition, data)], note=f"an unknown producer begins late in {note}")
        produce(s, [(late, partition, data)], note="repeat")
    fetch(s, [(late, 0, 0), (late, 1, 0)])
    for note, request in {
        "again": {"ProducerId": ids[0], "ProducerEpoch": 0},
        "an id without an epoch": {"ProducerId": ids[0]},
        "an epoch without an id": {"ProducerEpoch": 3},
        "an empty transactional id": {"TransactionalId": ""},
        "a transactional id": {"TransactionalId": s.name("x"), "TransactionTimeoutMs": 60_000},
    }.items():
        s.ask("InitProducerId", s.version("InitProducerId", 3), note, **{"TransactionalId": None, **request})


SEQUENCES = [records, append_times, codecs, malformed, odd_requests, producers]
