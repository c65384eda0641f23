"""Sends the same seeded sequences of requests to Apache Kafka and to stonelogd, and compares the answers.

STONELOG_FULL=1 runs many seeds, and STONELOG_SEED=N only that one.
differential/intended.py lists the differences that are allowed.
"""

import collections
import os
import re
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import jvm
from differential import acls, admin, compacted, consumer_groups, frames, groups, logs, permissions, tools
from differential import transactions
from differential.compare import compare
from differential.intended import INTENDED, LAST_VERSIONS, RULES, WITH_PERMISSIONS
from differential.session import Session, codes, offered, warm_up, with_schemas
from differential.wire import CLOSED
from harness import Cluster

REPLAY = os.environ.get("STONELOG_SEED")
SEEDS = [int(REPLAY)] if REPLAY else range(1, 21 if os.environ.get("STONELOG_FULL") == "1" else 2)
SEQUENCES = logs.SEQUENCES + admin.SEQUENCES + groups.SEQUENCES + compacted.SEQUENCES
SEQUENCES += frames.SEQUENCES + tools.SEQUENCES + transactions.SEQUENCES + consumer_groups.SEQUENCES
ACLS = {"CreateAcls", "DescribeAcls", "DeleteAcls"}
# On a port without SASL, these can only fail.
SASL = {"SaslHandshake", "SaslAuthenticate"}
ELECTION_NOT_NEEDED = 84
KAFKA = {
    # Nothing may expire during a run.
    "offsets.retention.check.interval.ms": 2_000_000_000,
    "log.initial.task.delay.ms": 2_000_000_000,
    "offsets.commit.timeout.ms": 600_000,
    "request.timeout.ms": 600_000,
    "group.consumer.session.timeout.ms": 1_800_000,
    "group.consumer.max.session.timeout.ms": 1_800_000,
    # The bounds of stonelogd for the configs of a group.
    "group.consumer.min.session.timeout.ms": 1000,
    "group.consumer.min.heartbeat.interval.ms": 50,
    "group.consumer.max.heartbeat.interval.ms": 1_800_000,
    # Otherwise, Kafka runs its assignor in the background, and only once a second.
    "group.consumer.assignor.offload.enable": "false",
    "group.consumer.assignment.interval.ms": 0,
    # These only save time.
    "log.cleaner.backoff.ms": 200,
    "controller.quorum.append.linger.ms": 0,
    "transaction.state.log.num.partitions": 1,
}


def has_worked(step):
    if step.api == "ElectLeaders":
        return ELECTION_NOT_NEEDED in codes(step.answer)
    return step.answer not in (None, CLOSED) and (codes(step.answer) == {0} or step.api in SASL)


def short(value):
    text = str(value)
    return text if len(text) < 700 else text[:700] + "..."


def report(seed, sequence, number, difference):
    step = difference.step
    return (
        f"STONELOG_SEED={seed}, sequence {sequence.__name__}, step {number}: {step.note}\n"
        f"  context:   {step.context}\n"
        f"  request:   {step.api} v{step.version} {short(step.request)}\n"
        f"  path:      {' '.join(difference.path)}\n"
        f"  Kafka:     {short(difference.kafka)}\n"
        f"  stonelogd: {difference.ours if difference.path == ('the end',) else short(difference.ours)}"
    )


class Comparison(unittest.TestCase):
    @staticmethod
    def login(_client):
        return None

    @classmethod
    def start(cls, kafka, cluster, *flags):
        cls.addClassCleanup(kafka.close)
        cls.addClassCleanup(cluster.close)
        kafka.start()
        cluster.start(1, "--group-consumer-session-timeout-ms", "1800000", *flags)
        kafka.wait()
        cls.addresses = kafka.address, cluster.servers
        for address in cls.addresses:
            warm_up(address, cls.login("main"))
        theirs, cls.ours = map(offered, cls.addresses)
        cls.theirs = with_schemas(theirs)
        cls.versions = {api: sorted({*versions} & {*cls.theirs[api]}) for api, versions in cls.ours.items()}

    def run_on_both(self, seed, sequence):
        prefix, now = f"s{seed}-{sequence.__name__}", int(time.time() * 1000)

        def run(address):
            is_kafka = address == self.addresses[0]
            return Session(address, self.versions, prefix, prefix, now, is_kafka, self.login).run(sequence)

        with ThreadPoolExecutor() as pool:
            kafka, ours = pool.map(run, self.addresses)
        self.assertIsNone(kafka.failure, f"STONELOG_SEED={seed}: the sequence does not suit Kafka")
        return kafka, ours

    def check(self, sequences, apis, needed):
        """Each version of the `apis` must succeed once, and each of the `needed` rules must apply."""
        faults, used, worked, count = collections.defaultdict(list), set(), set(), 0
        for seed in SEEDS:
            for sequence in sequences:
                kafka, ours = self.run_on_both(seed, sequence)
                for number, difference in compare(kafka, ours):
                    rules = {rule for rule in RULES if rule(difference)}
                    used |= rules
                    if not rules:
                        faults[difference.field].append(report(seed, sequence, number, difference))
                good = [step for step in ours.steps if has_worked(step)]
                if not [step for step in good if step.note or step.api != "CreateTopics"]:
                    faults[sequence].append(f"STONELOG_SEED={seed}: {sequence.__name__} got only errors")
                worked |= {(step.api, step.version) for step in good}
                count += len(ours.steps)
        if faults:
            firsts = [f"{found[0]}\n  Cases of this kind: {len(found)}" for found in faults.values()]
            self.fail("\n\n".join(["the answers differ", *firsts]))
        print(f"{count} answers compared ... ", end="", flush=True)
        if not REPLAY:
            wanted = {(api, version) for api in apis for version in self.versions[api]}
            self.assertEqual(sorted(wanted - worked), [], "no request in these versions succeeded")
            self.assertEqual(
                [rule.__name__ for rule in needed if rule not in used], [], "these no longer differ"
            )


class Differential(Comparison):
    @classmethod
    def setUpClass(cls):
        cls.start(jvm.Kafka(KAFKA | {"group.initial.rebalance.delay.ms": 0}), Cluster())

    def test_each_api_has_all_versions_of_kafka(self):
        for api, versions in self.ours.items():
            wanted = [version for version in self.theirs[api] if version <= LAST_VERSIONS.get(api, 99)]
            self.assertEqual((self.versions[api], versions[-1]), (wanted, wanted[-1]), api)

    def test_the_answers_are_those_of_kafka(self):
        needed = [rule for rule in RULES if rule not in WITH_PERMISSIONS]
        self.check(SEQUENCES, self.versions.keys() - ACLS, needed)


class Permissions(Comparison):
    """Kafka has its StandardAuthorizer. Both servers have their default delay for new groups."""

    login = staticmethod(permissions.login)

    @classmethod
    def setUpClass(cls):
        kafka, cluster = jvm.Kafka(KAFKA | permissions.kafka_config(), "SASL_PLAINTEXT"), Cluster()
        users = permissions.write_users(f"{cluster.home}/users")
        with mock.patch.dict(os.environ):
            os.environ.pop("STONELOGD_GROUP_INITIAL_REBALANCE_DELAY_MS", None)
            cls.start(kafka, cluster, "--users", users, "--admins", permissions.ADMIN)

    def test_the_answers_are_those_of_kafka(self):
        self.check(acls.SEQUENCES + permissions.SEQUENCES, ACLS, WITH_PERMISSIONS)

    def test_a_new_group_waits_for_more_members(self):
        self.check([groups.members_that_start_together], [], [])


class Manual(unittest.TestCase):
    def test_the_manual_lists_the_intended_differences(self):
        manual = (jvm.HERE.parents[2] / "docs/server/REFERENCE.md").read_text()
        section = manual.split("\n## Differences from Kafka\n")[1].split("\n## ")[0]
        listed = [" ".join(item.split()) for item in re.findall(r"(?m)^- (.*(?:\n  .*)*)", section)]
        self.maxDiff = None
        self.assertEqual(listed, list(INTENDED))
