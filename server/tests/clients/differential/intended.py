"""The intended differences from Kafka. docs/server/REFERENCE.md shows the same texts, and a test checks that.

A rule says whether it covers one `compare.Difference`. Keep it narrow: name the field and both values
where you can. The test fails if a rule covers nothing.
"""

from .admin import BROKER, OUR_DEFAULTS
from .compare import MISSING
from .logs import SPOIL_THE_REQUEST
from .session import codes
from .wire import CLOSED, api_names

TOPIC_SOURCE = 1
LAST_VERSIONS = {"AddPartitionsToTxn": 3}


def answers(d, kafka, ours):
    """Whether the difference is in an error code, and between these codes."""
    return d.path[-1:] == ("ErrorCode",) and d.kafka in kafka and d.ours in ours


def config(d):
    """The name of the config in which the difference lies."""
    return d.path[d.path.index("Configs") + 1][1:-1] if "Configs" in d.path[:-1] else None


def is_repeated(d):
    return " again " in d.path[-1]


def missing_apis(d):
    lists = "ApiVersions.ApiKeys", "ApiVersions.SupportedFeatures", "ApiVersions.FinalizedFeatures"
    return (d.field in lists and d.ours == MISSING) or d.path == ("FinalizedFeaturesEpoch",)


def missing_versions(d):
    is_last = d.field == "ApiVersions.ApiKeys.MaxVersion"
    return is_last and d.ours == LAST_VERSIONS.get(api_names()[d.near("ApiKey")])


def enlisted_groups(d):
    return d.step.api == "DescribeTransactions" and d.path[-1] == "[__consumer_offsets]"


def times_of_producers(d):
    return d.path[-1] == "LastTimestamp" and d.ours in ("<time>", -1)


def later_aborts(d):
    is_left_out = d.field.endswith(".AbortedTransactions") and d.ours == MISSING
    return is_left_out and d.kafka["FirstOffset"] >= d.near("LastStableOffset")


def late_commits(d):
    return (d.step.api, d.step.note) == ("EndTxn", "CompleteAbort, 1 epochs late") and answers(d, {48}, {90})


def repeated_commits(d):
    is_repeat = d.step.note == "CompleteCommit, 1 epochs late" and d.step.request.get("Committed")
    return is_repeat and d.step.version < 5 and answers(d, {47, 90}, {0})


def describe_configs_0(d):
    return d.field == "ApiVersions.ApiKeys.MinVersion" and (d.near("ApiKey"), d.ours) == (32, 0)


def defaults(d):
    source = d.near("Source") or d.near("ConfigSource")
    is_default = config(d) in OUR_DEFAULTS and source != TOPIC_SOURCE
    return is_default and d.path[-1] == "Value" and d.ours == str(OUR_DEFAULTS[config(d)])


def future_times(d):
    return d.step.note == "a time in the future" and answers(d, {32}, {0})


def refused_configs(d):
    refused = ["errors.deadletterqueue.group.enable=true", "max.decompressed.message.bytes=1000000"]
    return d.step.note in refused and answers(d, {0}, {40})


def missing_configs(d):
    return config(d) in ("num.io.threads", "share.isolation.level") and d.ours == MISSING


def broker_configs(d):
    if d.step.note == "a throttle":
        return False
    is_refused = d.step.api != "DescribeConfigs" and answers(d, {0}, {42})
    return d.near("ResourceType") == BROKER and (is_refused or (d.path[-1], d.ours) == ("ReadOnly", True))


def synonyms(d):
    names = "log.retention.ms", "log.roll.ms", "log.roll.jitter.ms", "log.flush.interval.ms"
    return d.field.endswith(".Synonyms") and d.kafka == MISSING and d.ours["Name"] in names


def source_of_min_insync(d):
    """Kafka stores its default for the whole cluster, when it formats its directory."""
    is_source = d.path[-1] in ("ConfigSource", "Source") and (d.kafka, d.ours) == (3, 5)
    return config(d) == "min.insync.replicas" and (is_source or (is_repeated(d) and d.ours == MISSING))


def normal_values(d):
    return d.field == "CreateTopics.Topics.Configs.Value" and d.ours == d.kafka.strip().lower()


def internal_topics(d):
    return d.step.api == "Metadata" and d.near("Name") == "__consumer_offsets" and answers(d, {0}, {3})


def first_use(d):
    return d.step.note == "the first use" and answers(d, {3}, {0, 5})


def empty_partitions(d):
    return d.field == "DescribeLogDirs.Results.Topics.Partitions.PartitionSize" and d.kafka == 0


def unknown_producers(d):
    if d.step.api == "Produce" and answers(d, {45}, {19}):
        # On a busy machine, a new partition can need a second election. That counts as another leader.
        return d.step.topics[d.step.request["TopicData"][0]["Name"]].epochs[d.near("Index")] > 0
    return d.step.note.startswith("an unknown producer begins late") and answers(d, {0}, {19})


def time_of_a_repeat(d):
    return d.step.note == "repeat" and (d.path[-1], d.ours) == ("LogAppendTimeMs", -1)


def neighbours(d):
    if d.step.api != "Produce" or d.step.note not in SPOIL_THE_REQUEST:
        return False
    return (
        answers(d, {-1, 2, 53}, {0})
        if d.near("Index") >= 2
        else (d.path[-1], d.kafka) == ("LogStartOffset", -1)
    )


def odd_batches(d):
    return d.step.note in ("bytes after the batch", "a producer without an epoch") and answers(d, {0}, {87})


def wrong_deltas(d):
    return d.step.note == "deltas out of order, compressed" and answers(d, {-1}, {0})


def last_fetched_epoch(d):
    return d.step.note == "beyond the last epoch's end" and answers(d, {0}, {1})


def old_zstd(d):
    return (
        d.step.api == "Fetch"
        and d.step.version < 10
        and (d.path[-1], d.kafka, d.ours) == ("Codec", "zstd", "none")
    )


def negative_limits(d):
    return (d.step.api, d.step.note) == ("Fetch", "a negative limit") and answers(d, {-1}, {0})


def deleted_times(d):
    return (
        d.step.note == "the newest record is deleted"
        and d.path[-1] in ("Offset", "Timestamp")
        and d.near("Offset", 1) == 1
    )


def missing_times(d):
    return (d.step.api, d.step.note, d.ours) == ("ListOffsets", "no time", -1)


def untold_leader(d):
    return d.step.note == "a follower has joined under an untold leader" and answers(d, {0}, {27})


def repeated_assignments(d):
    return d.field == "ConsumerGroupHeartbeat.Assignment" and d.kafka is None


def members_without_a_group(d):
    is_heartbeat = d.step.api == "ConsumerGroupHeartbeat" and d.step.request["MemberEpoch"] > 0
    return is_heartbeat and answers(d, {69}, {25})


def repeated_joins(d):
    return d.step.note == "a static member repeats its join" and answers(d, {111}, {0})


def unnamed_instances(d):
    return d.step.note == "a static member leaves without its instance id" and answers(d, {42}, {0})


def short_sessions(d):
    return d.step.note == "a session of 1000 ms" and answers(d, {26}, {25})


def broker_loggers(d):
    is_listed = d.field == "ListConfigResources.ConfigResources" and d.ours == MISSING
    return is_listed and d.kafka["ResourceType"] == 8


def repeated_groups(d):
    return d.field in ("DescribeGroups.Groups", "OffsetFetch.Groups") and is_repeated(d) and d.ours == MISSING


def repeated_partitions(d):
    return d.field == "Produce.Responses.PartitionResponses" and is_repeated(d) and d.kafka == MISSING


def more_messages(d):
    return d.path[-1] == "ErrorMessage" and d.kafka is None and d.near("ErrorCode") != 0


def named_causes(d):
    return answers(d, {-1}, {42, 76, 87})


def is_hidden(d, topic):
    return topic in d.step.note.partition("hidden:")[2].split()


def hidden_sizes(d):
    return d.field == "DescribeLogDirs.Results.Topics" and d.ours == MISSING and is_hidden(d, d.kafka["Name"])


def hidden_moves(d):
    if d.field == "ElectLeaders.ReplicaElectionResults":
        return d.ours == MISSING and is_hidden(d, d.kafka["Topic"])
    if d.step.api == "ElectLeaders":
        return answers(d, {3, 84}, {29}) and is_hidden(d, d.near("Topic"))
    is_move = d.step.api == "AlterPartitionReassignments"
    return is_move and answers(d, {0, 3}, {29}) and is_hidden(d, d.near("Name"))


def unknown_numbers(d):
    """At a 0 Kafka hangs up. With another unknown number, a filter of DescribeAcls finds nothing."""
    if d.step.api.endswith("Acls") and d.step.note.endswith("=0"):
        return d.kafka == CLOSED and codes(d.ours) == {42}
    return d.step.api == "DescribeAcls" and d.step.note.endswith(("=99", "=-1")) and answers(d, {0}, {42})


def host_names(d):
    return d.step.note == "the name of a host" and answers(d, {0}, {42})


def other_spellings(d):
    return (d.step.note, d.field, d.kafka) == ("Host=::ffff:127.0.0.1", "Metadata.Topics", MISSING)


def replica_ids(d):
    return d.step.note == "as a replica" and answers(d, {29}, {0})


WITH_PERMISSIONS = [hidden_sizes, hidden_moves, unknown_numbers, host_names, other_spellings, replica_ids]
# The text for the manual, and its rules. An item without rules needs more nodes or more time to be seen.
INTENDED = {
    "Records stay for ever by default. Their age counts from when the leader wrote them, not from their "
    "timestamp. By default a batch may have 16 MiB, and a time in the future.": [defaults, future_times],
    "Space is freed in whole segments, so a partition takes 1 to 1.5 times `retention.bytes`. "
    "An empty partition has a size too.": [empty_partitions],
    "Compaction applies `segment.ms` and `segment.bytes` to each record, also on an idle topic. It keeps "
    "the last record of a partition, and records without a key.": [],
    "A replication factor below 3 is raised, and -1 means every node by default. Partitions with a factor "
    "move by themselves. A move that would break `min.insync.replicas` is refused.": [],
    "An unclean election never takes place. On a topic that is on every node, any leader is preferred.": [],
    "A node leaves the brokers and the in-sync replicas after about 6 seconds of silence. A replica also "
    "leaves the in-sync replicas when it is 10 seconds behind.": [],
    "APIs and feature flags that the server lacks are not offered, so clients report them as unsupported. "
    "DescribeConfigs 0 still works.": [
        missing_apis,
        missing_versions,
        describe_configs_0,
    ],
    "Some topic configs are [refused](#topics), and loggers have none. A group has only "
    "[two](#the-consumer-protocol), with wider bounds. A broker has only some configs. "
    "All are read-only but its throttles, which limit nothing. "
    "A default can have other synonyms and another source. CreateTopics reports `TRUE` as `true`.": [
        refused_configs,
        missing_configs,
        broker_loggers,
        broker_configs,
        synonyms,
        source_of_min_insync,
        normal_values,
    ],
    "There is no topic `__consumer_offsets`. The Metadata request that creates a topic already lists it.": [
        internal_topics,
        enlisted_groups,
        first_use,
    ],
    "A batch can arrive before an earlier one that its producer must still repeat. It then gets "
    "`NOT_ENOUGH_REPLICAS` once, so that the producer sends both again, in order. This applies to an unknown "
    "producer whose batch does not begin at sequence 0, which Kafka accepts. It also applies to a batch out of "
    "order, once its partition has had another leader.": [unknown_producers],
    "Every node answers OffsetFetch. After `NOT_COORDINATOR`, librdkafka would [leave its new partitions "
    "unread](https://github.com/confluentinc/librdkafka/issues/5586). Only the coordinator checks the member's "
    "epoch. A node without a majority answers `COORDINATOR_LOAD_IN_PROGRESS` once, and then closes the "
    "connection.": [],
    "A repeated batch gets an append time only if the topic keeps one.": [time_of_a_repeat],
    "A classic EndTxn may repeat a commit of version 2, as Flink does. A commit after a timeout gets "
    "`PRODUCER_FENCED`. So does an InitProducerId whose successor has begun a transaction. "
    "DescribeProducers gives the time at which the leader wrote the last batch. "
    "Fetch lists no aborted transaction that begins beyond the stable offset.": [
        later_aborts,
        late_commits,
        repeated_commits,
        times_of_producers,
    ],
    "Each batch of a request is judged alone, also two for one partition. Stray bytes after a batch, "
    "a record with a wrong length and a producer without an epoch are refused. Wrong offset deltas are corrected.": [
        neighbours,
        repeated_partitions,
        odd_batches,
        wrong_deltas,
    ],
    "A fetch session ends with its connection. Fetch ignores the last fetched epoch, which only Kafka's "
    "replicas send. Before version 10, it sends zstd batches uncompressed. A negative limit of bytes "
    "counts as 0.": [last_fetched_epoch, old_zstd, negative_limits],
    "The search for the newest timestamp skips deleted records, and those without a time.": [
        deleted_times,
        missing_times,
    ],
    "After a static leader has restarted with JoinGroup 8 or older, any member's join starts a "
    "rebalance. That leader no longer watches for new partitions, so the server does. It starts a "
    "rebalance if no member is assigned the last partition of a subscribed topic.": [untold_leader],
    "A request that names a group twice gets one answer for it.": [repeated_groups],
    "A classic session can be as short as 1 second. `--group-min-session-timeout-ms 6000` gives Kafka's "
    "limit.": [short_sessions],
    "With `group.protocol=consumer`, a static "
    "member can repeat its join, and need not name its instance when it leaves. A member whose group is gone "
    "gets `UNKNOWN_MEMBER_ID`, so that it joins again. `uniform` can choose other partitions.": [
        repeated_joins,
        unnamed_instances,
        members_without_a_group,
    ],
    "Such a member gets its assignment with each answer, until it has reported it. It keeps a new partition "
    "until then, for at most 30 seconds. Otherwise a busy librdkafka could stall its group, or take a partition "
    "that another member has.": [repeated_assignments],
    "Log dirs, moves, elections and a group's members show no topic that the user may not describe. An ACL's "
    "host must be an address or a range. A malformed ACL or filter fails alone. A replica id changes no "
    "right.": WITH_PERMISSIONS,
    "More errors have a message, and a bad request never gets `UNKNOWN_SERVER_ERROR`.": [
        more_messages,
        named_causes,
    ],
}
RULES = [rule for rules in INTENDED.values() for rule in rules]
