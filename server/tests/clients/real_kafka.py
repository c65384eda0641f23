"""Brokers of Apache Kafka in the place of a `Cluster`. They can be killed and frozen, but not cut off."""

import contextlib
import signal

import jvm
from differential.wire import Connection
from harness import NODE_FAULT, Cluster, until

TRANSACTION = 1


class Broker(jvm.Kafka):
    def fail(self):
        assert NODE_FAULT != "cut", "a broker has one port for its clients and its peers"
        self.process.send_signal(signal.SIGSTOP if NODE_FAULT == "freeze" else signal.SIGKILL)

    def recover(self):
        if NODE_FAULT == "freeze":
            self.process.send_signal(signal.SIGCONT)
        else:
            self.process.wait()
            self.start()


def replicated(count):
    """The configs with which several brokers outlast the loss of one."""
    return {
        "default.replication.factor": count,
        "offsets.topic.replication.factor": count,
        "transaction.state.log.replication.factor": count,
        "transaction.state.log.num.partitions": 1,
        # This is Kafka's default.
        "broker.session.timeout.ms": 9000,
    }


class RealKafka(Cluster):
    def start(self, count):
        config = {"log.cleaner.backoff.ms": 100, "group.initial.rebalance.delay.ms": 0}
        if count > 1:
            config |= replicated(count)
        self.nodes = [Broker(config | {"node.id": number + 1}) for number in range(count)]
        voters = ",".join(f"{node.config['node.id']}@{node.controller}" for node in self.nodes)
        for node in self.nodes:
            node.config["controller.quorum.voters"] = voters
            node.start()
        for node in self.nodes:
            node.wait()

    def close(self):
        while self.nodes:
            self.nodes.pop().close()
        super().close()

    def ask(self, node, api, version, **fields):
        with contextlib.closing(Connection(node.address)) as connection:
            return connection.ask(api, version, **fields)

    def coordinator(self):
        """The coordinator of all transactions."""

        def found():
            answer = self.ask(self.nodes[0], "FindCoordinator", 1, Key="any", KeyType=TRANSACTION)
            return answer["ErrorCode"] == 0 and self.nodes[answer["NodeId"] - 1]

        return until("a broker coordinates", found)

    def has_open_transaction(self):
        answer = self.ask(self.coordinator(), "ListTransactions", 0, StateFilters=["Ongoing"])
        return bool(answer["TransactionStates"])
