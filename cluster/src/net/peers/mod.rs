//! The jobs that deal with the other nodes. Each owns its state, and [`Peers`] only holds them.
//!
//! Invariant: no connection carries a request before `admission` has judged its greeting.

mod addresses;
mod admission;
pub(crate) mod identity;
mod links;

use std::sync::Arc;

use crate::files::ledger::Ledger;
use crate::format::state::Catalogue;
use crate::net::clocks::Clocks;
use crate::net::gate::Gate;
use crate::net::peers::addresses::Addresses;
use crate::net::peers::admission::Admission;
use crate::net::peers::identity::OwnIdentity;
use crate::net::peers::links::Links;
use crate::net::pulses::Pulses;
use crate::net::transport::Transport;

pub(crate) use links::Lane;

#[derive(Debug)]
pub(crate) struct Peers {
    pub(crate) identity: Arc<OwnIdentity>,
    pub(crate) addresses: Addresses,
    pub(crate) admission: Arc<Admission>,
    pub(crate) links: Arc<Links>,
    pub(crate) pulses: Pulses,
    pub(crate) clocks: Clocks,
    pub(crate) ledger: Arc<Ledger>,
}

impl Peers {
    pub(crate) fn new(
        transport: Arc<dyn Transport>,
        identity: OwnIdentity,
        ledger: Arc<Ledger>,
        gate: Option<Gate>,
    ) -> Peers {
        let identity = Arc::new(identity);
        let addresses = Addresses::new(identity.clone());
        let admission = Arc::new(Admission::new(identity.clone(), addresses.clone(), gate));
        let links = Arc::new(Links::new(transport, identity.clone(), addresses.clone(), admission.clone()));
        Peers {
            identity,
            addresses,
            admission,
            links,
            pulses: Pulses::default(),
            clocks: Clocks::default(),
            ledger,
        }
    }

    pub(crate) fn raft(&self) -> u64 {
        self.identity.read().raft
    }

    pub(crate) fn level(&self) -> u32 {
        self.admission.level()
    }

    pub(crate) fn knows_level(&self) -> bool {
        self.admission.knows_level()
    }

    pub(crate) fn learn(&self, catalogue: &Catalogue) {
        // The gate closes when it has the key of each known peer, so the peers come first.
        self.addresses.learn(catalogue);
        self.admission.learn(catalogue);
    }

    /// Closes the connections to a former member, and rejects its new connections.
    pub(crate) fn forget(&self, raft: u64) {
        self.admission.forget(raft);
        self.ledger.forget(raft);
        self.forget_answers(raft);
        self.links.forget(raft);
        self.addresses.forget(raft);
    }

    /// Forgets what a node has said in its answers to pings.
    pub(crate) fn forget_answers(&self, raft: u64) {
        self.pulses.forget_peer(raft);
        self.clocks.forget(raft);
    }
}
