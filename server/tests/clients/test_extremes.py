"""Sends well-formed requests with extreme values, in every version. The server must go on serving.

The fuzz target covers the decoders. This covers the handlers behind them.
"""

import os
import random
import uuid
import zipfile

import jvm
from differential.records import batch
from differential.wire import CLOSED, Codec, Connection, schema
from harness import Case

ROUNDS = 200 if os.environ.get("STONELOG_FULL") else 4
BITS = {"int8": 7, "int16": 15, "int32": 31, "int64": 63}
TEXTS = ["t"] * 6 + ["", "1", "-1", "retention.ms", "segment.bytes", "consumer", "\0\x1b[2J", "é" * 16383]
# Fields whose value decides how long a right answer takes, or how much work it is.
SMALL = ["MaxWaitMs", "RebalanceTimeoutMs", "SessionTimeoutMs", "NumPartitions", "Count"]


def apis():
    with zipfile.ZipFile(next(jvm.jars().glob("kafka-clients-*.jar"))) as jar:
        names = [path.split("/")[-1][:-12] for path in jar.namelist() if path.endswith("Request.json")]
    return {schema(name + "Request")["apiKey"]: name for name in names}


class Extremes(Case):
    def value(self, codec, field, kind):
        pick = self.random.choice
        if kind == field["type"] and codec.holds(field, "nullableVersions") and self.random.random() < 0.3:
            return None
        if kind.startswith("[]"):
            return [self.value(codec, field, kind[2:]) for _ in range(pick([0, 1, 1, 1, 2, 3]))]
        if field["name"] in SMALL:
            return pick([-(2**31), -1, 0, 1, 2] + [1000] * ("Session" in field["name"]) * 5)
        if kind in BITS:
            return pick([0, 0, 0, -1, -1, -2, -3, 1, 2, 4, 2 ** BITS[kind] - 1, -(2 ** BITS[kind])])
        if kind == "records":
            number = lambda kind: self.value(codec, {"name": "", "type": ""}, kind)
            producer = pick([(-1, -1, -1), (number("int64"), number("int16"), number("int32"))])
            return batch([(number("int64"), b"k", b"v", [])], codec=pick(range(5)), producer=producer)
        plain = {
            "bool": [False, True],
            "string": TEXTS,
            "bytes": [b"", b"\0\0\x7f\xff\xff\xff", b"\0\0\0\0\0\1\0\1t"],
            "uuid": [self.topic_id] * 3 + [uuid.UUID(int=0), uuid.UUID(int=2**128 - 1)],
        }
        return pick(plain[kind]) if kind in plain else self.message(codec, field)

    def message(self, codec, parent):
        return {field["name"]: self.value(codec, field, field["type"]) for field in codec.fields(parent)}

    def test_no_request_stops_the_server(self):
        seed = int(os.environ.get("STONELOG_SEED", random.randrange(2**32)))
        print("seed", seed, end=" ", flush=True)
        self.random = random.Random(seed)
        self.cluster.start(1)
        server, names, answered = Connection(self.cluster.nodes[0].address), apis(), set()
        self.addCleanup(server.close)
        offered = server.ask("ApiVersions", 0)["ApiKeys"]
        every = [(it["ApiKey"], v) for it in offered for v in range(it["MinVersion"], it["MaxVersion"] + 1)]
        for key, version in self.random.sample(every * ROUNDS, len(every) * ROUNDS):
            self.topic_id = server.ask("Metadata", 12, Topics=[{"Name": "t"}])["Topics"][0]["TopicId"]
            if (names[key], version) == ("DescribeConfigs", 0):
                continue  # Kafka 4 has no schema for it.
            codec = Codec(names[key] + "Request", version)
            request = self.message(codec, codec.schema)
            if request.get("Acks") == 0:
                request["Acks"] = -1
            if server.ask(names[key], version, **request) != CLOSED:
                answered.add(key)
        self.assertEqual(answered, {key for key, _ in every})
        self.cluster.create("afterwards")
        self.assertEqual(self.cluster.produce("afterwards", [b"a"]), [None])
        self.assertEqual(self.cluster.values("afterwards"), [b"a"])
