//! Commits for several logs with one sync of their journal.
//!
//! Invariants: this thread never waits for the lead of one log while it has that of another. It wakes
//! nobody before it has given up all leads.

use std::sync::Arc;

use crate::engine::write::Writer;
use crate::engine::write::commit::Written;

/// The logs must have the same journal.
pub(crate) fn commit_together(writers: &[Arc<Writer>]) {
    let mut wakes: Vec<_> = writers.iter().map(|writer| writer.shared.wakes()).collect();
    let mut leads = Vec::with_capacity(writers.len());
    for (writer, wakes) in writers.iter().zip(&mut wakes) {
        if !writer.has_uncommitted() {
            continue;
        }
        // A large commit would keep the other logs waiting.
        let leader = if writer.has_small_commit() { writer.try_become_leader() } else { None };
        let Some(leader) = leader else {
            writer.shared.tasks.commit.demand();
            continue;
        };
        let written = writer.write_for_commit(&leader, wakes);
        leads.push((writer, leader, written, wakes));
    }

    let written = leads.iter().filter_map(|(_, _, written, _)| written.as_ref().ok());
    let records: Vec<&[u8]> = written.flat_map(Written::records).collect();
    let member = writers.first().and_then(|writer| writer.member());
    let is_in_journal = !records.is_empty() && member.is_some_and(|member| member.journal().append(&records));

    for (writer, leader, written, wakes) in leads {
        // Each waiting caller reads the result from its `Group`.
        let _ = written.and_then(|written| writer.finish_commit(&leader, &written, is_in_journal, wakes));
        leader.done();
        writer.hand_over();
    }
}
