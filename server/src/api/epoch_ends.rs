//! Tells consumers where a leader epoch ends.

use super::Caller;
use crate::protocol::messages::*;

// TEMPORARY
pub async fn epoch_ends(_: &Caller<'_>, _: OffsetForLeaderEpochRequest) -> OffsetForLeaderEpochResponse {
    OffsetForLeaderEpochResponse::default()
}
