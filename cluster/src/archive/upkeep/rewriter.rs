//! Writes the pages of a new checkpoint, and the bundles that they need.
//!
//! Invariant: the pieces of a stream keep their order. A piece that cannot be read is left out, and the
//! archive notes it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};

use crate::archive::bucket::{Folder, Name};
use crate::archive::journal::{Bundle, Head, Journal, Piece, seal};
use crate::archive::pace::full_bundle_bytes;
use crate::archive::reading::index::Archive;
use crate::archive::reading::pieces::Wanted;
use crate::format::codec::length;
use crate::support::runtime::random;
use crate::support::seed::small_in_tests;

/// Lists the bundles that stay. It copies the needed pieces out of those with garbage, and joins small ones.
/// Otherwise one topic without retention would keep all bundles for ever.
pub(super) struct Rewriter<'a> {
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
    pub(super) fn new(archive: &'a Archive, checkpoint: u64) -> Rewriter<'a> {
        let (waiting, keys, page, pages) = Default::default();
        Rewriter { archive, checkpoint, waiting, keys, bytes: 0, page, pages }
    }

    fn new_name(&self) -> Name {
        Name { random: random(), ..Folder::Kept.name(self.checkpoint) }
    }

    /// Returns the pages that replace all before the journal `end`, which has this `head`.
    pub(super) async fn run(mut self, end: u64, head: &Head) -> io::Result<Vec<Name>> {
        let (mut bundles, mut pieces, full) = (self.archive.bundles(end), 0, full_bundle_bytes() as u64);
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
        debug_assert!(self.waiting.is_empty(), "no page lists these bundles, so they would be deleted");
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
            download.pieces.into_iter().for_each(|(piece, content)| joined.add(piece, &content));
        }
        let (pieces, content) = joined.finish();
        if pieces.is_empty() {
            return Ok(());
        }
        let name = self.new_name();
        self.archive.objects.add(name, content).await?;
        self.list(Bundle { name, pieces }).await
    }

    async fn list(&mut self, bundle: Bundle) -> io::Result<()> {
        debug_assert!(
            bundle.name.folder != Folder::Kept || bundle.name.number <= self.checkpoint,
            "a checkpoint lists an object of a later one"
        );
        self.page.push(bundle);
        let pieces: usize = self.page.iter().map(|bundle| bundle.pieces.len()).sum();
        if pieces < small_in_tests(8, 1 << 15) { Ok(()) } else { self.end_page().await }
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
