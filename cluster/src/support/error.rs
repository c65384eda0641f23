//! The errors of a node. Each message says what the caller should do.

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::BoxFuture;

/// The result type of this crate. The default error type is [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The errors of a node.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// It is unknown whether the records were appended. The leader failed during the append, and no
    /// other leader answered in time.
    #[error(
        "it is unknown whether the records were appended. Call retry() on the `Unresolved` value in this error. A retry never \
         appends a record twice"
    )]
    OutcomeUnknown(Unresolved),

    /// No leader answered in time. No record was appended.
    #[error(
        "no leader of log {log} answered within the timeout, and no record was appended. Check that a majority of \
         the nodes is running. Then call again"
    )]
    TimedOut {
        /// The name of the log.
        log: String,
    },

    /// This node did not receive the newest records within the timeout.
    #[error(
        "this node did not receive the newest records of log {log} within the timeout. Check its connection to \
         the other nodes. Then call again"
    )]
    Behind {
        /// The name of the log.
        log: String,
    },

    /// Too many appends are waiting. Nothing was appended.
    #[error("too many appends to log {log} are waiting, so nothing was appended. Try again later")]
    Busy {
        /// The name of the log.
        log: String,
    },

    /// Too few members have space on their disks. Nothing was appended.
    #[error(
        "the disk of a member is full, so nothing was appended to log {log}. Free some space on that disk, or \
         call truncate_front"
    )]
    NoSpace {
        /// The name of the log.
        log: String,
    },

    /// The log's next offset is not the expected offset. Nothing was appended.
    #[error(
        "the next offset is {next}, not {expected}, so nothing was appended. Read the new records, then decide whether to try again"
    )]
    UnexpectedOffset {
        /// The expected offset.
        expected: u64,
        /// The offset that the next record gets.
        next: u64,
    },

    /// This node has no committed record at `offset`.
    #[error("there is no record at offset {offset}: this node has the committed records {first}..{next}")]
    OutOfRange {
        /// The requested offset.
        offset: u64,
        /// The offset of the first record.
        first: u64,
        /// The offset of the next record.
        next: u64,
    },

    /// A repair has given up these records. Their offsets are never used again.
    #[error("a repair has given up the records {offsets:?} of this log. Read on at offset {}", offsets.end)]
    Lost {
        /// The offsets, from the requested one to the end of the gap.
        offsets: Range<u64>,
    },

    /// Compaction has removed these records, because later ones have the same keys.
    #[error("compaction has removed the records {offsets:?} of this log. Read on at offset {}", offsets.end)]
    Compacted {
        /// The offsets, from the requested one to the end of the gap.
        offsets: Range<u64>,
    },

    /// Another worker moved the consumer's position.
    #[error(
        "the consumer is at {}, not at the expected position. Read the position of the consumer again",
        position.map_or("the start of the log".to_string(), |position| format!("offset {position}"))
    )]
    StalePosition {
        /// The current position.
        position: Option<u64>,
    },

    /// A record or a batch is too large for one append.
    #[error("this append has {bytes} bytes, but the limit is {limit} bytes. Split the batch")]
    TooLarge {
        /// The size in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },

    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),

    /// The cluster rejected the request.
    #[error("{0}")]
    Refused(String),

    /// This node does not serve the log at the moment.
    #[error("this node does not serve log {log}: {why}")]
    Unavailable {
        /// The name of the log.
        log: String,
        /// The reason.
        why: String,
    },

    /// The log does not exist, or it was deleted.
    #[error("there is no log {log}, or it was deleted. Node::log creates a log")]
    NoSuchLog {
        /// The name of the log.
        log: String,
    },

    /// This node does not lead the log. Nothing was changed.
    #[error("this node does not lead log {log}, so nothing was changed. Call again on the leader")]
    NotLeader {
        /// The name of the log.
        log: String,
    },

    /// A call that makes one attempt got no answer. It may or may not have taken effect.
    #[error(
        "the leader of log {log} changed or got no answer, so the outcome is unknown. Call again on the leader"
    )]
    Interrupted {
        /// The name of the log.
        log: String,
    },

    /// A numbered batch does not follow the last one of its producer. Nothing was appended.
    #[error(
        "the batch does not follow the last one of its producer in log {log}. Send the earlier ones first"
    )]
    OutOfOrder {
        /// The name of the log.
        log: String,
    },

    /// The log does not know the producer, and the batch is not its first. Nothing was appended.
    #[error("log {log} does not know this producer. Send its first batch, or resume with Messages::resumed")]
    UnknownProducer {
        /// The name of the log.
        log: String,
    },

    /// The producer has appended in a later epoch. Nothing was appended.
    #[error("this producer has appended to log {log} in a later epoch. Stop using the old epoch")]
    OldEpoch {
        /// The name of the log.
        log: String,
    },

    /// The producer is new, and too many others have written in the last hour. Nothing was appended.
    #[error("100,000 producers have written to log {log} in the last hour. Reuse producers, or try later")]
    TooManyProducers {
        /// The name of the log.
        log: String,
    },

    /// The node was shut down.
    #[error("this node was shut down")]
    Closed,

    /// An error of the disk or the network.
    #[error("{action} failed: {source}")]
    Io {
        /// The failed operation.
        action: &'static str,
        /// The error from the operating system.
        source: Arc<io::Error>,
    },
}

impl Error {
    pub(crate) fn io(action: &'static str) -> impl Fn(io::Error) -> Error {
        move |source| Error::Io { action, source: Arc::new(source) }
    }
}

/// An append with an unknown outcome. See [`Error::OutcomeUnknown`].
#[derive(Clone)]
pub struct Unresolved(Arc<dyn Retry>);

/// Retries an append whose outcome is unknown.
pub(crate) trait Retry: fmt::Debug + Send + Sync {
    fn retry(&self) -> BoxFuture<'_, Result<Range<u64>>>;
}

impl Unresolved {
    pub(crate) fn new(append: impl Retry + 'static) -> Unresolved {
        Unresolved(Arc::new(append))
    }

    /// Appends the records, unless an earlier attempt has already appended them. A retry never
    /// appends the records twice.
    ///
    /// # Errors
    /// Returns [`Error::OutcomeUnknown`] if the outcome is still unknown. The cluster remembers the
    /// appends of at most 4,096 log handles, and forgets the least recently used handle first. Once
    /// the cluster has forgotten your handle, every retry returns `OutcomeUnknown`. To learn the
    /// outcome in that case, search the log for your records.
    pub async fn retry(&self) -> Result<Range<u64>> {
        self.0.retry().await
    }
}

impl fmt::Debug for Unresolved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
