"""What a user does with a client in its default settings. librdkafka checks each effect.

A client's program takes STEP SERVERS TOPIC [NUMBER...]. Its group has the name of the topic.

create           Makes three partitions on all nodes, which keep records for one day.
produce FROM TO  Record N has the key kM with M = N % 20, the value vN and the header h=hN.
                 Prints PARTITION OFFSET VALUE for each.
consume COUNT    Reads in the group, from the start if it has no offset, and commits.
                 Prints PARTITION OFFSET KEY VALUE HEADER for each record.
describe         Prints what the admin calls say.
change           Deletes two records of partition 0. Sets four partitions, and two days.
remove           Deletes the group and the topic.
"""

from confluent_kafka import TopicPartition
from confluent_kafka.admin import ConfigResource

from harness import PATIENCE, until
from programs import lines

TOPIC = "journey"


class Journey:
    """A part of a `Case`, which adds `program(step, servers, topic, *numbers)`."""

    # Spring's admin knows only topics.
    has_whole_admin = True
    # Without idempotence, a retry on a busy machine may write a record again.
    is_idempotent = True

    def step(self, name, *numbers):
        return lines(self.program(name, self.cluster.servers, TOPIC, *map(str, numbers)))

    def partitions(self):
        topic = self.admin.list_topics(timeout=PATIENCE).topics.get(TOPIC)
        return topic and all(it.leader > 0 for it in topic.partitions.values()) and len(topic.partitions)

    def retention(self):
        (configs,) = self.admin.describe_configs([ConfigResource("topic", TOPIC)]).values()
        return configs.result(PATIENCE)["retention.ms"].value

    def produce_and_consume(self, numbers, earlier):
        """Returns the line of each record in the topic. Those in `earlier` are consumed already."""
        acknowledged, log, places = self.step("produce", numbers.start, numbers.stop), [], set()
        for it in (it for partition in range(3) for it in self.cluster.read(TOPIC, partition)):
            number, place = int(it.value()[1:]), f"{it.partition()} {it.offset()}"
            self.assertEqual((it.key(), it.headers()), (b"k%d" % (number % 20), [("h", b"h%d" % number)]))
            log.append(f"{place} k{number % 20} v{number} h=h{number}"), places.add(f"{place} v{number}")
        self.assertCountEqual([line.split()[2] for line in acknowledged], [f"v{it}" for it in numbers])
        self.assertLessEqual(set(acknowledged), places)
        new = [line for line in log if line not in earlier]
        if self.is_idempotent:
            self.assertEqual(len(new), len(numbers))
        # The sort is stable, so this also compares the order within each partition.
        self.assertEqual(sorted(self.step("consume", len(new)), key=lambda line: line[0]), new)
        return log

    def travel(self, nodes):
        self.cluster.start(nodes)
        self.admin = self.cluster.admin()
        self.step("create")
        until("the topic has its leaders", lambda: self.partitions() == 3)
        self.assertEqual(self.retention(), "86400000")
        log = self.produce_and_consume(range(60, 100), self.produce_and_consume(range(60), []))

        ends = [sum(line.startswith(f"{it} ") for line in log) for it in range(3)]
        watcher = self.cluster.consumer(TOPIC)
        committed = watcher.committed([TopicPartition(TOPIC, it) for it in range(3)], PATIENCE)
        watcher.close()
        self.assertEqual([it.offset for it in committed], ends)
        facts = ["partitions 3"]
        if self.has_whole_admin:
            facts += [f"nodes {nodes}", "retention.ms 86400000", f"groups {TOPIC}", "state Empty"]
            facts += [f"{what} {it} {end}" for what in ("committed", "end") for it, end in enumerate(ends)]
        self.assertCountEqual(self.step("describe"), facts)

        self.step("change")
        until("the topic has grown", lambda: self.partitions() == 4)
        self.assertEqual(self.retention(), "172800000")
        if self.has_whole_admin:
            self.assertEqual(self.cluster.read(TOPIC)[0].offset(), 2)
        self.step("remove")
        self.assertEqual(self.admin.list_topics(timeout=PATIENCE).topics, {})
        if self.has_whole_admin:
            self.assertEqual(self.admin.list_consumer_groups().result(PATIENCE).valid, [])

    def test_one_node(self):
        self.travel(1)

    def test_three_nodes(self):
        self.travel(3)
