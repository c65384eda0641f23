//! Finds the end of the journal, and writes the next one.
//!
//! Invariant: only the bucket's answer to a conditional write moves the head. So two coordinators cannot both
//! write a journal, and no node frees an entry that the archive lacks. An emptied bucket refuses nothing, so
//! the registry keeps a ceiling for the numbers, and the next writer begins there.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Coordinator, Work, Written};
use crate::archive::bucket::{Folder, Name};
use crate::archive::journal::{Checkpoint, Head, Journal, head_distances, seal};
use crate::archive::reading::index::Archive;
use crate::archive::upkeep::audit::Audit;
use crate::archive::writing::notes::{Notes, Saved, StoredAlarm, listed_writer, unlisted_writer};
use crate::support::lock;
use crate::support::seed::small_in_tests;

/// Going on would prune the newer moments, which may be the only good copy. So the operator decides.
const FOREIGN: &str = "the archive is newer than this data. Either the disk has returned to a snapshot, or \
                       another cluster with this id has run on a copy of a data directory. To go on with this \
                       data, give --archive a new prefix. To get the newer data, restore from the archive";
const JUMP: &[u8] = b"The times of the moments go back in the journal with this number.\n";

/// The end of the journal.
pub(super) struct Position {
    pub(super) next: u64,
    pub(super) head: Head,
    /// Names this coordinator in its journals.
    pub(super) writer: u64,
    /// When the last journal was written, if it has a moment.
    pub(super) last_moment_written: Option<Instant>,
    /// The time of the last moment, by the clock of its coordinator.
    last_millis: Option<u64>,
    /// The logs whose streams a loss has ended, until they have new ones.
    pub(super) dropped: BTreeSet<String>,
    pub(super) notes: Notes,
    /// As the registry has them.
    stored_notes: Option<Vec<u8>>,
    /// Since when this coordinator knows the alarm of the notes.
    pub(super) alarmed: Instant,
    pub(super) audit: Arc<Audit>,
}

/// What the last journals say.
#[derive(Default)]
struct End {
    /// Empty if one of them cannot be read. Then all logs are uploaded again.
    head: Head,
    writer: Option<u64>,
    last_millis: Option<u64>,
}

async fn read_end(archive: &Archive, last: u64) -> io::Result<End> {
    let mut end = End::default();
    let mut newest_first = Vec::new();
    for number in (archive.checkpoint.journal..=last).rev() {
        // The audit reports this one.
        let Some(mut journal) = archive.load::<Journal>(Folder::Journal.name(number)).await? else { break };
        end.writer = end.writer.or(Some(journal.writer));
        end.last_millis = end.last_millis.or(journal.moments.last().map(|moment| moment.millis));
        let head = journal.head.take();
        newest_first.push((number, journal));
        if let Some(head) = head {
            end.head = head;
            newest_first.iter().rev().for_each(|(number, journal)| end.head.apply(*number, journal));
            break;
        }
    }
    end.last_millis = end.last_millis.or(end.head.whole_millis);
    Ok(end)
}

fn overtaken() -> io::Error {
    io::Error::other("another coordinator has written to the archive")
}

impl Coordinator<'_> {
    /// Becomes the writer of the journal.
    pub(super) async fn take_over(&self) -> io::Result<Position> {
        let objects = &self.around.objects;
        objects.announce().await?;
        let archive = Archive::at_checkpoint(objects.clone()).await?;
        let last = objects.last_journal(archive.checkpoint.journal).await?;
        let end = match last {
            Some(last) => read_end(&archive, last).await?,
            None => End::default(),
        };
        // The registry comes second, so that it lists each writer of this cluster that the bucket has shown.
        let (notes, stored_notes) = self.around.notebook.load().await?;
        if end.writer.is_some_and(|writer| notes.is_foreign(writer)) {
            return Err(io::Error::other(FOREIGN));
        }
        let mut position = Position {
            next: last.map_or(notes.ceiling.max(archive.checkpoint.journal), |last| last + 1),
            head: end.head,
            writer: listed_writer(),
            last_moment_written: None,
            last_millis: end.last_millis,
            dropped: BTreeSet::new(),
            notes,
            stored_notes,
            alarmed: Instant::now(),
            audit: Arc::new(Audit::new(objects.clone())),
        };
        self.register(&mut position, end.writer, last.is_none()).await?;
        if last.is_none() && position.next > 0 {
            self.skip_to(&archive, position.next).await?;
        }
        self.inherit(&position.head);
        // This makes the next journal of an earlier coordinator fail.
        self.write_head(&mut position).await?;
        if position.notes.place != Some(self.around.settings.place) {
            position.notes.place = Some(self.around.settings.place);
            self.save_notes(&mut position).await?;
        }
        Ok(position)
    }

    async fn register(
        &self,
        position: &mut Position,
        last_writer: Option<u64>,
        is_empty: bool,
    ) -> io::Result<()> {
        let Position { next, head, writer, notes, .. } = position;
        // The floor can be from another bucket, or from journals that have gone since.
        let lowest_stream = head.tails.values().map(|tail| tail.stream).min().unwrap_or(*next);
        notes.handled.floor = notes.handled.floor.min(lowest_stream);
        if is_empty && notes.place.take() == Some(self.around.settings.place) {
            notes.alarm = Some(StoredAlarm {
                millis: self.now_millis(),
                object: format!("{:032x}/journal", self.around.objects.cluster),
                why: "is empty".to_string(),
                logs: Vec::new(),
                others: 0,
                is_open: true,
            });
        }
        notes.add_writer(*writer, last_writer);
        notes.ceiling = notes.ceiling.max(ceiling_above(*next));
        if self.save_notes(position).await? == Saved::NoRoom {
            position.writer = unlisted_writer();
        }
        Ok(())
    }

    /// Tells the readers that no journal below `first` is missing.
    async fn skip_to(&self, archive: &Archive, first: u64) -> io::Result<()> {
        let objects = &self.around.objects;
        let name = Folder::Checkpoints.name(archive.pruned.map_or(0, |(number, _)| number + 1));
        debug_assert!(first >= archive.checkpoint.journal, "a late pruning could delete the new journals");
        let checkpoint = Checkpoint { journal: first, pages: Vec::new() };
        let is_written = objects.create(name, seal(&objects.path(name), &checkpoint)).await?;
        is_written.then_some(()).ok_or_else(overtaken)
    }

    fn inherit(&self, head: &Head) {
        // A log that was deleted meanwhile still needs the end of its stream.
        lock(&self.known).note_logs(head.tails.keys().chain(head.marks.keys()).cloned());
        // Only two wall clocks tell the age of that moment. So it must not look newer than this node knows it.
        let Some(age) = head.whole_millis.and_then(|millis| self.now_millis().checked_sub(millis)) else {
            return;
        };
        let age = Duration::from_millis(age).max(lock(&self.around.status).lag().age);
        if let Some(begun) = Instant::now().checked_sub(age) {
            self.note_restorable(begun);
        }
    }

    pub(super) async fn save_notes(&self, position: &mut Position) -> io::Result<Saved> {
        self.around.notebook.save(&mut position.stored_notes, &position.notes).await
    }

    /// Writes a journal that has only the head.
    pub(super) async fn write_head(&self, position: &mut Position) -> io::Result<()> {
        let journal = Journal { head: Some(position.head.clone()), ..Journal::default() };
        self.write(position, journal).await
    }

    pub(super) async fn write(&self, position: &mut Position, mut journal: Journal) -> io::Result<()> {
        if position.next >= position.notes.ceiling {
            position.notes.ceiling = ceiling_above(position.next);
            self.save_notes(position).await?;
        }
        let [head_distance, _] = head_distances();
        if position.next.is_multiple_of(head_distance) {
            journal.head = Some(position.head.clone());
        }
        journal.writer = position.writer;
        debug_assert!(
            position.next < position.notes.ceiling,
            "an emptied bucket could get this number again"
        );
        debug_assert!(
            !position.notes.is_foreign(journal.writer),
            "the next coordinator would not know this one"
        );
        debug_assert!(
            journal.bundles.iter().all(|bundle| bundle.name.number == position.next),
            "a pruning would take a bundle for garbage"
        );
        debug_assert!(
            position.head.is_continued_by(&journal),
            "the nodes would free entries that the archive lacks"
        );
        // The marker comes first, so that no reader bisects times that go back.
        let times = position.last_millis.into_iter().chain(journal.moments.iter().map(|it| it.millis));
        if !times.is_sorted() {
            self.insist(Folder::Jumps.name(position.next), JUMP.into()).await?;
        }
        let name = Folder::Journal.name(position.next);
        self.insist(name, seal(&self.around.objects.path(name), &journal)).await?;
        self.set_trouble(Work::Journal, None);

        position.audit.note(position.next, &journal);
        position.head.apply(position.next, &journal);
        position.dropped.retain(|key| !position.head.tails.contains_key(key) && !journal.ended.contains(key));
        position.next += 1;
        position.last_millis = journal.moments.last().map(|moment| moment.millis).or(position.last_millis);
        position.last_moment_written = (!journal.moments.is_empty()).then(Instant::now);
        // Only now may the nodes learn that the archive has these entries.
        self.publish(position);
        Ok(())
    }

    /// A failed write may have taken effect, so only the very same one may follow it.
    async fn insist(&self, name: Name, content: bytes::Bytes) -> io::Result<()> {
        loop {
            match self.around.objects.create(name, content.clone()).await {
                Ok(true) => return Ok(()),
                Ok(false) => return Err(overtaken()),
                Err(error) => self.set_trouble(Work::Journal, Some(error.to_string())),
            }
            sleep(self.around.settings.interval).await;
        }
    }

    /// Shows the position to the polls and to the upkeep.
    pub(super) fn publish(&self, Position { next, head, notes, .. }: &Position) {
        let mut known = lock(&self.known);
        known.archived = Some(head.tails.iter().map(|(key, tail)| (key.clone(), tail.end)).collect());
        known.written = Arc::new(Written { next: *next, head: head.clone(), handled: notes.handled.clone() });
    }
}

/// Each change of the ceiling is an entry of the registry, so it is rare.
fn ceiling_above(journal: u64) -> u64 {
    (journal + 1).next_multiple_of(small_in_tests(64, 4096))
}
