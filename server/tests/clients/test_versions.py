"""Sends each request in each version that release f9fe43e2 offered. They must all keep working.

Kafka 4 has dropped some of them, so the differential test cannot cover them. The schemas here come
with kafka-python. differential/wire.py reads those of Kafka 4, so this file has its own codec.
"""

import glob
import json
import os
import re
import socket
import struct

import kafka.protocol
from kafka.record.default_records import DefaultRecordBatchBuilder
from kafka.record.memory_records import MemoryRecords

from harness import PATIENCE, Case

NUMBERS = {"bool": ">?", "int8": ">b", "int16": ">h", "int32": ">i", "int64": ">q"}
LENGTHS = {"string": ">h", "bytes": ">i", "records": ">i"}
# The key of each API, and its lowest and highest version.
RELEASED = [(0, 0, 8), (1, 4, 11), (2, 1, 5), (3, 0, 8), (8, 2, 7), (9, 1, 5), (10, 0, 2), (11, 0, 5)]
RELEASED += [(12, 0, 3), (13, 0, 3), (14, 0, 3), (15, 0, 4), (16, 0, 2), (17, 0, 1), (18, 0, 2), (19, 2, 4)]
RELEASED += [(20, 1, 3), (21, 0, 1), (22, 0, 1), (32, 0, 2), (33, 0, 1), (36, 0, 1), (37, 0, 1), (42, 0, 1)]
RELEASED += [(44, 0, 0)]


def schemas():
    for path in glob.glob(os.path.join(kafka.protocol.__path__[0], "schemas/resources/*.json")):
        with open(path) as file:
            schema = json.loads(re.sub(r"(?m)^\s*//.*", "", file.read()))
        yield (schema.get("apiKey"), schema["type"]), schema


def fields(owner, version):
    for field in owner["fields"]:
        low, more, high = re.fullmatch(r"(\d+)([+-]?)(\d*)", field["versions"].replace("none", "99")).groups()
        if int(low) <= version <= int(high or (99 if more else low)) and "tag" not in field:
            yield field


def encode(field, kind, version, values):
    """Each array gets one element. A field gets its value from `values`, by its name."""
    value = values.get(field["name"])
    if kind.startswith("[]"):
        return b"\0\0\0\0" if value == [] else b"\0\0\0\1" + encode(field, kind[2:], version, values)
    if kind in NUMBERS:
        return struct.pack(NUMBERS[kind], value or 0)
    if kind in LENGTHS:
        value = value.encode() if isinstance(value, str) else value
        return struct.pack(LENGTHS[kind], -1 if value is None else len(value)) + (value or b"")
    return b"".join(encode(it, it["type"], version, values) for it in fields(field, version))


def decode(field, kind, version, rest, found):
    """Takes a field from `rest`. Adds each value to `found`, under the name of its field."""

    def take(layout):
        (value,) = struct.unpack_from(layout, rest)
        del rest[: struct.calcsize(layout)]
        return value

    if kind.startswith("[]"):
        for _ in range(take(">i")):
            decode(field, kind[2:], version, rest, found)
    elif kind in NUMBERS:
        found.setdefault(field["name"], []).append(take(NUMBERS[kind]))
    elif kind in LENGTHS:
        found.setdefault(field["name"], []).append(take(f"{max(take(LENGTHS[kind]), 0)}s"))
    else:
        for it in fields(field, version):
            decode(it, it["type"], version, rest, found)


class Versions(Case):
    def call(self, name, version, codes=(0,), **values):
        key = self.keys[name]
        request, response = self.schemas[key, "request"], self.schemas[key, "response"]
        topic = {"Name": "t", "Topic": "t", "TopicNames": "t", "ResourceName": "t", "ResourceType": 2}
        topic["CurrentLeaderEpoch"] = -1
        body = struct.pack(">hhih", key, version, 7, 0) + encode(request, "", version, topic | values)
        self.socket.sendall(struct.pack(">i", len(body)) + body)
        length, correlation = struct.unpack(">ii", self.socket.recv(8, socket.MSG_WAITALL))
        rest, found = bytearray(), {}
        while len(rest) < length - 4:
            rest += self.socket.recv(length - 4 - len(rest))
        decode(response, "", version, rest, found)
        self.assertEqual((correlation, rest, set(found["ErrorCode"])), (7, b"", set(codes)), (name, version))
        self.called.add((key, version))
        return found

    def each(self, name):
        return [version for key, version in sorted(self.offered) if key == self.keys[name]]

    def test_every_version(self):
        self.cluster.start(1)
        self.schemas, self.called = dict(schemas()), set()
        self.keys = {it["name"][:-7]: key for (key, kind), it in self.schemas.items() if kind == "request"}
        self.socket = socket.create_connection(self.cluster.nodes[0].address.split(":"), PATIENCE)
        self.addCleanup(self.socket.close)
        listed = self.call("ApiVersions", 0)
        apis = zip(listed["ApiKey"], listed["MinVersion"], listed["MaxVersion"])
        every = lambda apis: {(key, version) for key, low, high in apis for version in range(low, high + 1)}
        self.offered = every(RELEASED)
        self.assertLessEqual(self.offered, every(apis))
        self.topics(), self.records(), self.groups()
        for name in ["ApiVersions", "InitProducerId"]:
            [self.call(name, version) for version in self.each(name)]
        # The tests with passwords use SASL.
        self.assertEqual({key for key, _ in self.offered - self.called}, {17, 36})

    def topics(self):
        new = {"NumPartitions": 1, "ReplicationFactor": 1, "Assignments": [], "Configs": []}
        for create, delete in zip(self.each("CreateTopics"), self.each("DeleteTopics")):
            self.call("CreateTopics", create, **new), self.call("DeleteTopics", delete)
        for version in self.each("Metadata"):
            self.assertEqual(self.call("Metadata", version)["LeaderId"], [1])
        for version in self.each("CreatePartitions"):
            self.call("CreatePartitions", version, Count=version + 2, Assignments=[])
        for name in ["AlterConfigs", "IncrementalAlterConfigs"]:
            [self.call(name, it, Name="retention.bytes", Value=str(10**9)) for it in self.each(name)]
        for version in self.each("DescribeConfigs"):
            found = self.call("DescribeConfigs", version, ConfigurationKeys="retention.bytes")
            self.assertEqual(found["Value"], [b"1000000000"])

    def records(self):
        batch = DefaultRecordBatchBuilder(2, 0, False, -1, -1, -1, 1000)
        batch.append(0, 77, b"k", b"paid", [])
        for version in self.each("Produce"):
            found = self.call("Produce", version, [35 * (version < 3)], Acks=-1, Records=bytes(batch.build()))
            self.assertEqual(found["BaseOffset"], [max(version - 3, -1)])
        for version in self.each("DeleteRecords"):
            self.assertEqual(self.call("DeleteRecords", version, Offset=2)["LowWatermark"], [2])
        for version in self.each("ListOffsets"):
            found = self.call("ListOffsets", version, Timestamp=50)
            self.assertEqual((found["Timestamp"], found["Offset"]), ([77], [2]))
        for version in self.each("Fetch"):
            found = self.call("Fetch", version, FetchOffset=4, MaxBytes=999, PartitionMaxBytes=999)
            batches = iter(MemoryRecords(found["Records"][0]).next_batch, None)
            records = [(it.offset, it.value) for batch in batches for it in batch]
            self.assertEqual((found["HighWatermark"], records), ([6], [(4, b"paid"), (5, b"paid")]))

    def groups(self):
        for number in range(6):
            at = lambda name: (name, self.each(name)[min(number, len(self.each(name)) - 1)])
            group = {name: f"g{number}" for name in ["GroupId", "Groups", "GroupsNames", "Key"]}
            self.assertEqual(self.call(*at("FindCoordinator"), **group)["NodeId"], [1])
            join = {"SessionTimeoutMs": 60000, "ProtocolType": "any", "Metadata": b"m", **group}
            if number >= 4:
                join["MemberId"] = self.call(*at("JoinGroup"), [79], **join)["MemberId"][0]
            joined = self.call(*at("JoinGroup"), RebalanceTimeoutMs=60000, **join)
            self.assertEqual(joined["Metadata"], [b"m"])
            member = {
                "MemberId": joined["Leader"][0],
                "GenerationId": 1,
                "GenerationIdOrMemberEpoch": 1,
                **group,
            }
            self.assertEqual(self.call(*at("SyncGroup"), Assignment=b"a", **member)["Assignment"], [b"a"])
            self.call(*at("Heartbeat"), **member)
            self.call(*at("OffsetCommit"), CommittedOffset=number, CommittedMetadata="note", **member)
            found = self.call(*at("OffsetFetch"), **group)
            self.assertEqual((found["CommittedOffset"], found["Metadata"]), ([number], [b"note"]))
            self.assertEqual(self.call(*at("DescribeGroups"), **group)["MemberAssignment"], [b"a"])
            self.assertEqual(self.call(*at("ListGroups"))["GroupId"], [b"g%d" % number])
            self.call(*at("LeaveGroup"), **member), self.call(*at("DeleteGroups"), **group)
