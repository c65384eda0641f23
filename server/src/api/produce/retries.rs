//! Follows the sequence numbers of idempotent producers on one connection.
//!
//! A log forgets producers, and a topic can be created again. Then a producer must be able to go on
//! with any number. But an earlier batch may also have failed just now, here or on another node.
//! Clients repeat their oldest open batch first. So only a batch with which its producer *goes back*
//! may be the first that a log takes. Invariant: no batch resumes ahead of one that is still open.

use std::collections::HashMap;
use std::hash::BuildHasher;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::protocol::codes::{self, Answer, Refusal};

/// Forgetting a stream costs its producer one more attempt.
const MOST_STREAMS: usize = 8192;

/// The batches of one producer, in one epoch, for one partition.
#[derive(Debug, Clone, Copy)]
struct Stream {
    /// The sequence number of the last batch that has come.
    arrived: u32,
    /// That of the last batch that was answered, if the client will repeat it.
    failed: Option<u32>,
    /// That of the last batch that left a gap, and that the client was told to repeat.
    doubted: Option<u32>,
}

/// The streams with an open batch, by a keyed hash. So a long name of a topic takes no memory.
#[derive(Debug, Clone, Default)]
pub struct Retries(Arc<Mutex<HashMap<u64, Stream>>>);

/// A batch that has come, and has no answer yet.
pub struct Arrival {
    retries: Retries,
    stream: u64,
    sequence: u32,
    /// Whether the batch may be the first of its producer in the log, whatever its number.
    pub resumes: bool,
}

/// The numbers begin again at 0 after `i32::MAX`.
fn is_after(one: u32, other: u32) -> bool {
    (one.wrapping_sub(other) << 1).cast_signed() > 0
}

impl Retries {
    fn all(&self) -> MutexGuard<'_, HashMap<u64, Stream>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes a batch, whatever becomes of it.
    pub fn arrive(
        &self,
        topic: &str,
        partition: i32,
        (producer, epoch, sequence): (u64, u32, u32),
    ) -> Arrival {
        let mut all = self.all();
        let stream = all.hasher().hash_one((topic, partition, producer, epoch));
        let before = all.get(&stream).copied();
        if before.is_none() && all.len() >= MOST_STREAMS {
            all.clear();
        }
        let (failed, doubted) = before.map_or((None, None), |before| (before.failed, before.doubted));
        all.insert(stream, Stream { arrived: sequence, failed, doubted });
        let resumes = before.is_some_and(|before| !is_after(sequence, before.arrived));
        Arrival { retries: self.clone(), stream, sequence, resumes }
    }
}

impl Arrival {
    /// Notes the outcome, and returns what to tell the client. Call this in the order of arrival.
    /// With `has_moved`, the partition has had another leader.
    pub fn settle<T>(self, mut outcome: Answer<T>, has_moved: impl FnOnce() -> bool) -> Answer<T> {
        let mut all = self.retries.all();
        let Some(stream) = all.get_mut(&self.stream) else { return outcome };
        // The gap closes when the client repeats the earlier batch. Some clients take
        // OUT_OF_ORDER_SEQUENCE_NUMBER for final.
        if codes::code_of(&outcome) == codes::OUT_OF_ORDER_SEQUENCE_NUMBER
            && stream.failed.is_some_and(|failed| is_after(self.sequence, failed))
        {
            let why = "an earlier batch has failed. Send both again";
            outcome = Err(Refusal::new(codes::NOT_ENOUGH_REPLICAS, why));
        }
        // The earlier batch may be on its way to the old leader. After OUT_OF_ORDER_SEQUENCE_NUMBER,
        // librdkafka begins a new epoch, and so doubles the open batches of all its partitions.
        if codes::code_of(&outcome) == codes::OUT_OF_ORDER_SEQUENCE_NUMBER
            && has_moved()
            && stream.doubted.replace(self.sequence) != Some(self.sequence)
        {
            let why = "an earlier batch may have gone to another leader. Send it again, and then this one";
            outcome = Err(Refusal::new(codes::NOT_ENOUGH_REPLICAS, why));
        }
        stream.failed = outcome.as_ref().is_err_and(is_retriable).then_some(self.sequence);
        if outcome.is_ok() && stream.arrived == self.sequence {
            all.remove(&self.stream);
        }
        outcome
    }
}

fn is_retriable(refusal: &Refusal) -> bool {
    matches!(
        refusal.code,
        codes::CORRUPT_MESSAGE
            | codes::UNKNOWN_TOPIC_OR_PARTITION
            | codes::NOT_LEADER_OR_FOLLOWER
            | codes::REQUEST_TIMED_OUT
            | codes::NOT_ENOUGH_REPLICAS
            | codes::STORAGE_ERROR
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_batch_with_which_a_producer_goes_back_resumes() {
        let resumed = |sequences: &[u32]| {
            let retries = Retries::default();
            let resumes = |sequence: &u32| retries.arrive("a", 0, (1, 0, *sequence)).resumes;
            sequences.iter().copied().filter(resumes).collect::<Vec<_>>()
        };
        assert_eq!(resumed(&[3, 5, 9, 3, 5, 9, 3, 5]), [3, 3]);
        // The batch 3 was written by another node, long ago.
        assert_eq!(resumed(&[3, 100, 109, 100, 109]), [100]);
        // The batch 3 had gone to another node, and has failed there.
        assert_eq!(resumed(&[5, 3, 5]), [3]);
        let last = i32::MAX.cast_unsigned();
        assert_eq!(resumed(&[last, 4, last, 4]), [last]);

        let retries = Retries::default();
        let others = [("a", 0, 1, 0), ("b", 0, 1, 0), ("a", 1, 1, 0), ("a", 0, 2, 0), ("a", 0, 1, 1)];
        assert_eq!(others.map(|it| retries.arrive(it.0, it.1, (it.2, it.3, 5)).resumes), [false; 5]);
    }

    #[test]
    fn a_gap_is_final_only_if_no_earlier_batch_will_be_repeated() {
        let retries = Retries::default();
        let told = |(sequence, code)| {
            let outcome = if code == 0 { Ok(()) } else { Err(Refusal::new(code, "")) };
            codes::code_of(&retries.arrive("a", 0, (1, 0, sequence)).settle(outcome, || false))
        };
        assert_eq!([(3, 56), (5, 45), (9, 45), (5, 45), (9, 45)].map(told), [56, 19, 19, 45, 45]);
        assert_eq!([(3, 10), (5, 45), (3, 0)].map(told), [10, 45, 0]);
        assert!(retries.all().is_empty());
    }

    #[test]
    fn at_a_new_leader_a_gap_is_final_only_when_the_batch_comes_again() {
        let retries = Retries::default();
        let told = |(sequence, code)| {
            let outcome = if code == 0 { Ok(()) } else { Err(Refusal::new(code, "")) };
            codes::code_of(&retries.arrive("a", 0, (1, 0, sequence)).settle(outcome, || true))
        };
        assert_eq!([(5, 45), (9, 45), (3, 0), (5, 0), (9, 0)].map(told), [19, 19, 0, 0, 0]);
        assert_eq!([(20, 45), (22, 45), (20, 45)].map(told), [19, 19, 45]);
    }
}
