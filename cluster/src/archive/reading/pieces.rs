//! Downloads pieces, several bundles at a time.
//!
//! Invariant: only a piece with the right checksum leaves this module.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::future::ready;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::index::{Archive, Flaw, REQUESTS};
use crate::archive::bucket::{MOST_BYTES, Name};
use crate::archive::journal::{Bundle, Piece};
use crate::support::runtime::spawn;

/// The bytes that are under way, or wait for their turn.
const AHEAD_BYTES: u32 = 40 << 20;

/// Some pieces of a bundle, in their order, each with its bytes there.
#[derive(Debug, Clone)]
pub(in crate::archive) struct Wanted(pub(super) Name, pub(super) Vec<(Piece, Range<u64>)>);

impl Wanted {
    pub(in crate::archive) fn of(bundle: &Bundle, is_wanted: impl Fn(&Piece) -> bool) -> Wanted {
        let places = bundle.places().filter(|(piece, _)| is_wanted(piece));
        Wanted(bundle.name, places.map(|(piece, place)| (piece.clone(), place)).collect())
    }

    fn range(&self) -> Range<u64> {
        self.1.first().map_or(0, |(_, first)| first.start)
            ..self.1.last().map_or(0, |(_, last)| last.end.min(MOST_BYTES))
    }
}

/// Drop this before you ask for the next one.
pub(in crate::archive) struct Download {
    pub(super) name: Name,
    pub(in crate::archive) pieces: Vec<(Piece, Bytes)>,
    /// Whether all wanted pieces are intact.
    pub(super) is_whole: bool,
    _memory: OwnedSemaphorePermit,
}

impl Archive {
    pub(in crate::archive) fn download<'a>(
        &'a self,
        all: BoxStream<'a, io::Result<Wanted>>,
    ) -> BoxStream<'a, io::Result<Download>> {
        let memory = Arc::new(Semaphore::new(AHEAD_BYTES as usize));
        let begun = all.try_filter(|wanted| ready(!wanted.range().is_empty())).and_then(move |wanted| {
            let (memory, range) = (memory.clone(), wanted.range());
            async move {
                let bytes = u32::try_from(range.end - range.start).unwrap_or(u32::MAX).min(AHEAD_BYTES);
                let permit = memory.acquire_many_owned(bytes).await.map_err(io::Error::other)?;
                // A task goes on while the caller writes to its disk.
                let getting = spawn(self.objects.bucket.get(self.objects.path(wanted.0), range));
                Ok(async move { Ok(self.check(wanted, getting.await??, permit)) })
            }
        });
        begun.try_buffered(REQUESTS).boxed()
    }

    fn check(&self, wanted: Wanted, content: Option<Bytes>, _memory: OwnedSemaphorePermit) -> Download {
        let (start, why) =
            (wanted.range().start, if content.is_some() { Flaw::Damaged } else { Flaw::Missing });
        let (Wanted(name, places), content) = (wanted, content.unwrap_or_default());
        self.read.fetch_add(content.len() as u64, Ordering::Relaxed);
        let mut download = Download { name, pieces: Vec::new(), is_whole: true, _memory };
        for (piece, place) in places {
            let [first, end] =
                [place.start, place.end].map(|at| usize::try_from(at - start).unwrap_or(usize::MAX));
            match content.get(first..end).filter(|bytes| crc32fast::hash(bytes) == piece.checksum) {
                Some(bytes) => download.pieces.push((piece, content.slice_ref(bytes))),
                None => {
                    self.note(name, why.clone(), Some(&piece));
                    download.is_whole = false;
                }
            }
        }
        download
    }
}
