//! Lets the news of a commit travel with the next entry, in the logs of Kafka's clients.
//!
//! openraft tells each follower of each commit at once, in a request without entries. For small entries, that
//! doubles the requests. Only the leader answers Kafka's clients, so their followers can wait.
//!
//! Invariant: a request is left out only if a later one follows, which has the same commit or a newer one.

use std::time::Duration;

use futures_util::{Stream, StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout_at};

use crate::format::entry::Entry;
use crate::format::types::Types;

/// A follower hears of a commit at most this much later.
const DELAY: Duration = Duration::from_millis(100);

type Request = AppendEntriesRequest<Types>;

/// The requests to one follower, without those that only tell of a commit shortly before the next entry.
pub(crate) fn merged(requests: impl Stream<Item = Request> + Unpin) -> impl Stream<Item = Request> {
    let merger = Merger { requests: requests.fuse(), may_wait: false };
    stream::unfold(merger, |mut merger| async move {
        let request = merger.next().await?;
        Some((request, merger))
    })
}

struct Merger<S> {
    requests: stream::Fuse<S>,
    /// Whether the last entry that was sent has a batch of a Kafka client.
    may_wait: bool,
}

impl<S: Stream<Item = Request> + Unpin> Merger<S> {
    async fn next(&mut self) -> Option<Request> {
        let mut request = self.requests.next().await?;
        let due = Instant::now() + DELAY;
        while self.may_wait && request.entries.is_empty() {
            let Ok(Some(later)) = timeout_at(due, self.requests.next()).await else { break };
            request = later;
        }
        self.may_wait = request.entries.last().map_or(self.may_wait, Entry::has_kafka_batch);
        Some(request)
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;

    use super::*;
    use crate::format::entry::Batch;
    use crate::format::ids::{LeaderId, LogId, Vote};
    use crate::format::kafka::check::{Rules, check};
    use crate::format::kafka::codecs::Codec;

    /// `K` is a request with a Kafka batch, `E` one with another entry, and `c` one with only a commit.
    fn request(kind: char, number: u64) -> Request {
        let log_id = LogId::new(LeaderId { term: 1, node_id: 1 }, number);
        let mut batch = Batch::default();
        if kind == 'K' {
            let bytes = crate::format::kafka::tests::batch(Codec::Zstd, None, &[(0, [0; 9])]);
            let proposed = check(&bytes, &Rules::default()).unwrap().propose();
            batch.push(&proposed.operation, proposed.records);
        }
        let entry = Entry { log_id, first_offset: 0, payload: EntryPayload::Normal(batch.finish()) };
        let entries = if kind == 'c' { vec![] } else { vec![entry] };
        Request { vote: Vote::new_committed(1, 1), prev_log_id: None, entries, leader_commit: Some(log_id) }
    }

    /// One character stands for 30 ms. Returns the place of each request that is sent, with its time.
    async fn sent(script: &str) -> Vec<(u64, u128)> {
        let begun = Instant::now();
        let timed = stream::iter(script.chars().zip(0..)).filter_map(|(kind, place)| async move {
            tokio::time::sleep_until(begun + Duration::from_millis(30 * place)).await;
            (kind != '.').then(|| request(kind, place))
        });
        let noted = |request: Request| (request.leader_commit.unwrap().index(), begun.elapsed().as_millis());
        merged(Box::pin(timed)).map(noted).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_commit_of_a_kafka_batch_waits_and_none_is_lost() {
        assert_eq!(sent("KcKc.....").await, [(0, 0), (2, 60), (3, 190)]);
        assert_eq!(sent("Kcc......").await, [(0, 0), (2, 130)]);
        assert_eq!(sent("Kc").await, [(0, 0), (1, 30)]);
        assert_eq!(sent("cEcKEc...").await, [(0, 0), (1, 30), (2, 60), (3, 90), (4, 120), (5, 150)]);
    }
}
