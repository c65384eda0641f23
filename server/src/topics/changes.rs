//! Creates, changes and deletes topics.
//!
//! A change is first noted in the registry. Then [`Topics::settle`] makes the logs match. Any node
//! may do that, at any time, and several at once. Invariant: a node deletes a log only if it has seen,
//! after it got the handle, that the log's topic is still being deleted.

use futures_util::future::try_join_all;
use stonelog_cluster::{Change, Error};

use super::topic::{Kept, Phase, Topic, check_name, log_prefix, partition_of};
use super::{Topics, key, unknown};
use crate::limits::PARTITIONS;
use crate::protocol::codes::{
    Answer, INVALID_PARTITIONS, POLICY_VIOLATION, Refusal, STORAGE_ERROR, TOPIC_ALREADY_EXISTS,
};
use crate::registry::{random_id, soon};

/// This many logs are created or deleted at a time.
const AT_A_TIME: usize = 32;

impl Topics {
    /// With `is_trial`, this and the next functions only check their arguments.
    pub async fn create(&self, name: &str, partitions: i32, kept: Kept, is_trial: bool) -> Answer<()> {
        check_name(name)?;
        if self.current(name).await?.is_some_and(|topic| topic.is_going()) {
            self.settle(name).await?;
        }
        let id = random_id()?;
        let create = |old: Option<Topic>| match old {
            Some(own) if own.id == id => Ok(own),
            Some(_) => Err(Refusal::new(TOPIC_ALREADY_EXISTS, format!("topic {name} exists already"))),
            None => Ok(Topic {
                id,
                phase: Phase::Changing,
                partitions: 0,
                wanted: self.room_for(partitions, 0)?,
                kept,
            }),
        };
        self.update(name, is_trial, create).await
    }

    pub async fn grow(&self, name: &str, partitions: i32, is_trial: bool) -> Answer<()> {
        let grow = |old| {
            let old = live(old)?;
            Ok(Topic { phase: Phase::Changing, wanted: self.room_for(partitions, old.wanted)?, ..old })
        };
        self.update(name, is_trial, grow).await
    }

    pub async fn keep(&self, name: &str, kept: impl Fn(Kept) -> Answer<Kept>, is_trial: bool) -> Answer<()> {
        let change = |old| {
            live(old).and_then(|old| Ok(Topic { phase: Phase::Changing, kept: kept(old.kept)?, ..old }))
        };
        self.update(name, is_trial, change).await
    }

    pub async fn delete(&self, name: &str) -> Answer<()> {
        let delete = |old: Option<Topic>| match old.ok_or_else(unknown)? {
            going if going.is_going() => Ok(going),
            old => Ok(Topic { phase: Phase::Deleting, ..old }),
        };
        self.update(name, false, delete).await
    }

    /// Checks that a topic with `before` partitions can have `partitions`.
    fn room_for(&self, partitions: i32, before: u32) -> Answer<u32> {
        let others = self.all()?.iter().map(|(_, topic)| topic.wanted).sum::<u32>().saturating_sub(before);
        let why = match u32::try_from(partitions).unwrap_or(0) {
            wanted if wanted <= before => format!("the number of partitions must be above {before}"),
            wanted if wanted + others > PARTITIONS => {
                format!("a cluster can have {PARTITIONS} partitions, and the other topics have {others}")
            }
            wanted if wanted + others > self.most_partitions => format!(
                "this node has file handles for {} partitions, and the other topics have {others}. Raise \
                 `ulimit -n` on every node",
                self.most_partitions
            ),
            wanted => return Ok(wanted),
        };
        Err(Refusal::new(INVALID_PARTITIONS, why))
    }

    async fn update(
        &self,
        name: &str,
        is_trial: bool,
        change: impl Fn(Option<Topic>) -> Answer<Topic>,
    ) -> Answer<()> {
        loop {
            let old = self.current(name).await?;
            let new = change(old)?;
            if is_trial {
                return Ok(());
            }
            if self.swap(name, old, Some(new)).await? {
                return self.settle(name).await;
            }
        }
    }

    async fn swap(&self, name: &str, old: Option<Topic>, new: Option<Topic>) -> Answer<bool> {
        let [old, new] = [old, new].map(|topic| topic.as_ref().map(Topic::encode));
        Ok(self.registry.log.change(Change::default().only_if(key(name), old).set(key(name), new)).await?)
    }

    /// Makes the logs of a topic match the registry. Takes a change back if the cluster refuses it.
    pub async fn settle(&self, name: &str) -> Answer<()> {
        let (mut outcome, mut built) = (Ok(()), None);
        while let Some(topic) = self.current(name).await? {
            // Until all members are upgraded, this node may have overwritten newer limits.
            let is_outdated = built.is_some_and(|built| built != (topic.id, topic.kept));
            let next = match topic.phase {
                Phase::Settled if !is_outdated => break,
                Phase::Settled => Some(Topic { phase: Phase::Changing, ..topic }),
                Phase::Changing => match self.build(name, &topic).await {
                    Ok(()) => {
                        built = Some((topic.id, topic.kept));
                        Some(Topic { phase: Phase::Settled, partitions: topic.wanted, ..topic })
                    }
                    Err(refusal)
                        if [POLICY_VIOLATION, STORAGE_ERROR].contains(&refusal.code)
                            && topic.wanted > topic.partitions =>
                    {
                        outcome = Err(refusal);
                        let phase = if topic.partitions == 0 { Phase::Deleting } else { Phase::Changing };
                        Some(Topic { phase, wanted: topic.partitions, ..topic })
                    }
                    Err(refusal) => return Err(refusal),
                },
                Phase::Deleting => self.remove_logs(name, &topic).await.map(|()| None)?,
            };
            self.swap(name, Some(topic), next).await?;
        }
        outcome
    }

    async fn build(&self, name: &str, topic: &Topic) -> Answer<()> {
        // See `Topics::open`.
        soon(self.node.logs()).await?;
        let names: Vec<String> =
            (0..topic.wanted).map(|index| format!("{}{index}", log_prefix(name))).collect();
        for some in names.chunks(AT_A_TIME) {
            try_join_all(some.iter().map(|log| self.build_log(log, name, topic)).collect::<Vec<_>>()).await?;
        }
        Ok(())
    }

    async fn build_log(&self, log: &str, name: &str, topic: &Topic) -> Answer<()> {
        let log = self.node.log(log).await?;
        // `topic` can be outdated by now, and a shorter limit would delete records for good.
        let limits = async || -> Answer<_> { Ok(self.current(name).await?.map(|now| now.kept.retention())) };
        // Either way, the log has a leader afterwards.
        if topic.partitions > 0 || topic.kept != Kept::ALL || log.retention().await?.is_some() {
            while !log.set_retention_from(limits()).await? {}
        }
        Ok(())
    }

    async fn remove_logs(&self, name: &str, topic: &Topic) -> Answer<()> {
        let (mut names, prefix) = (self.node.logs().await?, log_prefix(name));
        names.retain(|log| partition_of(log, &prefix).is_some());
        for some in names.chunks(AT_A_TIME) {
            try_join_all(some.iter().map(|log| self.remove_log(log, name, topic)).collect::<Vec<_>>())
                .await?;
        }
        Ok(())
    }

    async fn remove_log(&self, log: &str, name: &str, topic: &Topic) -> Answer<()> {
        let is_partition = partition_of(log, &log_prefix(name)) < Some(topic.partitions);
        let log = match self.node.existing_log(log).await {
            Err(Error::NoSuchLog { .. }) => return Ok(()),
            log => log?,
        };
        // A failed change leaves empty logs behind. A log with records belongs to some program.
        if !is_partition && !matches!(log.latest().await, Ok(offsets) if offsets.end == 0) {
            return Ok(());
        }
        if self.current(name).await?.as_ref() == Some(topic) {
            log.delete().await?;
        }
        Ok(())
    }
}

fn live(topic: Option<Topic>) -> Answer<Topic> {
    topic.filter(|topic| !topic.is_going()).ok_or_else(unknown)
}
