//! Type configurations other than the default, and types that change between two openings.

use std::fmt;
use std::io::ErrorKind;

use openraft::entry::RaftEntry;
use openraft::storage::{RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use openraft::type_config::alias::{EntryOf, LogIdOf};
use openraft::vote::leader_id_std::{CommittedLeaderId, LeaderId};
use openraft::{EmptyNode, EntryPayload, LogId, Membership};
use serde::{Deserialize, Serialize};
use stonelog::disk::sim::SimDisk;
use stonelog_openraft::LogStore;

use crate::support::*;

macro_rules! display_as_debug {
    ($($name:ty),*) => {$(
        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(self, f)
            }
        }
    )*};
}
display_as_debug!(LaterPut, OtherPut, Stamped);

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct LaterPut {
    #[serde(default)]
    expires: Option<u64>,
    value: String,
    key: String,
}
openraft::declare_raft_types!(Later: D = LaterPut);

#[derive(Debug, Serialize, Deserialize)]
struct OtherPut {
    owner: u64,
}
openraft::declare_raft_types!(Other: D = OtherPut);

#[test]
fn a_type_can_gain_a_field_and_lose_it_again() {
    let disk = SimDisk::new(1);
    append(&mut open(&disk).unwrap(), vec![entry(1, 0, 1)]).unwrap();

    let later = |key: &str, expires| LaterPut { expires, value: "v".into(), key: key.into() };
    let mut store = LogStore::<Later>::open_with(DIRECTORY, options(&disk)).unwrap();
    let read = wait(store.try_get_log_entries(..)).unwrap();
    assert_eq!(read[0].payload, EntryPayload::Normal(later("1/0", None)));
    wait(store.blocking_append([EntryOf::<Later>::new_normal(id(1, 1), later("1/1", Some(60)))])).unwrap();
    drop(store);

    assert_eq!(Contents::of(&mut open(&disk).unwrap()).unwrap().entries, [entry(1, 0, 1), entry(1, 1, 1)]);
}

#[test]
fn a_type_that_cannot_read_an_entry_gets_an_error_that_names_it() {
    let disk = SimDisk::new(1);
    append(&mut open(&disk).unwrap(), entries(1, 4..6)).unwrap();
    let mut store = LogStore::<Other>::open_with(DIRECTORY, options(&disk)).unwrap();
    let error = wait(store.get_log_state()).unwrap_err();
    assert_says(&error, ErrorKind::InvalidData, &[DIRECTORY, "entry 5", "`owner`", "serde(default)"]);
}

/// An entry of the program's own, which is not even `Clone`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Stamped {
    id: LogId<CommittedLeaderId<u32>>,
    stamp: u128,
    payload: EntryPayload<String, Membership<String, EmptyNode>>,
}

impl RaftEntry for Stamped {
    type CommittedLeaderId = CommittedLeaderId<u32>;
    type Payload = EntryPayload<String, Membership<String, EmptyNode>>;

    fn new(id: LogIdOf<Own>, payload: Self::Payload) -> Stamped {
        Stamped { id, stamp: u128::MAX, payload }
    }

    fn log_id_parts(&self) -> (&CommittedLeaderId<u32>, u64) {
        (&self.id.leader_id, self.id.index)
    }

    fn get_membership(&self) -> Option<Membership<String, EmptyNode>> {
        openraft::entry::RaftPayload::get_membership(&self.payload)
    }
}

openraft::declare_raft_types!(
    Own: NodeId = String, Node = EmptyNode, Term = u32, LeaderId = LeaderId<u32, String>, Entry = Stamped
);

#[test]
fn entries_ids_and_terms_can_have_types_of_the_program() {
    let id = |index| LogId::new(CommittedLeaderId::new(3), index);
    let members = || Membership::from(std::collections::BTreeSet::from(["ada".to_string()]));
    let written =
        || [Stamped::new_normal(id(1), "paid 42".into()), Stamped::new_membership(id(2), members())];
    let vote = openraft::Vote::new_committed(3, "ada".to_string());
    let disk = SimDisk::new(1);
    let mut store = LogStore::<Own>::open_with(DIRECTORY, options(&disk)).unwrap();
    wait(store.save_vote(&vote)).unwrap();
    wait(store.purge(id(0))).unwrap();
    wait(store.blocking_append(written())).unwrap();
    drop(store);

    let mut store = LogStore::<Own>::open_with(DIRECTORY, options(&disk)).unwrap();
    assert_eq!(wait(store.read_vote()).unwrap(), Some(vote));
    assert_eq!(wait(store.get_log_state()).unwrap().last_purged_log_id, Some(id(0)));
    assert_eq!(wait(store.try_get_log_entries(..)).unwrap(), written());
}
