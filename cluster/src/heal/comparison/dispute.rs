//! Stops a log whose copies differ on all its nodes, and says why.
//!
//! Invariant: a dispute changes no entry, and ends only when one of its two nodes has left the cluster.

use std::collections::BTreeSet;
use std::io;

use futures_util::future::join_all;

use crate::format::messages::comparison::{Comparison, Dispute};
use crate::format::state::CATALOGUE;
use crate::heal::comparison::sending::send;
use crate::net::peers::Peers;

/// The failure of a disputed log has these words.
const DIFFER: &str = "have committed different records";

/// Whether `failure` says that the copies of a log differ. Nodes report a failure only as text.
pub fn is_dispute(failure: &str) -> bool {
    failure.contains(DIFFER)
}

/// Stops a log because another node has found a difference.
pub(crate) async fn stop_disputed(peers: &Peers, log: &str, dispute: Dispute) -> io::Result<()> {
    if peers.ledger.lists(log) && peers.ledger.dispute(log).is_none() && !is_settled(peers, dispute) {
        peers.ledger.begin_dispute(log, dispute);
        peers.identity.save_ledger().await?;
    }
    Ok(())
}

/// Tells `members` to stop the log. The caller repeats this, so errors do not matter.
pub(crate) async fn spread(peers: &Peers, log: &str, dispute: Dispute, members: BTreeSet<u64>) {
    let others = members.into_iter().filter(|raft| *raft != peers.raft() && peers.pulses.is_up(*raft));
    join_all(others.map(|raft| send(peers, raft, log, Comparison::Stop(dispute)))).await;
}

/// Whether the operator has given up one of the two copies, and not this node's own.
pub(crate) fn is_settled(peers: &Peers, dispute: Dispute) -> bool {
    let removed = peers.admission.removed();
    dispute.nodes.iter().any(|raft| removed.contains(raft)) && !removed.contains(&peers.raft())
}

/// The failure of a disputed log.
pub(crate) fn describe(peers: &Peers, log: &str, dispute: Dispute) -> String {
    let [one, other] = dispute.nodes.map(|raft| peers.addresses.name(raft));
    let advice = match log {
        // A replacement is an entry of the catalogue.
        CATALOGUE => "Stop all nodes, and use start-alone on the one whose logs you keep",
        _ => {
            "`stonelog-cluster dump` shows the records of each. Save those that you need. Then replace the \
             node that differs from the majority. To keep its records instead, use start-alone on it"
        }
    };
    format!(
        "{one} and {other} {DIFFER} from offset {} on, because a node has run on an old copy of its disk. \
         {advice}",
        dispute.offset
    )
}
