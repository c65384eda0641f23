//! Shares the connections of a node among the addresses of its clients.
//!
//! Below the limit, an address may have any number, because many honest clients can be behind one. Above it, a
//! connection is *spare*: it may speak HTTP, but a Kafka client needs the place of another one.
//!
//! Invariant: at most `most` connections have a place, and at most `SPARE_CONNECTIONS` are spare.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::Instant;

use super::refusals::Refusals;
use super::{Claimant, Limit, Portion};
use crate::security::log_limit::LogLimit;
use crate::support::limits::SPARE_CONNECTIONS;
use crate::support::system::{Rule, broken};

/// Each Kafka client speaks at once. So a connection that has sent nothing for this long is none.
pub const SILENCE: Duration = Duration::from_secs(2);
/// A client hardly notices the end of a connection that it has not used for this long.
const IDLENESS: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Connection {
    address: IpAddr,
    opened: Instant,
    /// The start of its last request.
    heard: Mutex<Option<Instant>>,
    evicted: Notify,
}

impl Connection {
    fn heard(&self) -> MutexGuard<'_, Option<Instant>> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// By their numbers, which rise.
type List = BTreeMap<u64, Arc<Connection>>;

#[derive(Debug, Default)]
struct Table {
    placed: List,
    spare: List,
    last_number: u64,
}

/// The address with the most connections, and their number.
fn fullest(list: &List) -> Option<(IpAddr, usize)> {
    let mut counts = BTreeMap::<IpAddr, usize>::new();
    for connection in list.values() {
        *counts.entry(connection.address).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count)
}

/// The connection that gives its place to one from `newcomer`, if any.
fn choose_victim(placed: &List, newcomer: IpAddr, now: Instant) -> Option<u64> {
    let is_silent = |it: &Connection| it.heard().is_none() && now - it.opened >= SILENCE;
    if let Some((number, _)) = placed.iter().find(|(_, connection)| is_silent(connection)) {
        return Some(*number);
    }
    let (address, count) = fullest(placed)?;
    let own = placed.iter().filter(|(_, connection)| connection.address == address);
    let (used, number) = own.map(|(number, it)| (it.heard().unwrap_or(it.opened), *number)).min()?;
    // After the exchange, the address still has at least half. So two addresses never take turns.
    let is_greedy = address != newcomer && 2 * (count - 1) >= placed.len();
    (is_greedy || now - used >= IDLENESS).then_some(number)
}

pub struct Connections {
    most: usize,
    table: Mutex<Table>,
    pub refusals: Arc<Refusals>,
    log_limit: LogLimit,
}

impl Connections {
    pub fn new(most: usize, refusals: Arc<Refusals>) -> Arc<Connections> {
        Arc::new(Connections { most, table: Mutex::default(), refusals, log_limit: LogLimit::default() })
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn most(&self) -> usize {
        self.most
    }

    /// Without the spare ones.
    pub fn count(&self) -> usize {
        self.table().placed.len()
    }

    pub fn largest(&self) -> Option<Portion> {
        fullest(&self.table().placed).map(|(address, amount)| Portion { name: address.to_string(), amount })
    }

    /// Never refuses. If it did, silent connections could keep a probe out.
    pub fn open(self: &Arc<Self>, address: IpAddr) -> Ticket {
        let connection = Arc::new(Connection {
            address: address.to_canonical(),
            opened: Instant::now(),
            heard: Mutex::default(),
            evicted: Notify::new(),
        });
        let mut table = self.table();
        table.last_number += 1;
        let number = table.last_number;
        if table.placed.len() < self.most {
            table.placed.insert(number, connection.clone());
        } else {
            table.make_spare_room();
            table.spare.insert(number, connection.clone());
        }
        Ticket { all: self.clone(), number, connection }
    }

    fn warn_of_limit(&self, largest: Option<(IpAddr, usize)>) {
        let Some((address, count)) = largest else { return };
        if self.log_limit.admit(address.to_string()).is_some() {
            let most = self.most;
            tracing::warn!(%address, count, most, "all connections are taken, and this address has the most");
        }
    }
}

impl Table {
    /// The oldest silent connection goes first.
    fn make_spare_room(&mut self) {
        if self.spare.len() < SPARE_CONNECTIONS {
            return;
        }
        let victim = self.spare.iter().min_by_key(|(number, it)| (it.heard().is_some(), **number));
        let number = victim.map(|(number, _)| *number);
        if let Some(victim) = number.and_then(|number| self.spare.remove(&number)) {
            victim.evicted.notify_one();
        }
    }

    /// Returns whether a place is free afterwards.
    fn make_room(&mut self, newcomer: IpAddr) -> bool {
        if broken(Rule::AddressesShareConnections) {
            return false;
        }
        let number = choose_victim(&self.placed, newcomer, Instant::now());
        let Some(victim) = number.and_then(|number| self.placed.remove(&number)) else { return false };
        victim.evicted.notify_one();
        true
    }
}

/// One connection. Dropping it frees its place.
pub struct Ticket {
    all: Arc<Connections>,
    number: u64,
    connection: Arc<Connection>,
}

impl Ticket {
    pub fn is_spare(&self) -> bool {
        !self.all.table().placed.contains_key(&self.number)
    }

    /// Call this at the start of each request.
    pub fn touch(&self) {
        *self.connection.heard() = Some(Instant::now());
    }

    /// Completes when another connection has got its place.
    pub async fn evicted(&self) {
        self.connection.evicted.notified().await;
    }

    /// Returns whether the connection has a place now.
    pub fn claim_place(&self) -> bool {
        let address = self.connection.address;
        let mut table = self.all.table();
        if table.spare.remove(&self.number).is_none() {
            return table.placed.contains_key(&self.number);
        }
        let is_full = table.placed.len() >= self.all.most;
        let largest = fullest(&table.placed).filter(|_| is_full);
        let has_place = !is_full || table.make_room(address);
        if has_place {
            table.placed.insert(self.number, self.connection.clone());
        }
        debug_assert!(table.placed.len() <= self.all.most);
        drop(table);
        self.all.warn_of_limit(largest);
        if !has_place {
            self.all.refusals.note(Limit::Connections, Claimant::Newcomer, &address.to_string());
        }
        has_place
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut table = self.all.table();
        table.placed.remove(&self.number);
        table.spare.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::time::sleep;

    use super::*;

    /// Returns `None` if a Kafka client from this host is refused.
    fn connect(all: &Arc<Connections>, host: u8) -> Option<Ticket> {
        let ticket = all.open([10, 0, 0, host].into());
        ticket.touch();
        ticket.claim_place().then_some(ticket)
    }

    fn is_evicted(ticket: &Ticket) -> bool {
        ticket.evicted().now_or_never().is_some()
    }

    #[tokio::test(start_paused = true)]
    async fn one_address_may_have_all_places_until_others_need_half_of_them() {
        let all = Connections::new(10, Arc::default());
        let crowd = Vec::from_iter((0..10).map(|_| connect(&all, 1).unwrap()));
        assert!(connect(&all, 1).is_none());
        sleep(SILENCE).await;
        crowd[0].touch();
        let others = Vec::from_iter((0..10).filter_map(|_| connect(&all, 2)));
        assert_eq!(others.len(), 5);
        assert!(connect(&all, 1).is_none());
        let evicted = (0..10).filter(|place| is_evicted(&crowd[*place]));
        assert_eq!(Vec::from_iter(evicted), [1, 2, 3, 4, 5]);
    }

    #[tokio::test(start_paused = true)]
    async fn silent_and_idle_connections_yield_to_their_own_address() {
        let all = Connections::new(3, Arc::default());
        let [busy, idle] = [1, 1].map(|host| connect(&all, host).unwrap());
        let silent = all.open([10, 0, 0, 1].into());
        sleep(SILENCE).await;
        let first = connect(&all, 1).unwrap();
        assert!(is_evicted(&silent) && connect(&all, 1).is_none());
        sleep(IDLENESS).await;
        busy.touch();
        first.touch();
        let _second = connect(&all, 1).unwrap();
        assert_eq!([&busy, &idle, &first].map(is_evicted), [false, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn silent_connections_never_displace_a_probe() {
        let all = Connections::new(0, Arc::default());
        let probe = all.open([10, 0, 0, 1].into());
        probe.touch();
        let silent = Vec::from_iter((0..100).map(|_| all.open([10, 0, 0, 2].into())));
        assert!(!is_evicted(&probe));
        assert_eq!(silent.iter().filter(|ticket| !is_evicted(ticket)).count(), SPARE_CONNECTIONS - 1);
    }
}
