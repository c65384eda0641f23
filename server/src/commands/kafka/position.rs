//! A place in the partitions of a topic, as the user names it, and the offsets that it stands for.
//!
//! Invariant: a position gives only offsets from the first record of a partition to its end.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use super::answers::{Failed, all_of};
use super::cluster::{Cluster, ForLeaders};
use crate::commands::archive::parse_time;
use crate::protocol::codes::Code;
use crate::protocol::messages::*;

/// What ListOffsets takes in place of a time.
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Position {
    Start,
    End,
    Offset(i64),
    /// The first record from this time on, or else the end.
    Time(i64),
}

#[derive(clap::Args)]
pub struct PositionFlags {
    /// `start`, `end`, or a number
    #[arg(long, value_name = "OFFSET", value_parser = parse_offset, conflicts_with = "time")]
    offset: Option<Position>,
    /// The first record from this time on, such as 2026-01-31T12:00:00Z or '2h ago'
    #[arg(long, value_name = "TIME")]
    time: Option<String>,
    /// Only this partition [default: all]
    #[arg(long, value_name = "NUMBER")]
    partition: Option<u16>,
}

fn parse_offset(text: &str) -> Result<Position, String> {
    match (text, text.parse()) {
        ("start", _) => Ok(Position::Start),
        ("end", _) => Ok(Position::End),
        (_, Ok(offset @ 0..)) => Ok(Position::Offset(offset)),
        _ => Err("use start, end, or a number from 0. For a time, use --time".to_string()),
    }
}

/// A position in one partition.
#[derive(Clone)]
pub struct Located {
    pub offset: i64,
    /// From the first record to the end.
    pub bounds: RangeInclusive<i64>,
}

impl PositionFlags {
    pub fn position(&self) -> Result<Option<Position>, String> {
        let Some(text) = &self.time else { return Ok(self.offset) };
        Ok(Some(Position::Time(parse_time(text)?.try_into().unwrap_or(i64::MAX))))
    }

    pub fn required(&self) -> Result<Position, String> {
        self.position()?.ok_or_else(|| "name a place with --offset or --time".to_string())
    }

    pub fn partitions(&self, topic: &MetadataResponseTopic) -> Result<Vec<i32>, String> {
        choose_partitions(topic, self.partition)
    }

    /// Finds the position in each chosen partition of a topic. Open transactions count as not written yet.
    pub async fn locate(
        &self,
        cluster: &mut Cluster<'_>,
        topic: &str,
        position: Position,
    ) -> Result<BTreeMap<i32, Located>, String> {
        let partitions = self.partitions(&cluster.topic(topic).await?)?;
        if matches!(position, Position::Offset(_)) && partitions.len() > 1 {
            return Err(format!(
                "each partition of {topic:?} has its own offsets. Name one with --partition"
            ));
        }
        // The end comes first. So a record that arrives during the search for a time is not skipped.
        let ends = all_of(topic, committed_ends(cluster, topic, &partitions).await)?;
        let mut by_time = BTreeMap::new();
        if let Position::Time(timestamp) = position {
            let search = ListOffsets { topic, timestamp, isolation_level: READ_COMMITTED };
            by_time = all_of(topic, cluster.ask_leaders(&search, partitions.clone()).await)?;
        }
        let starts = all_of(topic, first_offsets(cluster, topic, &partitions).await)?;

        let mut all = BTreeMap::new();
        for ((partition, start), end) in starts.into_iter().zip(ends.into_values()) {
            let end = end.max(start);
            let offset = match position {
                Position::Start => start,
                Position::End => end,
                Position::Offset(offset) if (start..=end).contains(&offset) => offset,
                Position::Offset(offset) => {
                    let place = format!("topic {topic:?}, partition {partition}");
                    return Err(format!("{place}: the offset must be from {start} to {end}, not {offset}"));
                }
                Position::Time(_) => {
                    let found = by_time.get(&partition).filter(|offset| **offset >= 0);
                    found.map_or(end, |offset| (*offset).clamp(start, end))
                }
            };
            all.insert(partition, Located { offset, bounds: start..=end });
        }
        Ok(all)
    }
}

/// All partitions of the topic, or only the `chosen` one.
pub fn choose_partitions(topic: &MetadataResponseTopic, chosen: Option<u16>) -> Result<Vec<i32>, String> {
    let mut all = Vec::from_iter(topic.partitions.iter().map(|it| it.partition_index));
    all.sort_unstable();
    match chosen.map(i32::from) {
        None => Ok(all),
        Some(chosen) if all.contains(&chosen) => Ok(vec![chosen]),
        Some(chosen) => {
            let name = topic.name.as_deref().unwrap_or_default();
            Err(format!("topic {name:?} has no partition {chosen}. Its last is {}", all.last().unwrap_or(&0)))
        }
    }
}

pub type Offsets = BTreeMap<i32, Result<i64, Failed>>;

pub async fn first_offsets(cluster: &mut Cluster<'_>, topic: &str, partitions: &[i32]) -> Offsets {
    let wanted = ListOffsets { topic, timestamp: EARLIEST, isolation_level: 0 };
    cluster.ask_leaders(&wanted, partitions.to_vec()).await
}

/// The offsets that the next records will get.
pub async fn next_offsets(cluster: &mut Cluster<'_>, topic: &str, partitions: &[i32]) -> Offsets {
    let wanted = ListOffsets { topic, timestamp: LATEST, isolation_level: 0 };
    cluster.ask_leaders(&wanted, partitions.to_vec()).await
}

/// Like [`next_offsets`], but each ends at the first open transaction.
pub async fn committed_ends(cluster: &mut Cluster<'_>, topic: &str, partitions: &[i32]) -> Offsets {
    let wanted = ListOffsets { topic, timestamp: LATEST, isolation_level: READ_COMMITTED };
    cluster.ask_leaders(&wanted, partitions.to_vec()).await
}

/// `None` if the partition has not answered.
pub fn known(offsets: &Offsets, partition: i32) -> Option<i64> {
    offsets.get(&partition)?.as_ref().ok().copied()
}

struct ListOffsets<'a> {
    topic: &'a str,
    timestamp: i64,
    isolation_level: i8,
}

impl ForLeaders for ListOffsets<'_> {
    const API: (&'static str, i16) = ("ListOffsets", 2);
    type Request = ListOffsetsRequest;
    type Response = ListOffsetsResponse;
    type Item = i64;

    fn topic(&self) -> &str {
        self.topic
    }

    fn request(&self, partitions: &[i32]) -> ListOffsetsRequest {
        let wanted = |index: &i32| ListOffsetsPartition {
            partition_index: *index,
            timestamp: self.timestamp,
            ..Default::default()
        };
        let partitions = partitions.iter().map(wanted).collect();
        let topics = vec![ListOffsetsTopic { name: self.topic.to_string(), partitions }];
        ListOffsetsRequest { replica_id: -1, isolation_level: self.isolation_level, topics, timeout_ms: 0 }
    }

    fn split(response: ListOffsetsResponse) -> Vec<(i32, Code, i64)> {
        let partitions = response.topics.into_iter().flat_map(|topic| topic.partitions);
        partitions.map(|it| (it.partition_index, it.error_code, it.offset)).collect()
    }
}
