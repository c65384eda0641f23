//! The requests of one connection that wait for their turn.
//!
//! Commits in a row begin together, so that they share a sync. `Metadata` requests in a row run
//! together: each can wait for an election, and a client sends many when a leader has failed.
//! Invariant: no request begins while an earlier one of another kind is open.

use std::collections::VecDeque;
use std::mem::discriminant;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, join_all, ready};
use tokio::sync::mpsc;

use crate::api::{Hangup, Reply};
use crate::broker::Share;
use crate::support::limits::SMALL_ANSWER_BYTES;

/// Gives the answer to a request, if it has one.
pub type Replying<'a> = BoxFuture<'a, Result<Option<Reply>, Hangup>>;

pub enum Work<'a> {
    Alone(Replying<'a>),
    /// The batches are queued already, so the future only waits.
    Produce(Replying<'a>),
    /// The outer future queues the commit.
    Commit(BoxFuture<'a, Replying<'a>>),
    Metadata(Replying<'a>),
}

pub struct Pending<W> {
    pub work: W,
    /// Whether the request can take long, and loses nothing if it is dropped.
    pub is_waiting: bool,
    pub _shares: [Share; 2],
}

impl<'a> Pending<Work<'a>> {
    async fn begin(self) -> Pending<Replying<'a>> {
        let work = match self.work {
            Work::Alone(reply) | Work::Produce(reply) => reply,
            Work::Commit(begin) => begin.await,
            Work::Metadata(reply) => ready(reply.await).boxed(),
        };
        Pending { work, is_waiting: self.is_waiting, _shares: self._shares }
    }
}

pub struct Line<'a> {
    begun: VecDeque<Pending<Replying<'a>>>,
    /// The request after `begun`, if it was taken from the queue.
    following: Option<Pending<Work<'a>>>,
    queue: mpsc::UnboundedReceiver<Pending<Work<'a>>>,
}

impl<'a> Line<'a> {
    pub fn new(queue: mpsc::UnboundedReceiver<Pending<Work<'a>>>) -> Line<'a> {
        Line { begun: VecDeque::new(), following: None, queue }
    }

    /// Takes no further request. Those in the queue still come.
    pub fn close(&mut self) {
        self.queue.close();
    }

    /// Sees each `Produce` through, and begins no other request. The client repeats those on another
    /// connection, so a late commit here could undo a newer one.
    pub async fn abandon(mut self) {
        self.close();
        while let Some(row) = self.row().await {
            for pending in row {
                if let Work::Produce(reply) = pending.work {
                    // Nobody can get this answer.
                    let _ = reply.await;
                }
            }
        }
    }

    /// Call this only when the last request is answered.
    pub async fn next(&mut self) -> Option<Pending<Replying<'a>>> {
        if self.begun.is_empty() {
            let row = self.row().await?;
            if row.iter().all(|pending| matches!(pending.work, Work::Metadata(_))) {
                self.begun = join_all(row.into_iter().map(Pending::begin)).await.into();
            } else {
                for pending in row {
                    self.begun.push_back(pending.begin().await);
                }
            }
        }
        self.begun.pop_front()
    }

    /// Joins `reply` with the answers to the `Produce` requests after it that are done, so that they
    /// share a system call and a packet. Also returns the failure that comes after these answers.
    pub fn with_answered(&mut self, reply: Result<Option<Reply>, Hangup>) -> (Reply, Result<(), Hangup>) {
        let (mut replies, mut bytes, mut next) = (Reply::new(), 0, Some(reply));
        while let Some(reply) = next {
            match reply {
                Ok(reply) => {
                    bytes += reply.iter().flatten().map(|chunk| chunk.len()).sum::<usize>();
                    replies.extend(reply.into_iter().flatten());
                }
                Err(hangup) => return (replies, Err(hangup)),
            }
            next = (bytes < SMALL_ANSWER_BYTES / 2).then(|| self.answered()).flatten();
        }
        (replies, Ok(()))
    }

    fn answered(&mut self) -> Option<Result<Option<Reply>, Hangup>> {
        if !self.begun.is_empty() {
            return None;
        }
        self.following = self.following.take().or_else(|| self.queue.try_recv().ok());
        let Work::Produce(reply) = &mut self.following.as_mut()?.work else { return None };
        let reply = reply.now_or_never()?;
        self.following = None;
        Some(reply)
    }

    /// The next request, and those of its kind that wait directly behind it.
    async fn row(&mut self) -> Option<Vec<Pending<Work<'a>>>> {
        let first = match self.following.take() {
            Some(first) => first,
            None => self.queue.recv().await?,
        };
        if matches!(first.work, Work::Alone(_) | Work::Produce(_)) {
            return Some(vec![first]);
        }
        let (kind, mut row) = (discriminant(&first.work), vec![first]);
        while let Ok(next) = self.queue.try_recv() {
            if discriminant(&next.work) != kind {
                self.following = Some(next);
                break;
            }
            row.push(next);
        }
        Some(row)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures_util::future::lazy;

    use super::*;

    #[tokio::test]
    async fn only_commits_in_a_row_and_metadata_in_a_row_overlap() {
        let events = &Mutex::new(String::new());
        let note = move |event: char| events.lock().unwrap().push(event);
        let end = move |kind: char| async move {
            tokio::task::yield_now().await;
            note(kind.to_ascii_uppercase());
            Ok(None)
        };
        let whole = |kind| async move { (note(kind), end(kind).await).1 }.boxed();
        let (queue, queued) = mpsc::unbounded_channel();
        for kind in "aaccmmac".chars() {
            let work = match kind {
                'a' => Work::Alone(whole(kind)),
                'm' => Work::Metadata(whole(kind)),
                _ => Work::Commit(lazy(move |_| (note(kind), end(kind).boxed()).1).boxed()),
            };
            assert!(queue.send(Pending { work, is_waiting: false, _shares: Default::default() }).is_ok());
        }
        let mut line = Line::new(queued);
        line.close();
        while let Some(pending) = line.next().await {
            assert!(pending.work.await.is_ok());
        }
        assert_eq!(*events.lock().unwrap(), "aAaAccCCmmMMaAcC");
    }

    #[tokio::test]
    async fn an_abandoned_line_only_sees_the_producers_through() {
        let events = &Mutex::new(String::new());
        let run = |kind| {
            let reply = async move {
                tokio::task::yield_now().await;
                events.lock().unwrap().push(kind);
                Err(Hangup(String::new()))
            };
            reply.boxed()
        };
        let (queue, queued) = mpsc::unbounded_channel();
        for kind in "apcmqa".chars() {
            let work = match kind {
                'a' => Work::Alone(run(kind)),
                'm' => Work::Metadata(run(kind)),
                'c' => Work::Commit(run(kind).map(|reply| ready(reply).boxed()).boxed()),
                _ => Work::Produce(run(kind)),
            };
            assert!(queue.send(Pending { work, is_waiting: false, _shares: Default::default() }).is_ok());
        }
        Line::new(queued).abandon().await;
        assert_eq!(*events.lock().unwrap(), "pq");
    }

    #[tokio::test]
    async fn answers_to_producers_go_together_up_to_one_that_is_open_or_fails() {
        let reply = |text: &'static str| Ok(Some(vec![text.into()]));
        let done = |reply| Work::Produce(ready(reply).boxed());
        let later = Work::Produce(tokio::task::yield_now().map(move |()| reply("d")).boxed());
        let (other, failed) = (Work::Alone(ready(reply("f")).boxed()), done(Err(Hangup(String::new()))));
        let (queue, queued) = mpsc::unbounded_channel();
        for work in
            [done(reply("a")), done(Ok(None)), done(reply("b")), later, other, failed, done(reply("g"))]
        {
            assert!(queue.send(Pending { work, is_waiting: false, _shares: Default::default() }).is_ok());
        }
        let (mut line, mut writes) = (Line::new(queued), Vec::new());
        for _ in 0..3 {
            let first = line.next().await.unwrap().work.await;
            let (replies, ended) = line.with_answered(first);
            writes.push((String::from_utf8(replies.concat()).unwrap(), ended.is_ok()));
        }
        assert_eq!(writes, [("ab".into(), true), ("d".into(), true), ("f".into(), false)]);
    }
}
