//! Reads the jobs of a queue page by page, as an iterator or as a stream.
//!
//! Invariants: ids rise, so no job comes twice, however the queue changes between two pages. The jobs that a
//! `size_hint` promises come at once, and without an error.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use super::handle::Handle;
use super::stored::list::{JobInfo, Query};
use crate::error::Result;
use crate::sharing::{Mode, now};

pub(super) struct Cursor {
    /// `None` after the last page, or after an error.
    query: Option<Query>,
    page: std::vec::IntoIter<JobInfo>,
}

impl Cursor {
    pub(super) fn new(query: Query) -> Cursor {
        Cursor { query: Some(query), page: Vec::new().into_iter() }
    }

    pub(super) fn next(
        &mut self,
        read: impl FnOnce(Query) -> Result<Vec<JobInfo>>,
    ) -> Option<Result<JobInfo>> {
        match self.page.next() {
            Some(job) => Some(Ok(job)),
            None => self.begin(read(self.query?)),
        }
    }

    /// The jobs that are already read.
    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.page.len(), None)
    }

    /// Returns the first job of the next page.
    fn begin(&mut self, page: Result<Vec<JobInfo>>) -> Option<Result<JobInfo>> {
        let query = self.query.take()?;
        let first = page.map(|page| {
            self.query = page.last().map(|last| Query { from_id: last.id + 1, ..query });
            self.page = page.into_iter();
            self.page.next()
        });
        first.transpose()
    }
}

pub(super) struct Jobs {
    handle: Arc<Handle>,
    cursor: Cursor,
}

impl Jobs {
    pub(super) fn new(handle: Arc<Handle>, query: Query) -> Jobs {
        Jobs { handle, cursor: Cursor::new(query) }
    }
}

impl Iterator for Jobs {
    type Item = Result<JobInfo>;

    fn next(&mut self) -> Option<Result<JobInfo>> {
        self.cursor.next(|query| now(self.handle.page(query, Mode::Blocking)))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.cursor.size_hint()
    }
}

type Reading = Pin<Box<dyn Future<Output = Result<Vec<JobInfo>>> + Send>>;

pub(super) struct JobStream {
    handle: Arc<Handle>,
    cursor: Cursor,
    reading: Option<Reading>,
}

impl JobStream {
    pub(super) fn new(handle: Arc<Handle>, query: Query) -> JobStream {
        JobStream { handle, cursor: Cursor::new(query), reading: None }
    }
}

impl futures_core::Stream for JobStream {
    type Item = Result<JobInfo>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<JobInfo>>> {
        if let Some(job) = self.cursor.page.next() {
            return Poll::Ready(Some(Ok(job)));
        }
        let Some(query) = self.cursor.query else { return Poll::Ready(None) };
        let handle = self.handle.clone();
        let reading = self
            .reading
            .get_or_insert_with(|| Box::pin(async move { handle.page(query, Mode::Async).await }));
        let page = ready!(reading.as_mut().poll(context));
        self.reading = None;
        Poll::Ready(self.cursor.begin(page))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.cursor.size_hint()
    }
}
