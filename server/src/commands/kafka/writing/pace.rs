//! Fits the size of a round, and the wait for its answer, to the speed of the link. All is pure.
//!
//! Sockets and proxies take a request long before it arrives. So only its size tells how long its bytes may
//! still move. Invariant: a request that was cut off too early gets more time in its next attempt.

use std::time::Duration;

const SMALLEST_ROUND: usize = 4 << 10;
const LARGEST_ROUND: usize = 8 << 20;
const GROWTH: usize = 4;
/// The time that a round should take. It stays far below the 30 s that a node allows.
const SHORTEST_AIM: Duration = Duration::from_secs(2);
const LONGEST_AIM: Duration = Duration::from_secs(10);
/// It covers the 30 s that a node allows.
const USUAL_TRANSFER: Duration = Duration::from_secs(30);
/// On a link of 8 kbit/s.
const SLOWEST_BYTE: Duration = Duration::from_millis(1);

#[derive(Clone, Copy)]
pub struct Pace {
    pub round_bytes: usize,
    /// The limit for one partition. A single record can exceed it.
    pub batch_bytes: usize,
    largest_batch: usize,
    aim: Duration,
    /// How long the last answer took.
    last_time: Duration,
    /// The longest time that a request gets for its way.
    transfer: Duration,
    /// The same while the link is fast.
    least_transfer: Duration,
}

impl Pace {
    /// Its batches are just below the usual `max.message.bytes`, and it soon leaves a silent node.
    pub fn for_steady_link() -> Pace {
        Pace::new(1_000_000, Duration::ZERO)
    }

    /// It expects that the link turns slow within any request.
    pub fn for_changing_link(batch_bytes: usize) -> Pace {
        Pace::new(batch_bytes, USUAL_TRANSFER)
    }

    fn new(batch_bytes: usize, transfer: Duration) -> Pace {
        Pace {
            round_bytes: SMALLEST_ROUND,
            batch_bytes,
            largest_batch: batch_bytes,
            aim: SHORTEST_AIM,
            last_time: Duration::ZERO,
            transfer,
            least_transfer: transfer,
        }
    }

    /// How much longer than for a small request the answer may take.
    pub fn extra_wait(&self, bytes: usize) -> Duration {
        self.last_time.min(USUAL_TRANSFER) + self.transfer.min(slowest_transfer(bytes))
    }

    pub fn note_answer(&mut self, bytes: usize, time: Duration) {
        self.last_time = time;
        // Somebody may raise the topic's limit again.
        self.batch_bytes = self.largest_batch.min(self.batch_bytes + self.batch_bytes.div_ceil(64));
        if bytes <= SMALLEST_ROUND {
            // This time may all be latency, which smaller rounds would not shorten.
            self.aim = (4 * time).clamp(SHORTEST_AIM, LONGEST_AIM);
        } else if time < SHORTEST_AIM {
            self.transfer = self.least_transfer;
        }
        let fitting = bytes as u128 * self.aim.as_micros() / time.as_micros().max(1);
        let fitting = usize::try_from(fitting).unwrap_or(usize::MAX).min(GROWTH * bytes);
        let next = if time > self.aim { fitting } else { fitting.max(self.round_bytes) };
        self.round_bytes = next.clamp(SMALLEST_ROUND, LARGEST_ROUND);
    }

    pub fn note_too_large(&mut self, batch_bytes: usize) {
        self.batch_bytes = self.batch_bytes.min(batch_bytes / 2);
    }

    pub fn note_no_answer(&mut self, bytes: usize, time: Duration) {
        self.round_bytes = SMALLEST_ROUND;
        if time >= self.transfer {
            self.transfer = (2 * self.transfer).min(slowest_transfer(bytes)).max(USUAL_TRANSFER);
        }
    }
}

fn slowest_transfer(bytes: usize) -> Duration {
    SLOWEST_BYTE * u32::try_from(bytes).unwrap_or(u32::MAX)
}
