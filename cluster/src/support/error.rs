//! The errors of a node. Each message says what the caller should do.

use std::fmt;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::BoxFuture;

/// The result type of this crate. The default error type is [`Error`].
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The errors of a node.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum Error {
    /// It is unknown whether the records were appended. The leader failed during the append, and no
    /// other leader answered in time.
    OutcomeUnknown(Unresolved),

    /// No leader answered in time. No record was appended.
    TimedOut {
        /// The name of the log.
        log: String,
    },

    /// This node did not receive the newest records within the timeout.
    Behind {
        /// The name of the log.
        log: String,
    },

    /// Too many appends are waiting. Nothing was appended.
    Busy {
        /// The name of the log.
        log: String,
    },

    /// Too few members have space on their disks. Nothing was appended.
    NoSpace {
        /// The name of the log.
        log: String,
    },

    /// The log's next offset is not the expected offset. Nothing was appended.
    UnexpectedOffset {
        /// The expected offset.
        expected: u64,
        /// The offset that the next record gets.
        next: u64,
    },

    /// This node has no committed record at `offset`.
    OutOfRange {
        /// The requested offset.
        offset: u64,
        /// The offset of the first record.
        first: u64,
        /// The offset of the next record.
        next: u64,
    },

    /// A repair has given up these records. Their offsets are never used again.
    Lost {
        /// The offsets, from the requested one to the end of the gap.
        offsets: Range<u64>,
    },

    /// Compaction has removed these records, because later ones have the same keys.
    Compacted {
        /// The offsets, from the requested one to the end of the gap.
        offsets: Range<u64>,
    },

    /// This record belongs to an aborted Kafka transaction, or is the marker that ends a transaction.
    Hidden {
        /// The requested offset.
        offset: u64,
    },

    /// Another worker moved the consumer's position.
    StalePosition {
        /// The current position.
        position: Option<u64>,
    },

    /// A record or a batch is too large for one append.
    TooLarge {
        /// The size in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },

    /// The configuration is invalid.
    Config(String),

    /// The cluster rejected the request.
    Refused(String),

    /// This node does not serve the log at the moment.
    Unavailable {
        /// The name of the log.
        log: String,
        /// The reason.
        why: String,
    },

    /// The log does not exist, or it was deleted.
    NoSuchLog {
        /// The name of the log.
        log: String,
    },

    /// This node does not lead the log. Nothing was changed.
    NotLeader {
        /// The name of the log.
        log: String,
    },

    /// A call that makes one attempt got no answer. It may or may not have taken effect.
    Interrupted {
        /// The name of the log.
        log: String,
    },

    /// A numbered batch does not follow the last one of its producer. Nothing was appended.
    OutOfOrder {
        /// The name of the log.
        log: String,
    },

    /// The log does not know the producer, and the batch is not its first. Nothing was appended.
    UnknownProducer {
        /// The name of the log.
        log: String,
    },

    /// The producer has appended in a later epoch. Nothing was appended.
    OldEpoch {
        /// The name of the log.
        log: String,
    },

    /// The producer is new, and too many others have written in the last hour. Nothing was appended.
    TooManyProducers {
        /// The name of the log.
        log: String,
    },

    /// The node was shut down.
    Closed,

    /// An error of the disk or the network.
    Io {
        /// The failed operation.
        action: &'static str,
        /// The error from the operating system.
        source: Arc<io::Error>,
    },
}

impl fmt::Display for Error {
    #[allow(clippy::too_many_lines, reason = "one arm for each error")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Error::OutcomeUnknown(_) => write!(
                f,
                "it is unknown whether the records were appended. Call retry() on the `Unresolved` value in this error. A retry never \
                 appends a record twice"
            ),
            Error::TimedOut { log } => write!(
                f,
                "no leader of log {log} answered within the timeout, and no record was appended. Check that a majority of \
                 the nodes is running. Then call again"
            ),
            Error::Behind { log } => write!(
                f,
                "this node did not receive the newest records of log {log} within the timeout. Check its connection to \
                 the other nodes. Then call again"
            ),
            Error::Busy { log } => write!(
                f,
                "too many appends to log {log} are waiting, so nothing was appended. Try again later"
            ),
            Error::NoSpace { log } => write!(
                f,
                "the disk of a member is full, so nothing was appended to log {log}. Free some space on that disk, or \
                 call truncate_front"
            ),
            Error::UnexpectedOffset { expected, next } => write!(
                f,
                "the next offset is {next}, not {expected}, so nothing was appended. Read the new records, then decide whether to try again"
            ),
            Error::OutOfRange { offset, first, next } => write!(
                f,
                "there is no record at offset {offset}: this node has the committed records {first}..{next}"
            ),
            Error::Hidden { offset } => write!(
                f,
                "the record at offset {offset} belongs to an aborted transaction, or marks the end of a transaction. Go on \
                 with the next offset. To see such records, use Follower::read_uncommitted"
            ),
            Error::Lost { offsets } => write!(
                f,
                "a repair has given up the records {offsets:?} of this log. Read on at offset {}",
                offsets.end
            ),
            Error::Compacted { offsets } => write!(
                f,
                "compaction has removed the records {offsets:?} of this log. Read on at offset {}",
                offsets.end
            ),
            Error::StalePosition { position } => write!(
                f,
                "the consumer is at {}, not at the expected position. Read the position of the consumer again",
                position.map_or("the start of the log".to_string(), |position| format!("offset {position}"))
            ),
            Error::TooLarge { bytes, limit } => {
                write!(f, "this append has {bytes} bytes, but the limit is {limit} bytes. Split the batch")
            }
            Error::Config(why) => write!(f, "{why}"),
            Error::Refused(why) => write!(f, "{why}"),
            Error::Unavailable { log, why } => write!(f, "this node does not serve log {log}: {why}"),
            Error::NoSuchLog { log } => {
                write!(f, "there is no log {log}, or it was deleted. Node::log creates a log")
            }
            Error::NotLeader { log } => write!(
                f,
                "this node does not lead log {log}, so nothing was changed. Call again on the leader"
            ),
            Error::Interrupted { log } => write!(
                f,
                "the leader of log {log} changed or got no answer, so the outcome is unknown. Call again on the leader"
            ),
            Error::OutOfOrder { log } => write!(
                f,
                "the batch does not follow the last one of its producer in log {log}. Send the earlier ones first"
            ),
            Error::UnknownProducer { log } => write!(
                f,
                "log {log} does not know this producer. Send its first batch, or resume with Messages::resumed"
            ),
            Error::OldEpoch { log } => write!(
                f,
                "this producer has appended to log {log} in a later epoch. Stop using the old epoch"
            ),
            Error::TooManyProducers { log } => write!(
                f,
                "100,000 producers have written to log {log} in the last hour. Reuse producers, or try later"
            ),
            Error::Closed => write!(f, "this node was shut down"),
            Error::Io { action, source } => write!(f, "{action} failed: {source}"),
        }
    }
}

/// A derived `source` would be the `Arc`, which does not downcast to `io::Error`.
impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Error::Io { source, .. } => Some(&**source),
            _ => None,
        }
    }
}

impl Error {
    /// The `action` of an [`Error::Io`] if a node cannot listen at its address.
    pub const LISTENING: &'static str = "listening";
    /// The `action` of an [`Error::Io`] if a node cannot use its directory.
    pub const OPENING_DIRECTORY: &'static str = "opening the data directory";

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_is_the_error_of_the_system() {
        let error = Error::io("reading")(io::ErrorKind::NotFound.into());
        let source = std::error::Error::source(&error).and_then(|source| source.downcast_ref());
        assert_eq!(source.map(io::Error::kind), Some(io::ErrorKind::NotFound));
    }
}
