//! The configs that clients set for one consumer group: its session and its interval of heartbeats. All is pure.
//!
//! Invariant: the interval is shorter than the session, also if a flag has changed since they were set.

use std::time::Duration;

use crate::protocol::codec::{Decoded, Writer, versioned};
use crate::protocol::codes::{Answer, INVALID_CONFIG, Refusal};
use crate::support::timeouts::{GroupTimeouts, LONGEST_SESSION, SHORTEST_INTERVAL, SHORTEST_SESSION};
use crate::topics::configs::Edit;

/// The name of the group follows this, in the name of the registry's value.
pub const CONFIGS: &str = "group-configs/";
pub const INTERVAL: &str = "consumer.heartbeat.interval.ms";
pub const SESSION: &str = "consumer.session.timeout.ms";

pub fn configs_key(group: &str) -> String {
    format!("{CONFIGS}{group}")
}

/// `None` leaves a time to the node's flags.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct GroupConfigs {
    pub interval: Option<Duration>,
    pub session: Option<Duration>,
}

impl GroupConfigs {
    /// The times that hold for the group.
    pub fn applied_to(self, flags: GroupTimeouts) -> GroupTimeouts {
        let session = self.session.unwrap_or(flags.session);
        let interval = self.interval.unwrap_or(flags.heartbeat_interval);
        let heartbeat_interval = if interval < session { interval } else { session / 2 };
        GroupTimeouts { session, heartbeat_interval, ..flags }
    }

    pub fn edited(mut self, edits: &[(String, Edit)], flags: GroupTimeouts) -> Answer<GroupConfigs> {
        for (name, edit) in edits {
            match (name.as_str(), edit) {
                (INTERVAL, _) => self.interval = time(name, edit, SHORTEST_INTERVAL)?,
                (SESSION, _) => self.session = time(name, edit, SHORTEST_SESSION)?,
                (_, Edit::Delete) => {}
                _ => return Err(invalid(format!("a group has {SESSION} and {INTERVAL}, but no {name:?}"))),
            }
        }
        let session = self.session.unwrap_or(flags.session).as_millis();
        let interval = self.interval.unwrap_or(flags.heartbeat_interval).as_millis();
        if session <= interval {
            return Err(invalid(format!("{SESSION} ({session}) must be above {INTERVAL} ({interval})")));
        }
        Ok(self)
    }

    /// A group without configs has no value.
    pub fn encode(self) -> Option<Vec<u8>> {
        if self == GroupConfigs::default() {
            return None;
        }
        let millis =
            |time: Option<Duration>| time.and_then(|it| it.as_millis().try_into().ok()).unwrap_or(-1);
        let mut out = Writer::default();
        out.i8(1).i32(millis(self.session)).i32(millis(self.interval));
        Some(out.0)
    }

    pub fn decode(value: Option<&[u8]>) -> Decoded<GroupConfigs> {
        let Some(bytes) = value else { return Ok(GroupConfigs::default()) };
        let mut input = versioned(bytes)?;
        let time = |millis: i32| u64::try_from(millis).ok().map(Duration::from_millis);
        Ok(GroupConfigs { session: time(input.i32()?), interval: time(input.i32()?) })
    }
}

fn invalid(why: String) -> Refusal {
    Refusal::new(INVALID_CONFIG, why)
}

fn time(name: &str, edit: &Edit, least: Duration) -> Answer<Option<Duration>> {
    let text = match edit {
        Edit::Delete => return Ok(None),
        Edit::Set(text) => text,
        _ => return Err(invalid(format!("{name} is no list, so it can only be set or deleted"))),
    };
    match text.trim().parse().map(Duration::from_millis) {
        Ok(time) if (least..=LONGEST_SESSION).contains(&time) => Ok(Some(time)),
        _ => {
            let [least, most] = [least, LONGEST_SESSION].map(|time| time.as_millis());
            Err(invalid(format!("{name} must be a number from {least} to {most}, not {text:?}")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_later_flag_cannot_make_the_session_too_short_for_a_heartbeat() {
        let seconds = Duration::from_secs;
        let flags = GroupTimeouts {
            initial_delay: seconds(3),
            shortest_classic_session: seconds(1),
            session: seconds(45),
            heartbeat_interval: seconds(5),
        };
        let edits = [(INTERVAL.to_string(), Edit::Set("15000".to_string()))];
        let stored = GroupConfigs::default().edited(&edits, flags).unwrap().encode();
        assert_eq!(stored.as_deref(), Some(&[1, 255, 255, 255, 255, 0, 0, 0x3a, 0x98][..]));
        let configs = GroupConfigs::decode(stored.as_deref()).unwrap();
        assert_eq!(configs.applied_to(flags).heartbeat_interval, seconds(15));
        let shorter = GroupTimeouts { session: seconds(12), ..flags };
        assert_eq!(configs.applied_to(shorter).heartbeat_interval, seconds(6));
    }
}
