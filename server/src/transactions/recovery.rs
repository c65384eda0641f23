//! Makes the registry and the partitions agree about transactions, after a restore or a repair.
//!
//! Invariant: the registry decides each transaction that it knows, also here. So this is safe while other
//! nodes serve clients, and it may be repeated.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use stonelog_cluster::kafka::{Decisions, End, open_transactions};
use stonelog_cluster::{Change, Health};

use super::doubts::{Evidence, Logs, has_lost, is_total, log_of, marked_end, witnesses};
use super::head::Head;
use super::stored::{COMMITS, HEAD, MARKED, Marked, Target, Values};
use super::{Coordinator, swap};
use crate::groups::stored::PENDING;
use crate::protocol::codes::Answer;
use crate::registry::{random_id, soon};
use crate::topics::recovered::Doubtful;

impl Coordinator {
    /// Call this before the node serves, and before offsets are checked.
    pub async fn recover(&self, doubtful: &Doubtful) -> Answer<()> {
        let (registry, logs) = (&self.registry, self.local_logs(doubtful).await?);
        let evidence = Evidence::gather(registry, witnesses(&logs, doubtful))?;
        let is_hurt = |target: &Target| log_of(target).is_some_and(|log| has_lost(doubtful, &log));
        for old in registry.unfinished()? {
            if let Some(head) = old.head.filter(|_| old.is_open())
                && (is_total(doubtful) || old.enlisted.keys().any(is_hurt))
            {
                let is_commit = evidence.outcome(head.instance.producer.cast_unsigned(), head.serial());
                let next = head.raised(is_commit == Some(true), random_id());
                registry.log.change(swap(Change::default(), &old, next)).await?;
            }
        }
        // Without a part of its decisions, the registry would abort what another partition has committed.
        self.end_open(&logs, witnesses(&logs, doubtful), true).await?;
        if !is_total(doubtful) {
            return Ok(());
        }
        self.reset_numbers(&logs).await?;
        // The coordinator goes on with those that have a stopped partition.
        let unfinished = registry.unfinished()?;
        join_all(unfinished.iter().map(|old| soon(self.finisher.finish(&old.id))).collect::<Vec<_>>()).await;
        self.drop_ownerless().await?;
        self.fence_all().await
    }

    /// A stopped partition is left out. [`Coordinator::end_forgotten`] gets to it later.
    async fn local_logs(&self, doubtful: &Doubtful) -> Answer<Logs> {
        let read = async |name: String| {
            let read = soon(async { self.node.existing_log(&name).await?.transactions().await }).await;
            let is_stopped =
                || self.node.status().logs.iter().any(|it| it.name == name && it.health != Health::Intact);
            (read.is_ok() || !is_stopped()).then(|| Ok((name.clone(), read?)))
        };
        let (mut names, status) = (soon(self.node.logs()).await?, self.node.status());
        names.retain(|name| status.members.len() <= 1 || status.logs.iter().any(|log| log.name == *name));
        names.retain(|name| is_total(doubtful) || has_lost(doubtful, name));
        join_all(names.into_iter().map(read)).await.into_iter().flatten().collect()
    }

    /// Ends the transactions that are open in the logs that this node leads, if the registry has lost them.
    pub async fn end_forgotten(&self) -> Answer<()> {
        let (open, mut logs) = (open_transactions(&self.node), Logs::new());
        let enlisted = if open.is_empty() { BTreeSet::new() } else { self.enlisted(false)? };
        for (name, producer, open) in open {
            if !enlisted.contains(&(name.clone(), producer, open.serial)) && !logs.contains_key(&name) {
                let read = soon(async { self.node.existing_log(&name).await?.transactions().await }).await;
                logs.extend(read.map(|log| (name, log)));
            }
        }
        if logs.is_empty() { Ok(()) } else { self.end_open(&logs, &logs, false).await }
    }

    /// The log, the producer and the serial number of each enlisted partition.
    fn enlisted(&self, only_undecided: bool) -> Answer<BTreeSet<(String, u64, u64)>> {
        let mut all = BTreeSet::new();
        for now in self.registry.unfinished()? {
            let wanted = now.enlisted.iter().filter(|(_, it)| !only_undecided || now.end_of(it).is_none());
            all.extend(wanted.filter_map(|(target, it)| Some((log_of(target)?, it.producer(), it.serial))));
        }
        Ok(all)
    }

    /// `logs` is older than the registry here. So a transaction without an enlistment is either complete, and
    /// has its marker by now, or it is lost.
    async fn end_open(&self, logs: &Logs, witnesses: &Logs, with_decided: bool) -> Answer<()> {
        self.registry.catch_up().await?;
        let (enlisted, evidence) =
            (self.enlisted(with_decided)?, Evidence::gather(&self.registry, witnesses)?);
        for (name, log) in logs {
            for (producer, known) in log.producers() {
                let is_lost = |serial| !enlisted.contains(&(name.clone(), *producer, serial));
                let Some(open) = known.open.filter(|open| is_lost(open.serial)) else { continue };
                let is_commit = evidence.outcome(*producer, open.serial) == Some(true);
                let decisions = Decisions { serial: open.serial, commits: is_commit.into() };
                let end = End { producer: *producer, epoch: open.epoch, decisions, commit_number: 0 };
                soon(async { self.node.existing_log(name).await?.end_transaction(end).await }).await?;
            }
        }
        Ok(())
    }

    /// The operator has been told of the differences. The next recovery must find only new ones.
    async fn reset_numbers(&self, logs: &Logs) -> Answer<()> {
        let (registry, mut values) = (&self.registry, Vec::new());
        let highest = logs.values().map(|log| log.commit_number()).max().unwrap_or(0);
        if highest > registry.commits()? {
            values.push((COMMITS.to_string(), highest.to_be_bytes().to_vec()));
        }
        for (rest, marked) in registry.decoded(MARKED, Marked::decode)? {
            let end = Target::parse(&rest).and_then(|target| logs.get(&log_of(&target)?)).map(marked_end);
            values.extend(end.map(|end| (format!("{MARKED}{rest}"), Marked { end, ..marked }.encode())));
        }
        if !values.is_empty() {
            let change =
                values.into_iter().fold(Change::default(), |all, (key, value)| all.set(key, Some(value)));
            registry.log.change(change).await?;
        }
        Ok(())
    }

    /// A lost entry can leave pending offsets that no transaction would ever settle.
    async fn drop_ownerless(&self) -> Answer<()> {
        let (pending, unfinished) = (self.registry.values(PENDING)?, self.registry.unfinished()?);
        let owners: BTreeSet<String> =
            unfinished.iter().flat_map(|it| it.enlisted.values()).map(|it| it.owner()).collect();
        for (key, _) in pending {
            if !owners.contains(key.rsplit('/').next().unwrap_or_default()) {
                self.registry.log.change(Change::default().set(key, None)).await?;
            }
        }
        Ok(())
    }

    /// A producer may know a later epoch than the registry, and a partition a later serial number.
    async fn fence_all(&self) -> Answer<()> {
        for some in self.registry.decoded(HEAD, Head::decode)?.chunks(1024) {
            loop {
                let mut change = Change::default();
                for (id, _) in some {
                    let old = self.registry.transaction(id)?;
                    if let Some(head) = old.head {
                        change = swap(change, &old, head.renewed(random_id()));
                    }
                }
                if self.registry.log.change(change).await? {
                    break;
                }
                self.registry.catch_up().await?;
            }
        }
        Ok(())
    }
}
