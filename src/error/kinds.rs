//! The types that tell the cases of one [`Error`](super::Error) apart.
//!
//! Invariant: code branches on these types, never on a message, so any message can be reworded.

/// What has failed in an [`Error::Io`](super::Error::Io).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum IoFailure {
    /// The bytes of a file could not be read.
    Read,
    /// A sync has failed, so the content of the disk is unknown.
    Sync,
    /// The system has refused to start a thread.
    Thread,
    /// A queue with an interval may have lost the calls since its last sync. See
    /// [`Error::may_have_lost_calls`](super::Error::may_have_lost_calls).
    LostCalls,
    /// The process that serves a shared queue or log has reported an error. The source has its message.
    Owner,
    /// Any other call has failed.
    Other,
}

/// What has exceeded its limit in an [`Error::TooLarge`](super::Error::TooLarge).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Oversized {
    /// One record.
    Record,
    /// The records of one batch together.
    Batch,
    /// One job.
    Job,
    /// The jobs of one batch together.
    BatchOfJobs,
    /// The key of a named value.
    Key,
    /// One named value.
    Value,
    /// All named values and consumers of a log together.
    AllValues,
    /// The name of a consumer.
    ConsumerName,
    /// The list of a log's files.
    Manifest,
    /// The list of a backup's files.
    Catalog,
    /// The list of the files that a repair moves.
    RepairJournal,
    /// The name of a stream.
    StreamName,
    /// One event.
    Event,
    /// The events of one append together.
    Append,
}

/// The limit that a queue has reached in an [`Error::QueueFull`](super::Error::QueueFull).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum QueueLimit {
    /// The jobs fill `max_bytes`.
    Bytes,
    /// `max_tracked_jobs` leaves no room for a job with a priority or a key.
    TrackedJobs,
    /// `max_tracked_jobs` leaves no room for a delayed job.
    DelayedJobs,
    /// Failed jobs alone fill `max_tracked_jobs`, so no job can be taken.
    FailedJobs,
}
