//! Describes the metrics of a node to the recorder.
//!
//! Invariant: each metric of this crate has a line here.

const GAUGES: &[(&str, &str)] = &[
    ("stonelog_cluster_role", "1 for the role that this node has in the log, otherwise 0."),
    ("stonelog_cluster_health", "1 for the health of this node's copy, otherwise 0."),
    ("stonelog_cluster_leader", "The id of the leader. It is 0 without one."),
    ("stonelog_cluster_term", "The Raft term of the log."),
    ("stonelog_cluster_next_offset", "The offset after the last committed record on this node."),
    ("stonelog_cluster_lag_entries", "On the leader, the entries that a member lacks."),
    ("stonelog_cluster_entries_to_heal", "Entries that this node must still get back."),
    ("stonelog_cluster_spare_voters", "On the leader, how many more voters can fail. Otherwise -1."),
    ("stonelog_cluster_compaction_passes", "Finished passes of compaction."),
    ("stonelog_cluster_compaction_end", "The offset that compaction has reached."),
    ("stonelog_cluster_compaction_kept_bytes", "The size of the records that compaction has kept."),
    ("stonelog_cluster_compaction_percent", "On the leader, the progress of the running pass. Otherwise -1."),
    ("stonelog_cluster_compaction_blocked", "1 while a full disk or damage stops compaction."),
    ("stonelog_cluster_moving", "1 while the log moves to other nodes."),
    ("stonelog_cluster_logs", "Logs on this node."),
    ("stonelog_cluster_moves", "Placed logs of the whole cluster that move."),
    ("stonelog_cluster_logs_lacking_copies", "Placed logs of the whole cluster with too few copies."),
    ("stonelog_cluster_logs_without_leader", "Placed logs of the whole cluster without a leader."),
    ("stonelog_cluster_nodes_down", "Nodes that do not answer this node."),
    ("stonelog_cluster_disk_full", "1 while this node's disk is full."),
];

pub(super) fn describe() {
    metrics::describe_counter!("stonelog_cluster_healed_total", "Repairs of this node's copy.");
    for (name, help) in GAUGES {
        metrics::describe_gauge!(*name, *help);
    }
}
