//! Changes where logs should be: for users, for a member that leaves, and by the planner's plan.
//!
//! Invariant: each change names the version of the placement that it was decided on. So a late or
//! repeated one does nothing.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use crate::config::Config;
use crate::files::space::Space;
use crate::format::messages::inquiry::{ByLog, Inquiry};
use crate::format::names::split;
use crate::format::parts::placement::{PLACEMENT_LEVEL, Placement, Site, Spread, Wish};
use crate::format::state::{CATALOGUE, Catalogue, Outcome};
use crate::host::catalogue::most_logs;
use crate::host::logs::Logs;
use crate::host::placement::planner::{self, Facts};
use crate::host::router::{Router, done, unexpected};
use crate::host::tasks::Tasks;
use crate::net::peers::Peers;
use crate::replica::group::{Group, Shared};
use crate::support::error::{Error, Result};

/// The shortest and the longest pause between two rounds of the planner.
const PAUSE: Duration = Duration::from_millis(200);
const LONG_PAUSE: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Placer {
    config: Arc<Config>,
    peers: Arc<Peers>,
    space: Arc<Space>,
    tasks: Arc<Tasks>,
    logs: Arc<Logs>,
    router: Arc<Router>,
}

impl Placer {
    pub(crate) fn new(
        shared: &Shared,
        tasks: Arc<Tasks>,
        logs: Arc<Logs>,
        router: Arc<Router>,
    ) -> Arc<Placer> {
        let Shared { config, peers, space, .. } = shared.clone();
        Arc::new(Placer { config, peers, space, tasks, logs, router })
    }

    /// Runs the planner whenever this node leads the catalogue, and something has changed.
    pub(crate) async fn plan(self: Arc<Self>) {
        let (mut last, mut retry) = (None, None);
        loop {
            sleep(PAUSE).await;
            let leads = |it: &Arc<Group>| it.raft.as_leader().is_ok();
            let Some(group) = self.logs.running(CATALOGUE).ok().filter(leads) else { continue };
            let (end, catalogue) = {
                let state = group.applied.state();
                (state.end(), state.catalogue.clone())
            };
            let facts = self.facts(&catalogue);
            let is_news = last.replace((end, facts.clone())).is_none_or(|last| last != (end, facts.clone()));
            if catalogue.placements.is_empty()
                || !(is_news || retry.is_some_and(|retry| retry <= Instant::now()))
            {
                continue;
            }
            // Sizes are costly, so ask for them only if there is something to do.
            retry = (!planner::plan(&catalogue, &facts).is_empty()).then(|| Instant::now() + LONG_PAUSE);
            if retry.is_some() {
                let plan = planner::plan(&catalogue, &self.measure(&catalogue, facts).await);
                let deadline = Instant::now() + LONG_PAUSE;
                join_all(
                    plan.into_iter().map(|place| self.router.operate(CATALOGUE, place.into(), deadline)),
                )
                .await;
            }
        }
    }

    /// Which nodes are down or full. A removed one may still be a voter.
    pub(crate) fn facts(&self, catalogue: &Catalogue) -> Facts {
        let (peers, own) = (&self.peers, self.peers.raft());
        let members = || catalogue.members.values().map(|member| member.raft);
        let down = members().chain(catalogue.gone.iter().copied());
        let is_full = |raft: &u64| match *raft == own {
            true => self.space.is_full(),
            false => peers.pulses.is_full(*raft) == Some(true),
        };
        Facts {
            down: down.filter(|raft| *raft != own && !peers.pulses.is_up(*raft)).collect(),
            full: members().filter(is_full).collect(),
            ..Facts::default()
        }
    }

    /// Adds the free space and the sizes of the logs. A node that does not answer counts as down.
    async fn measure(&self, catalogue: &Catalogue, mut facts: Facts) -> Facts {
        let up =
            catalogue.members.values().map(|member| member.raft).filter(|raft| !facts.down.contains(raft));
        for (raft, usage) in join_all(up.map(async |raft| (raft, self.usage_of(raft).await))).await {
            let Some((room, sizes)) = usage else {
                facts.down.insert(raft);
                continue;
            };
            facts.room.insert(raft, room);
            for (key, size) in sizes {
                facts.sizes.entry(key).and_modify(|known| *known = size.max(*known)).or_insert(size);
            }
        }
        facts
    }

    async fn usage_of(&self, raft: u64) -> Option<(u64, ByLog)> {
        match raft == self.peers.raft() {
            true => timeout(LONG_PAUSE, self.usage_holding(())).await.ok()?.ok(),
            false => self.peers.links.inquire(raft, Inquiry::Usage, LONG_PAUSE / 2).await,
        }
    }

    /// Answers [`Inquiry::Usage`]. Keeps `held` until the disk has answered, even if the caller gives up.
    pub(crate) async fn usage_holding(&self, held: impl Send + 'static) -> std::io::Result<(u64, ByLog)> {
        let (space, groups) = (self.space.clone(), self.logs.groups());
        let stores: Vec<_> =
            groups.iter().map(|group| (group.name.to_string(), group.store.clone())).collect();
        self.tasks
            .on_files(move || {
                let _held = held;
                Ok((space.room(), stores.into_iter().map(|(key, it)| (key, it.bytes())).collect()))
            })
            .await
    }

    /// The newest catalogue. Fails while a member cannot place logs, because an older leader cannot even
    /// refuse that.
    pub(crate) async fn placing_catalogue(&self, deadline: Instant) -> Result<Catalogue> {
        let catalogue = self.router.latest_catalogue(deadline).await?;
        if catalogue.level() < Some(PLACEMENT_LEVEL) {
            let why =
                "a member runs an older version of Stonelog, which cannot place logs. Upgrade all members";
            return Err(Error::Refused(why.to_string()));
        }
        Ok(catalogue)
    }

    /// Gives a log the wish that `decide` makes of its placement. Returns `false` if it makes none.
    pub(crate) async fn place(
        &self,
        key: &str,
        deadline: Instant,
        decide: impl Fn(&Catalogue, &Placement) -> Result<Option<Wish>>,
    ) -> Result<bool> {
        let mut sent = None;
        loop {
            let catalogue = self.placing_catalogue(deadline).await?;
            if !catalogue.logs.contains_key(key) {
                return Err(Error::NoSuchLog { log: split(key).0.to_string() });
            }
            let placement = catalogue.placement_of(key);
            // The answer to the last attempt may have been lost.
            if placement.version > 0 && sent.as_ref() == Some(&placement.wish) {
                return Ok(true);
            }
            let Some(wish) = decide(&catalogue, &placement)? else { return Ok(false) };
            let place =
                Spread::Place { key: key.to_string(), version: placement.version, wish: wish.clone() };
            match self.router.operate(CATALOGUE, place.into(), deadline).await? {
                Outcome::Done => return self.router.latest_catalogue(deadline).await.map(|_| true),
                Outcome::Moved(_) => sent = Some(wish),
                outcome => return Err(unexpected(&outcome)),
            }
        }
    }

    /// Moves all placed logs away from a member, and waits for that.
    pub(crate) async fn drain(&self, raft: u64, deadline: Instant) -> Result<()> {
        let holds_some = |it: &Catalogue| it.placements.values().any(|it| it.holders.contains(&raft));
        let mut catalogue = self.router.latest_catalogue(deadline).await?;
        if !catalogue.is_member(raft) || !holds_some(&catalogue) {
            return Ok(());
        }
        if !catalogue.is_leaving(raft) {
            let facts = self.measure(&catalogue, self.facts(&catalogue)).await;
            catalogue.sites.entry(raft).or_default().is_leaving = true;
            // A node describes itself a moment after it has joined.
            for member in catalogue.members.values() {
                catalogue.sites.entry(member.raft).or_default();
            }
            if let Some(key) = planner::unmovable(&catalogue, &facts) {
                return Err(Error::Refused(format!(
                    "the other nodes cannot hold the logs of {}: none that runs has room for log {}. Nothing \
                     was changed. First add a node, free some space, or lower a replication factor",
                    self.peers.addresses.name(raft),
                    split(&key).0
                )));
            }
            self.set_leaving(raft, true, deadline).await?;
        }
        loop {
            match self.router.latest_catalogue(deadline).await? {
                now if !holds_some(&now) || !now.is_member(raft) => return Ok(()),
                now if now.is_leaving(raft) => sleep(PAUSE).await,
                _ => return Err(Error::Refused("the removal was cancelled".to_string())),
            }
        }
    }

    pub(crate) async fn set_leaving(&self, raft: u64, is_leaving: bool, deadline: Instant) -> Result<()> {
        done(self.router.operate(CATALOGUE, Spread::Drain { raft, is_leaving }.into(), deadline).await?)?;
        self.router.latest_catalogue(deadline).await.map(drop)
    }

    /// Tells the catalogue this node's rack and limit. A cluster that does not use them gets no entry.
    pub(crate) async fn describe(&self, catalogue: &Catalogue) {
        let (raft, rack, most_logs) = (self.peers.raft(), self.config.rack.clone(), most_logs(&self.config));
        let is_due = match catalogue.sites.get(&raft) {
            Some(Site { rack: known, most_logs: most, .. }) => (known, *most) != (&rack, most_logs),
            None => !rack.is_empty() || !catalogue.placements.is_empty(),
        };
        if is_due && catalogue.is_member(raft) && catalogue.level() >= Some(PLACEMENT_LEVEL) {
            let describe = Spread::Describe { raft, rack, most_logs }.into();
            let _ = self.router.operate(CATALOGUE, describe, Instant::now() + self.config.timeout).await;
        }
    }
}
