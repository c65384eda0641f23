"""Sequences that run transactions in both protocols, also with old epochs and in wrong orders."""

from harness import until

from .logs import LARGE, by_topic, fetch, list_offsets, produce_request, some_records
from .records import TRANSACTIONAL, batch
from .session import codes

TIMEOUT = 600_000
# The last classic version of each request that KIP-890 changes.
CLASSIC = {"Produce": 11, "EndTxn": 4, "TxnOffsetCommit": 4}


def add_partitions(name, producer, epoch, topics):
    fields = {"TransactionalId": name, "ProducerId": producer, "ProducerEpoch": epoch, "Topics": topics}
    return {f"V3AndBelow{key}": value for key, value in fields.items()}


class Producer:
    """One transactional id. `age` makes a request come from an earlier epoch."""

    def __init__(self, s, name, topic, is_classic):
        self.s, self.name, self.topic, self.is_classic = s, s.name(name), topic, is_classic
        self.id, self.epoch, self.sequences = -1, -1, {}
        self.limit = LARGE - is_classic

    def version(self, api):
        return (
            self.s.version(api, 0, CLASSIC[api]) if self.is_classic else self.s.version(api, CLASSIC[api] + 1)
        )

    def fields(self, age):
        return {
            "TransactionalId": self.name,
            "ProducerId": self.id,
            "ProducerEpoch": max(self.epoch - age, 0),
        }

    def ask(self, api, version, age, request):
        before = self.state()
        self.s.context = f"classic: {self.is_classic}, epoch {self.epoch}"
        answer = self.s.ask(api, version, f"{before}, {min(age, max(self.epoch, 0))} epochs late", **request)
        if answer.get("ErrorCode") == 0 and "ProducerEpoch" in answer:
            self.id, self.epoch = answer["ProducerId"], answer["ProducerEpoch"]
        return answer

    def state(self):
        """Waits for the markers, which Kafka writes after its answer."""

        def settled():
            (found,) = self.s.peek("DescribeTransactions", 0, TransactionalIds=[self.name])[
                "TransactionStates"
            ]
            return not found["TransactionState"].startswith("Prepare") and (
                found["TransactionState"] or "None"
            )

        return until("the markers are written", lambda: settled() or settled() or settled())

    def start(self, _age=0):
        self.ask("InitProducerId", None, 0, {"TransactionalId": self.name, "TransactionTimeoutMs": TIMEOUT})

    def resume(self, age=0):
        # Kafka lets an old epoch abort its successor's transaction, or take its place. The histories would part.
        state = self.state()
        age = 0 if state == "Ongoing" or (self.is_classic and state != "Empty") else age
        request = {**self.fields(age), "TransactionTimeoutMs": TIMEOUT}
        self.ask("InitProducerId", self.s.version("InitProducerId", 3), age, request)

    def enlist(self, age=0, partitions=None):
        topics = [{"Name": self.topic, "Partitions": partitions or self.s.choice([[0], [1], [0, 1], [0, 9]])}]
        if self.is_classic:
            self.ask("AddPartitionsToTxn", None, age, add_partitions(*self.fields(age).values(), topics))

    def enlist_group(self, age=0):
        if self.is_classic:
            self.ask("AddOffsetsToTxn", None, age, {**self.fields(age), "GroupId": self.name})

    def produce(self, age=0, partitions=2):
        partition, epoch = stream = self.s.randrange(partitions), max(self.epoch - age, 0)
        numbers = self.id, epoch, self.sequences.get(stream, 0)
        data = batch(some_records(self.s, 2), producer=numbers, flags=TRANSACTIONAL)
        request = {**produce_request(self.s, [(self.topic, partition, data)]), "TransactionalId": self.name}
        if codes(self.ask("Produce", self.version("Produce"), age, request)) == {0}:
            self.sequences[stream] = numbers[2] + 2
            if self.s.chance(0.2):
                self.s.ask("Produce", self.version("Produce"), "repeat", **request)

    def add_offset(self, age=0):
        offset = {"PartitionIndex": self.s.randrange(2), "CommittedOffset": self.s.randrange(99)}
        topics = by_topic(self.s, [(self.topic, offset)], "Partitions")
        request = {**self.fields(age), "GroupId": self.name, "Topics": topics}
        self.ask("TxnOffsetCommit", self.version("TxnOffsetCommit"), age, request)

    def end(self, age=0):
        self.ask("EndTxn", self.version("EndTxn"), age, {**self.fields(age), "Committed": self.s.chance(0.6)})

    def look(self, _age=0):
        s, isolation = self.s, {"IsolationLevel": int(self.s.chance(0.7))}
        self.state()
        # With the same limit, a fetch may share a recent read, and end where that one ended.
        self.limit -= 2
        fetch(s, [(self.topic, s.randrange(2), 0)], s.version("Fetch", 10), each=self.limit, **isolation)
        list_offsets(s, [(self.topic, 0, -1), (self.topic, 1, -1)], s.version("ListOffsets", 2), **isolation)
        topics = s.choice([None, [{"Name": self.topic, "PartitionIndexes": [0, 1]}]])
        s.ask("OffsetFetch", 7, GroupId=self.name, Topics=topics, RequireStable=s.chance(0.7))
        s.ask("DescribeTransactions", TransactionalIds=[self.name])
        states = s.choice([[], ["Ongoing"], ["Empty", "CompleteCommit", "Odd"]])
        s.ask("ListTransactions", ProducerIdFilters=[self.id], StateFilters=states)
        s.ask("DescribeProducers", Topics=[{"Name": self.topic, "PartitionIndexes": [s.randrange(2)]}])


def two_producers(s):
    topic = s.create("t", 2)
    both = [Producer(s, "classic", topic, True), Producer(s, "new", topic, False)]
    for producer in both:
        producer.start()
    return both


def transactions_in_order(s):
    both = two_producers(s)
    for _ in range(6):
        for producer in both:
            producer.enlist(partitions=[0, 1])
            producer.enlist_group()
            producer.produce()
            producer.add_offset()
        for producer in s.sample(both, 2):
            producer.end()
            producer.state()
            s.choice(both).look()


def transactions_out_of_order(s):
    both = two_producers(s)
    steps = (
        "start resume enlist enlist enlist_group produce produce produce add_offset end end end look".split()
    )
    for _ in range(200):
        producer = s.choice(both)
        getattr(producer, s.choice(steps))(s.choice([0, 0, 0, 0, 1, 1, 2]))
        producer.state()


def an_abort_behind_an_open_transaction(s):
    classic, new = two_producers(s)
    classic.enlist(partitions=[0])
    for writers in [new], [classic, new]:
        for producer in writers:
            producer.produce(partitions=1)
        new.ask("EndTxn", 5, 0, {**new.fields(0), "Committed": False})
        new.state()
    fetch(s, [(new.topic, 0, 0)], s.version("Fetch", 10), IsolationLevel=1)


def wrong_transactions(s):
    classic, new = two_producers(s)
    new.produce()
    for version, age, commits in (5, 0, True), (4, 1, True), (5, 0, False), (5, 1, True):
        new.ask("EndTxn", version, age, {**new.fields(age), "Committed": commits})
    for timeout in 0, -1, 2_000_000_000:
        s.ask("InitProducerId", TransactionalId=s.name("x"), TransactionTimeoutMs=timeout)
    s.ask("DescribeTransactions", TransactionalIds=[s.name("x"), ""])
    s.ask(
        "DescribeProducers",
        Topics=[{"Name": name, "PartitionIndexes": [9]} for name in (new.topic, "none", "")],
    )
    for producer in classic, new:
        for wrong in (producer.name, 4242), (s.name("x"), producer.id):
            producer.name, producer.id = wrong
            for step in (
                producer.enlist,
                producer.enlist_group,
                producer.produce,
                producer.add_offset,
                producer.end,
            ):
                step()


SEQUENCES = [
    transactions_in_order,
    transactions_out_of_order,
    an_abort_behind_an_open_transaction,
    wrong_transactions,
]
