//! Judges the consumer group of `clients::member` by what its members were told: invariants 13 and 14.
//!
//! Invariant: a member owns its partitions until one session after it has *sent* its last accepted request.
//! No coordinator can have heard from it earlier.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use tokio::time::Instant;

use super::{Verdict, violation};
use crate::protocol::wire::Uuid;

/// The id of a topic, and an index.
pub type Place = (Uuid, i32);
pub type Places = BTreeSet<Place>;
pub type SharedOwners = Rc<RefCell<Owners>>;

#[derive(Debug, Default)]
struct Owner {
    places: Places,
    session_end: Option<Instant>,
}

impl Owner {
    fn is_live(&self) -> bool {
        self.session_end.is_some_and(|end| Instant::now() < end)
    }
}

#[derive(Debug, Default)]
pub struct Owners {
    /// The running members, by their names.
    members: BTreeMap<char, Owner>,
    /// Whether a recovery may have made the registry older than what the members know.
    pub is_recovering: bool,
    first_violation: Option<String>,
}

impl Owners {
    pub fn has_members(&self) -> bool {
        !self.members.is_empty()
    }

    /// The member has given up all partitions.
    pub fn release(&mut self, name: char) {
        self.members.insert(name, Owner::default());
    }

    pub fn forget(&mut self, name: char) {
        self.members.remove(&name);
    }

    /// The coordinator has accepted a request, and the member now reads these partitions.
    pub fn confirm(&mut self, name: char, places: &Places, session_end: Instant) {
        let owner = Owner { places: places.clone(), session_end: Some(session_end) };
        if owner.is_live()
            && let Some((place, other)) =
                places.iter().find_map(|it| Some((it, self.other_owner(name, *it)?)))
        {
            self.fail(format!("the members {other} and {name} both own partition {}", place.1));
        }
        self.members.insert(name, owner);
    }

    /// A member other than `name` that owns the partition now.
    pub fn other_owner(&self, name: char, place: Place) -> Option<char> {
        let mut others = self.members.iter().filter(|(other, _)| **other != name);
        others.find(|(_, owner)| owner.is_live() && owner.places.contains(&place)).map(|(other, _)| *other)
    }

    /// `owner` is the result of [`Owners::other_owner`] before the commit.
    pub fn accept_commit(&mut self, name: char, place: Place, owner: Option<char>) {
        if let Some(owner) = owner.filter(|_| self.other_owner(name, place) == owner) {
            self.fail(format!("the member {name} has committed partition {}, which {owner} owns", place.1));
        }
    }

    fn fail(&mut self, why: String) {
        if !self.is_recovering {
            self.first_violation.get_or_insert(why);
        }
    }

    pub fn verdict(&self) -> Verdict {
        self.first_violation.clone().map_or(Ok(()), |why| violation(13, why))
    }

    /// At rest, each of the `places` has one owner, and all members have about as many.
    pub fn judge_rest(&self, places: &Places) -> Verdict {
        let shares = self.members.values().map(|owner| owner.places.intersection(places).count());
        let shares: Vec<usize> = shares.collect();
        let owned: Places = self.members.values().flat_map(|owner| owner.places.clone()).collect();
        let is_whole = owned.is_superset(places) && shares.iter().sum::<usize>() == places.len();
        let is_even = shares.iter().all(|share| share.abs_diff(places.len() / shares.len()) <= 1);
        if is_whole && is_even && self.members.values().all(Owner::is_live) {
            return Ok(());
        }
        violation(
            14,
            format!("the members have {shares:?} of {} partitions: {:?}", places.len(), self.members),
        )
    }
}
