//! Leads each command to the part of the writer that does it, and says what its answer must wait for.
//!
//! Invariant: a command that is not done has stored nothing of its own, so it can be tried again.

use std::time::Duration;

use super::order::Next;
use super::syncs::USUAL_INTERVAL;
use super::{Accepted, Origin, Writer};
use crate::error::Result;
use crate::log::Ticket;
use crate::queue::push_options::Pushed;
use crate::queue::request::{Command, Held, Lack, Push, Reply, Request, Return, Stamp, Take, Taken};
use crate::queue::stored::due::oldest_due_millis;
use crate::queue::stored::list::{self, JobInfo, Query, time_of};
use crate::queue::stored::stats::{self, QueueStats};
use crate::queue::stored::status::Holder;
use crate::sharing::Needs;
use crate::support::mutant::{self, Mutant};

/// A command that has taken effect in memory.
pub(in crate::queue) struct Applied {
    pub(in crate::queue) reply: Reply,
    pub(in crate::queue) needs: Needs,
    /// If there is one, it stands for the sync.
    pub(in crate::queue) ticket: Option<Ticket>,
    pub(in crate::queue) stamp: Option<Stamp>,
}

impl Applied {
    pub(in crate::queue) fn new(reply: Reply, needs: Needs) -> Applied {
        Applied { reply, needs, ticket: None, stamp: None }
    }
}

pub(in crate::queue) enum Tried {
    Done(Applied),
    NoJob,
    /// See [`Next::HeldBack`].
    HeldBack(Duration),
    NoRoom(Lack),
}

impl Origin {
    fn client(self) -> u32 {
        self.caller.map_or(Holder::UNSHARED, |caller| caller.client)
    }
}

impl Writer {
    pub(in crate::queue) fn run(&mut self, command: &Command<'_>, origin: Origin) -> Result<Tried> {
        self.end_late_attempts();
        self.sync_within(self.upkeep_interval);
        let mut tried = match command {
            Command::Push(push) => self.run_push(&push.slices(), origin),
            Command::Request(request) => self.apply(request, origin),
        };
        self.finish_call();
        self.sync_within(origin.interval.unwrap_or(USUAL_INTERVAL));
        if let Ok(Tried::Done(applied)) = &mut tried
            && applied.needs == Needs::Write
            && origin.interval.is_some()
        {
            applied.stamp = Some(self.stamp(&applied.reply));
        }
        tried
    }

    fn apply(&mut self, request: &Request, origin: Origin) -> Result<Tried> {
        let (reply, needs) = match request {
            Request::Take(take) => return self.run_take(*take, origin),
            Request::AwaitJob { is_borrowed, .. } => return self.look_for_job(*is_borrowed, origin),
            Request::Ack(jobs) => return self.run_ack(jobs, origin).map(Tried::Done),
            Request::AckAndTake(held) => self.ack_and_take(*held, origin)?,
            Request::GiveBack(held, how) => {
                self.note_end_of_work(&[*held], origin);
                let needs = if matches!(how, Return::SetAside(_)) { origin.needs() } else { Needs::Write };
                (self.give_back(held, how, origin.is_repeat)?, needs)
            }
            Request::Extend(held) => {
                let reply = self.extend(held);
                self.watch(origin.client(), matches!(reply, Reply::Done).then_some(*held), 0);
                (reply, Needs::Nothing)
            }
            Request::Change(change) => {
                // A client's later `Sync` may reach another owner, who knows nothing of a failed write.
                let needs = if origin.caller.is_some() { Needs::Sync } else { Needs::Nothing };
                (Reply::Number(self.change(change, origin.caller)?), needs)
            }
            Request::Supervise(token) => {
                self.processes.supervise(origin.client(), *token);
                (Reply::Done, Needs::Nothing)
            }
            Request::SeizeLate(token) => {
                let supervisor = self.new_holder(origin, false);
                match self.seize_late(*token, supervisor)? {
                    seized @ Reply::Granted(_) => (seized, Needs::Sync),
                    other => (other, origin.needs()),
                }
            }
            // The id of a job that is not durable could still go to another.
            Request::IdOfKey(key) => {
                (self.id_of_key(key)?.map_or(Reply::Done, Reply::Number), origin.needs())
            }
            Request::Sync => (Reply::Done, Needs::Sync),
            Request::List(query) => (Reply::Jobs(self.list(*query)?), Needs::Nothing),
            Request::Stats => (Reply::Stats(self.stats()?), Needs::Nothing),
            Request::Settings => (Reply::Settings(self.settings), Needs::Nothing),
            Request::NextId => (Reply::Number(self.state.totals.next_id), Needs::Nothing),
        };
        Ok(Tried::Done(Applied::new(reply, needs)))
    }

    fn earlier_push(&self, origin: Origin) -> Option<Pushed> {
        self.earlier_result(origin.caller?).map(Pushed::from_number)
    }

    /// Whether the push would store jobs. Any other need not wait behind earlier pushes.
    pub(in crate::queue) fn needs_room(&mut self, push: &Push<&[u8]>, origin: Origin) -> Result<bool> {
        if push.jobs.is_empty() || self.earlier_push(origin).is_some() {
            return Ok(false);
        }
        self.settings.check_sizes(&push.jobs)?;
        // A job that is set aside frees its key.
        self.end_late_attempts();
        if let Some(key) = &push.options.key
            && self.id_of_key(key)?.is_some()
        {
            return Ok(false);
        }
        self.check_tracking(push).map(|()| true)
    }

    fn run_push(&mut self, push: &Push<&[u8]>, origin: Origin) -> Result<Tried> {
        if let Some(pushed) = self.earlier_push(origin) {
            return Ok(Tried::Done(Applied::new(Reply::Pushed(pushed), origin.needs())));
        }
        self.settings.check_sizes(&push.jobs)?;
        let Accepted { ids, is_new, ticket } = match self.push(push, origin)? {
            Ok(accepted) => accepted,
            Err(lack) => return Ok(Tried::NoRoom(lack)),
        };
        let reply = Reply::Pushed(Pushed { id: ids.start, is_new });
        if !is_new && mutant::on(Mutant::QueueFoundKeyUnsynced) {
            return Ok(Tried::Done(Applied::new(reply, Needs::Nothing)));
        }
        // The push that has stored the key may still wait for its own sync.
        let needs = if ticket.is_some() || !is_new { origin.needs() } else { Needs::Nothing };
        Ok(Tried::Done(Applied { ticket, ..Applied::new(reply, needs) }))
    }

    fn new_holder(&mut self, origin: Origin, is_borrowed: bool) -> Holder {
        let take = match origin.caller {
            Some(caller) => (caller.number & 0xFFFF_FFFF) as u32,
            None => self.processes.next_unshared_take(),
        };
        Holder { client: origin.client(), take, is_borrowed }
    }

    /// Counts the caller among the processes that take jobs.
    pub(in crate::queue) fn note_taking(&mut self, origin: Origin) {
        self.processes.note_asking(origin.client(), self.steady_millis());
    }

    pub(super) fn note_take(&mut self, holder: Holder) {
        if self.processes.has_stale_takes(self.state.running_jobs()) {
            self.processes.keep_only_takes(self.state.running().filter_map(|job| job.status.holder()));
        }
        self.processes.note_take(holder, self.now_millis());
    }

    fn run_take(&mut self, take: Take, origin: Origin) -> Result<Tried> {
        self.note_taking(origin);
        let holder = self.new_holder(origin, take.is_borrowed);
        let batch = self.take(take, holder)?;
        if batch.jobs.is_empty() {
            return Ok(batch.held_back.map_or(Tried::NoJob, Tried::HeldBack));
        }
        self.note_take(holder);
        self.watch(holder.client, batch.jobs.iter().map(Taken::held), 0);
        let needs = if batch.has_unsynced_jobs { batch.needs.max(origin.needs()) } else { batch.needs };
        Ok(Tried::Done(Applied::new(Reply::Taken(batch.jobs), needs)))
    }

    fn look_for_job(&mut self, is_borrowed: bool, origin: Origin) -> Result<Tried> {
        self.note_taking(origin);
        self.follow_clock();
        Ok(match self.next_to_take(Holder { client: origin.client(), take: 0, is_borrowed })? {
            Next::Job { .. } => Tried::Done(Applied::new(Reply::Done, Needs::Nothing)),
            Next::HeldBack(time) => Tried::HeldBack(time),
            Next::Nothing => {
                self.warn_if_takes_stall();
                Tried::NoJob
            }
        })
    }

    fn note_end_of_work(&mut self, jobs: &[Held], origin: Origin) {
        self.unwatch(origin.client(), jobs);
        // After a long job, its worker would otherwise not count until its next take.
        self.note_taking(origin);
    }

    fn run_ack(&mut self, jobs: &[Held], origin: Origin) -> Result<Applied> {
        self.note_end_of_work(jobs, origin);
        let (reply, ticket) = self.ack(jobs, origin.is_repeat)?;
        if mutant::on(Mutant::QueueAckUnsynced) {
            return Ok(Applied::new(reply, Needs::Nothing));
        }
        Ok(Applied { ticket, ..Applied::new(reply, origin.needs()) })
    }

    fn ack_and_take(&mut self, held: Held, origin: Origin) -> Result<(Reply, Needs)> {
        if let late @ Reply::Late(_) = self.run_ack(&[held], origin)?.reply {
            return Ok((late, origin.needs()));
        }
        match self.run_take(Take::ONE, origin) {
            Ok(Tried::Done(Applied { reply: Reply::Taken(jobs), needs, .. })) => {
                return Ok((Reply::Granted(jobs), needs.max(origin.needs())));
            }
            Ok(_) => {}
            Err(error) => tracing::debug!(%error, "the job is acknowledged, and the next take reports this"),
        }
        Ok((Reply::Done, origin.needs()))
    }

    fn list(&mut self, query: Query) -> Result<Vec<JobInfo>> {
        self.follow_clock();
        let mut page = list::page(&self.log, &self.state, query)?;
        self.note_damage(page.damaged)?;
        for job in &mut page.jobs {
            let Some(holder) = self.state.tracked(job.id).and_then(|job| job.status.holder()) else {
                continue;
            };
            job.process_id = self.processes.process_id(holder.client);
            job.taken_at = self.processes.taken_millis(holder).map(time_of);
        }
        Ok(page.jobs)
    }

    fn stats(&mut self) -> Result<QueueStats> {
        self.follow_clock();
        let now_millis = self.now_millis();
        let oldest = self.oldest_millis()?.map(|pushed| stats::age(pushed, now_millis));
        let due_millis = oldest_due_millis(&self.log, &self.state)?;
        let workers = self.state.running().filter_map(|job| Some(job.status.holder()?.client));
        Ok(QueueStats {
            oldest_due: due_millis.map(|due| stats::age(due, now_millis)),
            taking_processes: Some(self.processes.taking(workers, self.steady_millis())),
            ..QueueStats::of(&self.state, oldest)
        })
    }
}
