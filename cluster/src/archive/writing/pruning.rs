//! Replaces the expired journals with a checkpoint, and deletes what no moment needs any more.
//!
//! Invariant: a checkpoint lists only objects of the one before, of later journals, or with its own number.
//! So what one has dropped stays garbage, however late and however often it is deleted. Checkpoints are never
//! deleted, so that of two prunings at once only one succeeds.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};

use crate::archive::bucket::{Folder, Name, Objects};
use crate::archive::journal::{Bundle, Checkpoint, Head, Journal, Piece, bundle_bytes, seal};
use crate::archive::reading::index::{Archive, back_to_head};
use crate::archive::reading::pieces::Wanted;
use crate::format::codec::length;
use crate::support::compaction::millis;
use crate::support::runtime::random;
use crate::support::seed::small_in_tests;

/// S3 deletes this many objects with one request.
const DELETIONS: usize = 1000;

fn refusal(object: &str) -> io::Error {
    io::Error::other(format!("{object} is damaged or missing. Run `stonelogd verify`"))
}

fn refuse_damage(archive: &Archive) -> io::Result<()> {
    archive.damage().first().map_or(Ok(()), |damage| Err(refusal(&damage.object)))
}

/// Garbage stays for one `pause`, because a restore may be reading it. Only the bucket's clock counts, so a
/// wrong clock of a node deletes nothing.
pub(super) async fn prune(objects: &Objects, keep: Duration, pause: Duration) -> io::Result<()> {
    let archive = Archive::without_sizes(objects.clone()).await?;
    refuse_damage(&archive)?;
    let now = archive.journals.last().map_or(0, |(_, millis)| *millis);
    match archive.pruned {
        Some((_, then)) if now.saturating_sub(then) < millis(pause) / 2 => return Ok(()),
        Some((number, _)) => delete_garbage(&archive, number).await?,
        None => {}
    }
    let expired = archive.journals.iter().take_while(|(_, then)| now.saturating_sub(*then) > millis(keep));
    let Some((last, _)) = expired.last().copied() else { return Ok(()) };
    let mut journals = back_to_head(objects, last).await?.map_err(|name| refusal(&objects.path(name)))?;
    let Some((journal, Journal { head: Some(head), .. })) = journals.pop() else { return Ok(()) };
    if journal <= archive.checkpoint.journal {
        return Ok(());
    }
    let name = Folder::Checkpoints.name(archive.pruned.map_or(0, |(number, _)| number + 1));
    let pages = Rewriter::new(&archive, name.number).run(journal, &head).await?;
    refuse_damage(&archive)?;
    objects.create(name, seal(&objects.path(name), &Checkpoint { journal, pages })).await.map(drop)
}

/// Prunes as a deposed coordinator does, which has not noticed that yet.
///
/// # Errors
/// Fails if the bucket does, or if another pruning has deleted what this one reads.
#[cfg(feature = "_sim")]
pub async fn prune_as_rival(archive: &Archive, keep: Duration) -> io::Result<()> {
    prune(&archive.objects, keep, Duration::ZERO).await
}

async fn delete_garbage(archive: &Archive, checkpoint: u64) -> io::Result<()> {
    let objects = &archive.objects;
    let first = archive.checkpoint.journal;
    let mut needed: BTreeSet<Name> =
        archive.bundles(first).map_ok(|bundle| bundle.name).try_collect().await?;
    needed.extend(&archive.checkpoint.pages);
    refuse_damage(archive)?;
    for (folder, end) in [(Folder::Bundles, first), (Folder::Kept, checkpoint + 1), (Folder::Journal, first)]
    {
        let mut listed = objects.list(folder);
        let mut garbage = Vec::new();
        while let Some((name, _)) = listed.try_next().await? {
            if name.number < end && !needed.contains(&name) {
                garbage.push(objects.path(name));
            }
            if garbage.len() == DELETIONS {
                objects.bucket.delete(std::mem::take(&mut garbage)).await?;
            }
        }
        objects.bucket.delete(garbage).await?;
    }
    Ok(())
}

/// Lists the bundles that stay. It copies the needed pieces out of those with garbage, and joins small ones.
/// Otherwise one topic without retention would keep all bundles for ever.
struct Rewriter<'a> {
    archive: &'a Archive,
    checkpoint: u64,
    /// The bundles that will become one, and the logs and the size of their needed pieces.
    waiting: Vec<Bundle>,
    keys: BTreeSet<String>,
    bytes: u64,
    page: Vec<Bundle>,
    pages: Vec<Name>,
}

impl<'a> Rewriter<'a> {
    fn new(archive: &'a Archive, checkpoint: u64) -> Rewriter<'a> {
        let (waiting, keys, page, pages) = Default::default();
        Rewriter { archive, checkpoint, waiting, keys, bytes: 0, page, pages }
    }

    fn new_name(&self) -> Name {
        Name { random: random(), ..Folder::Kept.name(self.checkpoint) }
    }

    /// Returns the pages that replace all before the journal `end`, which has this `head`.
    async fn run(mut self, end: u64, head: &Head) -> io::Result<Vec<Name>> {
        let (mut bundles, mut pieces, full) = (self.archive.bundles(end), 0, bundle_bytes() as u64);
        while let Some(bundle) = bundles.try_next().await? {
            let needed: Vec<&Piece> = bundle.pieces.iter().filter(|piece| head.needs(piece)).collect();
            if needed.len() == bundle.pieces.len() && bundle.bytes() >= full / 2 {
                // The pieces of a stream must keep their order.
                if needed.iter().any(|piece| self.keys.contains(&piece.key)) {
                    self.join(head).await?;
                }
                self.list(bundle).await?;
            } else if !needed.is_empty() {
                self.keys.extend(needed.iter().map(|piece| piece.key.clone()));
                self.bytes += needed.iter().map(|piece| u64::from(piece.bytes)).sum::<u64>();
                pieces = bundle.pieces.len() + if self.waiting.is_empty() { 0 } else { pieces };
                self.waiting.push(bundle);
                if self.bytes >= full || pieces >= 1 << 16 {
                    self.join(head).await?;
                }
            }
        }
        self.join(head).await?;
        self.end_page().await.map(|()| self.pages)
    }

    async fn join(&mut self, head: &Head) -> io::Result<()> {
        let waiting = std::mem::take(&mut self.waiting);
        (self.keys, self.bytes) = Default::default();
        match &waiting[..] {
            [] => return Ok(()),
            [only] if only.pieces.iter().all(|piece| head.needs(piece)) => {
                return self.list(only.clone()).await;
            }
            _ => {}
        }
        let wanted: Vec<_> =
            waiting.iter().map(|bundle| Ok(Wanted::of(bundle, |piece| head.needs(piece)))).collect();
        let mut downloads = self.archive.download(futures_util::stream::iter(wanted).boxed());
        let mut joined = Joined::default();
        while let Some(download) = downloads.try_next().await? {
            refuse_damage(self.archive)?;
            download.pieces.into_iter().for_each(|(piece, content)| joined.add(piece, &content));
        }
        let (name, (pieces, content)) = (self.new_name(), joined.finish());
        self.archive.objects.add(name, content).await?;
        self.list(Bundle { name, pieces }).await
    }

    async fn list(&mut self, bundle: Bundle) -> io::Result<()> {
        self.page.push(bundle);
        let pieces: usize = self.page.iter().map(|bundle| bundle.pieces.len()).sum();
        if pieces < small_in_tests(8, 2048) { Ok(()) } else { self.end_page().await }
    }

    async fn end_page(&mut self) -> io::Result<()> {
        let (objects, name) = (&self.archive.objects, self.new_name());
        let page = Journal { bundles: std::mem::take(&mut self.page), ..Journal::default() };
        self.pages.push(name);
        objects.add(name, seal(&objects.path(name), &page)).await
    }
}

/// The pieces of each log, in their order. Consecutive entries become one piece.
#[derive(Default)]
struct Joined(BTreeMap<String, Vec<(Piece, Vec<u8>)>>);

impl Joined {
    fn add(&mut self, piece: Piece, content: &[u8]) {
        let all = self.0.entry(piece.key.clone()).or_default();
        match all.last_mut().filter(|(last, _)| !last.is_base && !piece.is_base && last.end == piece.first) {
            Some((last, bytes)) => {
                *last = Piece { first: last.first, ..piece };
                bytes.extend(content);
            }
            None => all.push((piece, content.to_vec())),
        }
    }

    fn finish(self) -> (Vec<Piece>, Bytes) {
        let (mut pieces, mut content) = (Vec::new(), Vec::new());
        for (piece, bytes) in self.0.into_values().flatten() {
            pieces.push(Piece { bytes: length(bytes.len()), checksum: crc32fast::hash(&bytes), ..piece });
            content.extend(bytes);
        }
        (pieces, content.into())
    }
}
