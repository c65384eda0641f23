//! Chooses the cluster and the moment for a restore.
//!
//! Invariant: a restore never takes an earlier moment than it was asked for in silence.

use std::io;
use std::sync::Arc;

use futures_util::TryStreamExt;
use stonelog_cluster::archive::{
    Archive, Bucket, Choice, Chosen, Damage, Gap, Objection, Timeline, When, clusters,
};

use super::names::Names;
use super::text;
use crate::topics::topic::{log_prefix, partition_of};

/// A refusal names this many damaged objects.
const EXAMPLES: usize = 8;

/// The clusters whose ids begin with `wanted`, each with the time of its first start.
pub async fn matching(bucket: &dyn Bucket, wanted: Option<&str>) -> Result<Vec<(u128, u64)>, String> {
    let mut all = clusters(bucket).await.map_err(|error| error.to_string())?;
    let whole_id = wanted.filter(|id| id.len() == 32).and_then(|id| u128::from_str_radix(id, 16).ok());
    if let Some(id) = whole_id.filter(|id| all.iter().all(|(listed, _)| listed != id)) {
        all.extend(unlisted(bucket, id).await.map_err(|error| error.to_string())?);
    }
    if all.is_empty() {
        return Err("there is no archive. Use the same URL as for --archive. If only clusters/ID is lost, \
                    give the whole ID with --cluster"
            .to_string());
    }
    all.retain(|(id, _)| format!("{id:032x}").starts_with(wanted.unwrap_or_default()));
    if all.is_empty() {
        Err("the archive has no such --cluster. Run `stonelogd history`".into())
    } else {
        Ok(all)
    }
}

/// A cluster whose entry in `clusters/` is lost, with the time of an early object.
async fn unlisted(bucket: &dyn Bucket, id: u128) -> io::Result<Option<(u128, u64)>> {
    for folder in ["checkpoints", "journal"] {
        if let Some(object) = bucket.list(format!("{id:032x}/{folder}"), None).try_next().await? {
            return Ok(Some((id, object.millis)));
        }
    }
    Ok(None)
}

pub async fn cluster(bucket: &Arc<dyn Bucket>, wanted: Option<&str>) -> Result<u128, String> {
    match &matching(&**bucket, wanted).await?[..] {
        [(id, _)] => Ok(*id),
        all => {
            let each = all
                .iter()
                .map(|(id, millis)| format!("\n  --cluster {id:032x}    since {}", text::time(*millis)));
            Err(format!("several clusters have used this archive. Choose one:{}", String::from_iter(each)))
        }
    }
}

/// Tells whether a log belongs to one of the topics. Without any, all logs do.
pub fn is_of(topics: &[String]) -> impl Fn(&str) -> bool + Sync + use<> {
    let prefixes: Vec<String> = topics.iter().map(|topic| log_prefix(topic)).collect();
    move |log| prefixes.is_empty() || prefixes.iter().any(|prefix| partition_of(log, prefix).is_some())
}

/// Reads as much of the archive as it takes to choose a moment, and until `is_enough` holds. Only the whole
/// archive shows why there is none.
pub async fn timeline(
    archive: &mut Archive,
    choice: Choice<'_>,
    is_enough: impl Fn(&Timeline) -> bool,
) -> io::Result<Timeline> {
    loop {
        let timeline = archive.timeline(choice).await?;
        let is_clean = timeline.chosen.is_ok() && archive.damage().is_empty();
        if is_clean && is_enough(&timeline) {
            return Ok(timeline);
        }
        if archive.widen(choice).await? {
            continue;
        }
        match archive.after_pruning().await? {
            Some(fresh) => *archive = fresh,
            None => return Ok(timeline),
        }
    }
}

/// Why no moment is restored.
pub struct Refused {
    pub why: String,
    /// The gap that is in the way.
    pub gap: Option<Box<Gap>>,
}

/// The moment of the timeline. `accepts_loss` allows one that damage has cut off from the newest.
pub fn moment(
    archive: &Archive,
    timeline: &Timeline,
    (when, accepts_loss): (When, bool),
    names: &Names,
) -> Result<Chosen, Refused> {
    let damage = archive.damage();
    let objection = match timeline.chosen.clone() {
        // The last uploads of a lost cluster are often missing, and a note says so. Damage is another matter.
        Ok(Chosen { gap: Some(gap), .. }) if when == When::Newest && !damage.is_empty() && !accepts_loss => {
            Objection::InGap(gap)
        }
        Ok(chosen) => return Ok(chosen),
        Err(objection) => objection,
    };
    let mut lines = vec![text::objection(&objection, names)];
    lines.extend(damage.iter().take(EXAMPLES).map(|damage| text::damage(damage, names)));
    let gap = if let Objection::InGap(gap) = objection { Some(Box::new(gap)) } else { None };
    Err(Refused { why: lines.join("\n"), gap })
}

/// Damage in a bundle shows only when it is read. If that has caused the error, this opens the whole archive,
/// so that the next choice knows it. `known` is the damage before the failed call.
pub async fn reopen_after(archive: &mut Archive, known: &[Damage], error: io::Error) -> io::Result<()> {
    let may_be_outside = error.kind() == io::ErrorKind::InvalidData && !archive.is_entire();
    if archive.damage() == known && !may_be_outside {
        return Err(error);
    }
    *archive = archive.reopen().await?;
    Ok(())
}
