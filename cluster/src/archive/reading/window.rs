//! Finds the few journals that one restore needs, however long the history is.
//!
//! The moments come from a *window* of journals around the wanted one. The head at its start says which
//! entries each log still needs. Two earlier heads show whether the journals between them list any of those,
//! so a bisection finds them all.
//!
//! Invariant: a window is only a shortcut. At any damage or doubt, the reader takes the whole archive.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt};

use super::choice::{Choice, When};
use super::index::{Archive, CACHE_BYTES, REQUESTS, Scope};
use crate::archive::bucket::{Bucket, Folder, Objects};
use crate::archive::journal::{Head, Journal, Tail, head_distances};
use crate::support::lock;

/// The first window has this many journals on each side, and each later one this many times more.
const FIRST_REACH: u64 = 2;
const GROWTH: u64 = 8;

/// The tails of the wanted logs at the start of the window.
struct Needs(Vec<(String, Tail)>);

/// For each of those logs, its tail in an earlier head, if that is of the same stream.
type Tails = Arc<Vec<Option<Tail>>>;

/// The journals between two heads.
struct Stretch {
    journals: Range<u64>,
    before: Tails,
    after: Tails,
}

impl Needs {
    fn tails_in(&self, head: &Head) -> Tails {
        let same_stream =
            |(key, now): &(String, Tail)| head.tails.get(key).filter(|it| it.stream == now.stream);
        Arc::new(self.0.iter().map(|need| same_stream(need).copied()).collect())
    }

    fn no_tails(&self) -> Tails {
        Arc::new(vec![None; self.0.len()])
    }

    /// Whether any needed piece has come between two heads.
    fn are_between(&self, before: &Tails, after: &Tails) -> bool {
        let mut all = self.0.iter().zip(before.iter().zip(after.iter()));
        all.any(|((_, now), (before, after))| {
            let Some(after) = after else { return false };
            let has_entries = after.end > now.needed && before.is_none_or(|before| before.end < after.end);
            let has_base =
                after.base.0 >= now.needed && before.is_none_or(|before| before.base != after.base);
            has_entries || has_base
        })
    }
}

impl Archive {
    /// Opens as little of an archive as the choice is likely to need. See [`Archive::widen`].
    ///
    /// # Errors
    /// Fails if the bucket does.
    pub async fn open_near(
        bucket: Arc<dyn Bucket>,
        cluster: u128,
        choice: Choice<'_>,
    ) -> io::Result<Archive> {
        let mut archive = Archive::at_checkpoint(Objects::new(bucket, cluster)).await?;
        lock(&archive.cache).free_bytes = CACHE_BYTES;
        archive.look(choice, FIRST_REACH).await?;
        Ok(archive)
    }

    /// Whether all journals count. Only then is a refusal final.
    pub fn is_entire(&self) -> bool {
        self.scope.reach.is_none()
    }

    /// Takes more journals into account. Returns `false` if it has them all already.
    ///
    /// # Errors
    /// Fails if the bucket does.
    pub async fn widen(&mut self, choice: Choice<'_>) -> io::Result<bool> {
        let Some(reach) = self.scope.reach else { return Ok(false) };
        self.look(choice, reach.saturating_mul(GROWTH)).await?;
        Ok(true)
    }

    async fn look(&mut self, choice: Choice<'_>, reach: u64) -> io::Result<()> {
        match self.find_window(choice, reach).await? {
            Some(window) if !self.has_faults() => self.scope = window,
            _ => self.list_all().await?,
        }
        Ok(())
    }

    /// `None` if the whole archive is needed.
    async fn find_window(&self, choice: Choice<'_>, reach: u64) -> io::Result<Option<Scope>> {
        let oldest = self.checkpoint.journal;
        let Some(last) = self.objects.last_journal(oldest).await? else { return Ok(None) };
        if reach > last - oldest {
            return Ok(None);
        }
        let center = match choice.when {
            When::Newest => last,
            When::Number(number) => number.journal.clamp(oldest, last),
            When::Time(_) if self.has_jumps().await? => return Ok(None),
            When::Time(millis) => self.find_time(oldest..last + 1, millis).await?,
        };
        let Some((first, head)) = self.head_up_to(center.saturating_sub(reach)).await? else {
            return Ok(None);
        };
        let Some((_, oldest_head)) = self.head_up_to(oldest).await? else { return Ok(None) };

        let wanted = head.tails.iter().filter(|(key, _)| choice.needs(key));
        let needs = Needs(wanted.map(|(key, tail)| (key.clone(), *tail)).collect());
        let before = needs.tails_in(&oldest_head);
        let has_pages = needs.are_between(&needs.no_tails(), &before);
        let past = Stretch { journals: oldest..first, before, after: needs.tails_in(&head) };
        let earlier = self.find_needed(&needs, past).await?;

        let end = last.min(center.saturating_add(reach));
        let journals = (first..=end).collect();
        Ok(Some(Scope { has_pages, earlier, first, journals, reach: Some(reach), is_cut: end < last }))
    }

    /// Whether the times of the moments go back anywhere. Then no bisection finds a time.
    async fn has_jumps(&self) -> io::Result<bool> {
        let mut jumps = self.objects.list(Folder::Jumps, self.checkpoint.journal).take(1);
        Ok(jumps.try_next().await?.is_some())
    }

    /// A journal near that time.
    async fn find_time(&self, mut journals: Range<u64>, millis: u64) -> io::Result<u64> {
        while journals.end - journals.start > 1 {
            let middle = journals.start.midpoint(journals.end);
            if self.first_time(middle..journals.end).await?.is_some_and(|time| time <= millis) {
                journals.start = middle;
            } else {
                journals.end = middle;
            }
        }
        Ok(journals.start)
    }

    /// That of the first moment in these journals.
    async fn first_time(&self, journals: Range<u64>) -> io::Result<Option<u64>> {
        for number in journals {
            let Some(journal) = self.load::<Journal>(Folder::Journal.name(number)).await? else { break };
            if let Some(moment) = journal.moments.first() {
                return Ok(Some(moment.millis));
            }
        }
        Ok(None)
    }

    /// The last regular head up to this journal, or else the checkpoint's. `None` at damage.
    pub(super) async fn head_up_to(&self, number: u64) -> io::Result<Option<(u64, Head)>> {
        for distance in head_distances() {
            let number = (number - number % distance).max(self.checkpoint.journal);
            let Some(journal) = self.load::<Journal>(Folder::Journal.name(number)).await? else { break };
            if let Some(head) = journal.head {
                return Ok(Some((number, head)));
            }
        }
        Ok(None)
    }

    /// The journals of the stretch that may list needed pieces, in order.
    async fn find_needed(&self, needs: &Needs, whole: Stretch) -> io::Result<Vec<u64>> {
        let mut found = Vec::new();
        let mut open = vec![whole];
        while !open.is_empty() && !self.has_faults() {
            // The smallest stretches come first, so that few heads are in memory.
            let mut batch = open.split_off(open.len().saturating_sub(REQUESTS));
            batch.retain(|stretch| needs.are_between(&stretch.before, &stretch.after));
            let middles = try_join_all(batch.iter().map(|it| self.head_within(&it.journals))).await?;
            for (Stretch { journals, before, after }, middle) in batch.into_iter().zip(middles) {
                let Some((number, head)) = middle else {
                    found.extend(journals);
                    continue;
                };
                let tails = needs.tails_in(&head);
                open.push(Stretch { journals: journals.start..number, before, after: tails.clone() });
                open.push(Stretch { journals: number..journals.end, before: tails, after });
            }
        }
        found.sort_unstable();
        Ok(found)
    }

    /// A head that divides the journals, near their middle.
    async fn head_within(&self, journals: &Range<u64>) -> io::Result<Option<(u64, Head)>> {
        let [distance, _] = head_distances();
        for number in [journals.start.midpoint(journals.end), journals.end.saturating_sub(1)] {
            if number - number % distance <= journals.start {
                continue;
            }
            let head = self.head_up_to(number).await?.filter(|(number, _)| *number > journals.start);
            if head.is_some() {
                return Ok(head);
            }
        }
        Ok(None)
    }
}
