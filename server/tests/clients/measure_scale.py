"""Measures what each node does in clusters of 3 and of 9 nodes, on one Linux machine. It is no test.

    cargo build --release -p stonelogd --features stonelog/metrics
    STONELOGD=target/release/stonelogd target/clients/bin/python server/tests/clients/measure_scale.py

`load` sends the same paced records to both clusters. `partitions` starts many partitions on 9 nodes.
The script `run` installs that Python.
"""

import argparse
import contextlib
import os
import re
import statistics
import time
from pathlib import Path

from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import NewTopic

from harness import PATIENCE, STONELOGD, Cluster, refusal, run, until

PARTITIONS, BATCHES_PER_SECOND, RECORDS_PER_BATCH, RECORD_BYTES = 36, 100, 16, 1024


@contextlib.contextmanager
def cluster_of(count):
    cluster = Cluster()
    try:
        cluster.start(count)
        admin = cluster.admin()
        until("all nodes have joined", lambda: len(admin.list_topics(timeout=PATIENCE).brokers) == count)
        yield cluster
    finally:
        cluster.close()


def proc(node, file, field):
    return int(re.search(rf"(?m)^{field}:\s+(\d+)", Path(f"/proc/{node.process.pid}/{file}").read_text())[1])


def processor_seconds(node):
    fields = Path(f"/proc/{node.process.pid}/stat").read_text().rsplit(")", 1)[1].split()
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def counters(node):
    page = until("the metrics come", lambda: node.get("/metrics"))
    assert "stonelog_sync_seconds" in page, "build stonelogd with --features stonelog/metrics"
    total = lambda name: sum(map(float, re.findall(rf"(?m)^{name}{{.*}} (\S+)$", page)))
    return {
        "MB appended": total("stonelog_appended_bytes_total") / 1e6,
        "MB written to disk": proc(node, "io", "write_bytes") / 1e6,
        "syncs of logs": total("stonelog_sync_seconds_count"),
        "processor seconds": processor_seconds(node),
    }


def create(cluster, topics, partitions):
    admin = cluster.admin()
    for topic in topics:
        error = refusal(
            admin.create_topics([NewTopic(topic, partitions, 3)], request_timeout=PATIENCE)[topic]
        )
        assert error in (None, "REQUEST_TIMED_OUT"), f"{topic} was refused: {error}"

    def are_whole():
        listed = admin.list_topics(timeout=PATIENCE).topics
        all_of = [it for topic in topics if topic in listed for it in listed[topic].partitions.values()]
        return sum(it.leader > 0 and len(it.isrs) == 3 for it in all_of) == len(topics) * partitions

    until("each partition has a leader, and three replicas in sync", are_whole)


def producer_of(cluster, errors):
    options = {"enable.idempotence": True, "linger.ms": 5, "on_delivery": lambda it, _: errors.append(it)}
    return Producer(cluster.config(options))


def send_load(cluster, seconds):
    """One producer sends batches at a fixed pace, and one consumer reads them."""
    errors, value, read = [], os.urandom(RECORD_BYTES), 0
    producer, consumer = producer_of(cluster, errors), cluster.consumer("load", {"enable.auto.commit": False})
    consumer.assign([TopicPartition("load", it, 0) for it in range(PARTITIONS)])
    begun, batches = time.monotonic(), seconds * BATCHES_PER_SECOND
    for batch in range(batches):
        time.sleep(max(0, begun + batch / BATCHES_PER_SECOND - time.monotonic()))
        for _ in range(RECORDS_PER_BATCH):
            producer.produce("load", value, partition=batch % PARTITIONS)
        producer.poll(0)
        read += len(consumer.consume(1000, 0))
    assert producer.flush(PATIENCE) == 0 and not any(errors), set(errors)
    end = time.monotonic() + PATIENCE
    while read < batches * RECORDS_PER_BATCH:
        assert time.monotonic() < end, "the consumer did not get all records"
        read += len(consumer.consume(1000, 0.1))
    consumer.close()


def work_of_nodes(count, seconds):
    with cluster_of(count) as cluster:
        create(cluster, ["load"], PARTITIONS)
        # The leaders go to their preferred nodes first.
        time.sleep(10)
        before = list(map(counters, cluster.nodes))
        send_load(cluster, seconds)
        after = list(map(counters, cluster.nodes))
    return {name: [new[name] - old[name] for old, new in zip(before, after)] for name in before[0]}


def spread(values):
    return f"{statistics.mean(values):.1f} ({min(values):.1f} to {max(values):.1f})"


def load(seconds):
    records = seconds * BATCHES_PER_SECOND * RECORDS_PER_BATCH
    print(f"{records} records of {RECORD_BYTES} bytes in {seconds} s, {PARTITIONS} partitions, factor 3")
    three, nine = work_of_nodes(3, seconds), work_of_nodes(9, seconds)
    print(f"{'each node':20}{'3 nodes':>30}{'9 nodes':>30}{'ratio':>8}")
    for name in three:
        ratio = statistics.mean(nine[name]) / (statistics.mean(three[name]) or float("nan"))
        print(f"{name:20}{spread(three[name]):>30}{spread(nine[name]):>30}{ratio:8.2f}", flush=True)


def many_partitions(count):
    topics, errors = [f"many{it}" for it in range(count // 100)], []
    with cluster_of(9) as cluster:
        each = lambda measure: spread([measure(node) for node in cluster.nodes])
        memory = lambda field: each(lambda node: proc(node, "status", field) / 1024)
        print(f"\n{len(topics) * 100} partitions on 9 nodes, factor 3\nMiB without topics: {memory('VmRSS')}")
        begun = time.monotonic()
        create(cluster, topics, 100)
        print(f"seconds to create them: {time.monotonic() - begun:.0f}", flush=True)
        producer = producer_of(cluster, errors)
        for topic in topics:
            [producer.produce(topic, b"a", partition=it) for it in range(100)]
            assert producer.flush(PATIENCE) == 0 and not any(errors), set(errors)
        # Idle logs stop their heartbeats after a while.
        time.sleep(30)
        before = {node: processor_seconds(node) for node in cluster.nodes}
        time.sleep(20)
        print(
            f"% of a core when idle: {each(lambda node: (processor_seconds(node) - before[node]) / 20 * 100)}"
        )
        print(f"logs: {each(lambda node: len(os.listdir(f'{node.data}/logs')))}")
        print(f"MiB with a record in each: {memory('VmRSS')}\nMiB at the peak: {memory('VmHWM')}")
        lines = run(STONELOGD, "status", "--server", cluster.nodes[0].address).stdout.splitlines()
        print(f"status: {len(lines)} lines, at most {max(map(len, lines), default=0)} columns")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("part", nargs="?", choices=["load", "partitions"], help="default: both")
    parser.add_argument("--seconds", type=int, default=30, help="the length of the load")
    parser.add_argument("--partitions", type=int, default=3000, help="a multiple of 100")
    arguments = parser.parse_args()
    if arguments.part != "partitions":
        load(arguments.seconds)
    if arguments.part != "load":
        many_partitions(arguments.partitions)
