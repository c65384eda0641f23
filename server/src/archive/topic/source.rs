//! Finds the topic in the archive that a restore means, and what is missing of it.
//!
//! Invariant: a copy that is known to lack records needs `--accept-loss`, and one that might is never done.

use std::collections::BTreeSet;
use std::io;

use stonelog_cluster::archive::{Archive, Choice, Chosen, Label, Leftovers, Life, Point, Timeline, When};

use crate::archive::choosing::{self, Refused};
use crate::archive::names::Names;
use crate::archive::text;
use crate::registry;

const ACCEPT_LOSS: &str =
    "With --accept-loss, it copies what there is. Later, the same command adds the rest";

/// What the running cluster knows of the topic's deleted logs.
#[derive(Debug, Default)]
pub(super) struct Outside {
    /// Whether the nodes have records that the archive has not taken in time.
    pub(super) has_waiting_records: bool,
    pub(super) leftovers: Leftovers,
}

pub(super) struct Search<'a> {
    pub(super) topic: &'a str,
    pub(super) when: When,
    /// Takes the topic that exists at `when`, but as it is at its end.
    pub(super) goes_to_end: bool,
    pub(super) accepts_loss: bool,
    pub(super) outside: &'a Outside,
    /// Whether the running cluster has the log with this key. `None` for the archive of another cluster.
    pub(super) has_log: Option<&'a (dyn Fn(&str) -> bool + Sync)>,
}

pub(super) struct Source {
    pub(super) point: Point,
    pub(super) notes: Vec<String>,
    pub(super) is_complete: bool,
}

/// The outer error is one of the archive, and the inner one says why there is no source.
pub(super) type Found<T> = io::Result<Result<T, String>>;

/// The life that has begun last up to a moment, and the lives before it. The newest of them comes first.
fn lives_at(timeline: &Timeline, moment: Label) -> impl Iterator<Item = (&Life, Label, Label)> {
    let spans =
        timeline.lives.iter().rev().filter_map(|life| life.span.map(|(first, last)| (life, first, last)));
    spans.filter(move |(_, first, _)| first.number <= moment.number)
}

/// A part of the archive can make records look lost. With this error, the caller opens all, and asks again.
fn needs_whole_archive() -> io::Error {
    io::ErrorKind::InvalidData.into()
}

fn with_advice(Refused { why, gap }: Refused) -> String {
    if gap.is_some() { format!("{why}\n{ACCEPT_LOSS}") } else { why }
}

impl Search<'_> {
    pub(super) fn choice<'a>(&self, wants: &'a (dyn Fn(&str) -> bool + Sync)) -> Choice<'a> {
        // The partitions are judged later, because a deleted topic goes on after its last moment.
        let may_lose: &(dyn Fn(&str) -> bool + Sync) = if self.accepts_loss { &|_| true } else { wants };
        Choice { when: self.when, registry: registry::NAME, wants, may_lose }
    }

    /// Whether a part of the archive shows all that matters of the topic.
    fn is_enough(&self, timeline: &Timeline) -> bool {
        let Ok(chosen) = &timeline.chosen else { return false };
        let Some((life, _, last)) = lives_at(timeline, chosen.moment).next() else { return false };
        let may_go_to_end = self.goes_to_end || life.is_deleted && last.number <= chosen.moment.number;
        !(timeline.is_cut && may_go_to_end)
    }

    /// Reads back to the topic that had this name before, if the archive can have one.
    async fn read(&self, archive: &mut Archive, choice: Choice<'_>) -> io::Result<Timeline> {
        let timeline = choosing::timeline(archive, choice, |it| self.is_enough(it)).await?;
        let has_earlier =
            |timeline: &Timeline| timeline.lives.iter().filter(|it| it.span.is_some()).count() > 1;
        let Some(life) = timeline.lives.last().filter(|it| it.is_successor() && self.when == When::Newest)
        else {
            return Ok(timeline);
        };
        if has_earlier(&timeline) || archive.begins_within(life).await? {
            return Ok(timeline);
        }
        choosing::timeline(archive, choice, has_earlier).await
    }

    pub(super) async fn find(&self, archive: &mut Archive) -> Found<Source> {
        let wants = choosing::is_of(&[self.topic.to_string()]);
        let choice = self.choice(&wants);
        let names = Names::of([self.topic]);
        let timeline = self.read(archive, choice).await?;
        let chosen = match choosing::moment(archive, &timeline, (self.when, self.accepts_loss), &names) {
            Ok(chosen) => chosen,
            Err(refused) => return Ok(Err(with_advice(refused))),
        };
        let mut lives = lives_at(&timeline, chosen.moment);
        let Some((life, first, last)) = lives.next() else {
            return Ok(Err("the archive has no such topic until that time.".to_string()));
        };

        // From its last moment on, a deleted topic is taken with all records, also those after that moment.
        let is_at_end = self.goes_to_end || last.number <= chosen.moment.number;
        let asked = if is_at_end { last } else { chosen.moment };
        let wants_end = self.goes_to_end || self.when == When::Newest || is_at_end && life.is_deleted;
        // The archive may not have heard of the deletion yet.
        let is_gone = self.has_log.is_some_and(|has_log| !life.keys().any(has_log));
        let is_deleted = wants_end && (life.is_deleted || is_gone);
        let moment = match is_deleted || self.accepts_loss {
            true => asked,
            false => match self.whole_moment(archive, choice, (first, asked), &names).await? {
                Ok(moment) => moment,
                Err(why) => return Ok(Err(why)),
            },
        };
        let mut point = archive.point(&timeline, choice, moment).await?;
        match is_deleted {
            true => point.run_to_end(&timeline, life, &self.outside.leftovers.abandoned),
            false => point.add_deleted(&timeline, life),
        }
        if !point.lost.is_empty() && !archive.is_entire() {
            return Err(needs_whole_archive());
        }

        let mut notes = vec![text::point(&point)];
        notes.extend(text::other_moments(&chosen.others));
        if let Some((_, _, end)) = lives.next().filter(|_| self.when == When::Newest) {
            let time = text::time(end.millis);
            let earlier = format!("An earlier topic {} was deleted. For it, use --time {time}", self.topic);
            // A client or the settings may have created the topic again, without anybody's wish.
            let own_logs = point.logs().filter(|log| wants(log)).collect();
            if !archive.has_records(&point, own_logs).await? {
                return Ok(Err(format!("topic {} was created again, and is empty. {earlier}", self.topic)));
            }
            notes.push(earlier + ".");
        }
        let ending = is_deleted.then_some(life);
        Ok(self.judge(archive, Source { point, notes, is_complete: true }, ending, &names))
    }

    /// The moment `asked`, or one just before it, in which each partition is whole. `first` is the topic's
    /// first.
    async fn whole_moment(
        &self,
        archive: &mut Archive,
        choice: Choice<'_>,
        (first, asked): (Label, Label),
        names: &Names,
    ) -> Found<Label> {
        let strict = Choice { when: When::Number(asked.number), may_lose: &|_| false, ..choice };
        let timeline = archive.timeline(strict).await?;
        let refused = match choosing::moment(archive, &timeline, (strict.when, false), names) {
            Ok(Chosen { moment, .. }) if first.number <= moment.number => return Ok(Ok(moment)),
            Ok(Chosen { moment, .. }) if self.when != When::Newest => format!(
                "the last whole moment until then is {}, and has no such topic. Choose a later one.\n{ACCEPT_LOSS}",
                text::time(moment.millis)
            ),
            Ok(_) => format!("the archive has no whole moment of that topic yet.\n{ACCEPT_LOSS}"),
            Err(refused) => match refused.gap.as_ref().and_then(|gap| gap.after) {
                // The first moment of a gap can have the same time as the last one before it.
                Some(before) if before.millis == asked.millis && first.number <= before.number => {
                    return Ok(Ok(before));
                }
                _ => with_advice(refused),
            },
        };
        if archive.is_entire() { Ok(Err(refused)) } else { Err(needs_whole_archive()) }
    }

    /// Refuses a source with a gap, or says what it lacks. `ending` is its life, if it goes to its deletion.
    fn judge(
        &self,
        archive: &Archive,
        mut source: Source,
        ending: Option<&Life>,
        names: &Names,
    ) -> Result<Source, String> {
        let Outside { has_waiting_records, leftovers: Leftovers { silent, .. } } = self.outside;
        let mut lost: BTreeSet<String> = source.point.lost.clone();
        let mut gaps = Vec::new();
        if let Some(life) = ending {
            if *has_waiting_records || !life.is_deleted {
                gaps.push(
                    "The archive has not taken the last records yet. Run `stonelogd status`.".to_string(),
                );
            }
            if !silent.is_empty() {
                lost.extend(source.point.unsure.iter().cloned());
                source.is_complete = false;
                let note =
                    |id| format!("Node {id} may have later records, but is down or of an older release.");
                source.notes.extend(silent.iter().map(note));
            }
        }
        if !lost.is_empty() {
            gaps.push(format!("The archive lacks records of {}, or cannot tell.", names.logs(&lost)));
            gaps.extend(archive.damage().iter().take(8).map(|damage| text::damage(damage, names)));
        }
        if !gaps.is_empty() && !self.accepts_loss {
            return Err(format!("the copy would have a gap. {}\n{ACCEPT_LOSS}", gaps.join("\n")));
        }
        source.is_complete &= gaps.is_empty();
        source.notes.extend(gaps);
        Ok(source)
    }
}
