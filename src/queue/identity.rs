//! The identity of a queue: a name that changes when its ids may begin to repeat. All functions are pure.
//!
//! Invariant: it follows from stored values alone, so all processes and all later releases agree on it.

use crate::support::mutant::{self, Mutant};

/// The part of the identity that the queue's log stores.
#[derive(Debug, Clone, Copy)]
pub(super) struct Lineage {
    pub(super) uuid: [u8; 16],
    /// Only a restore begins another, because a queue never truncates its end.
    pub(super) epoch: u64,
}

impl Lineage {
    /// A log's first epoch is the first half of its uuid. So a new queue gets that uuid.
    pub(super) fn identity(self, uncounted_losses: u64) -> String {
        let uuid = u128::from_be_bytes(self.uuid);
        if mutant::on(Mutant::QueueIdentityKept) {
            return format!("{uuid:032x}");
        }
        let epoch = u128::from(self.epoch.swap_bytes());
        let second_half = (uuid & u128::from(u64::MAX)) ^ u128::from(uncounted_losses);
        format!("{:032x}", epoch << 64 | second_half)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Receivers store identities, so this must never change.
    #[test]
    fn the_text_is_fixed() {
        let lineage = Lineage { uuid: *b"0123456789abcdef", epoch: 0x0807_0605_0403_0200 };
        assert_eq!(lineage.identity(0), "00020304050607083839616263646566");
        assert_eq!(lineage.identity(1), "00020304050607083839616263646567");
    }
}
