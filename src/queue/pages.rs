//! Reads the jobs of a queue page by page, as an iterator or as a stream.
//!
//! Invariant: ids rise, so no job comes twice, however the queue changes between two pages.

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

pub(super) fn iterator(handle: Arc<Handle>, query: Query) -> impl Iterator<Item = Result<JobInfo>> + Send {
    let mut cursor = Cursor::new(query);
    std::iter::from_fn(move || cursor.next(|query| now(handle.page(query, Mode::Blocking))))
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
}
