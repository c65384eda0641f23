//! Leads each command to the part of the writer that does it, and says what its answer must wait for.
//!
//! Invariant: a command that is not done has stored nothing of its own, so it can be tried again.

use std::time::Duration;

use super::attempts::Attempts;
use super::ledger::Ledger;
use super::order::Next;
use super::plan::Load;
use super::push::{Accepted, Pushing};
use super::syncs::{self, USUAL_INTERVAL};
use super::take::{self, Taking};
use super::{Origin, Writer, changes, keys, limit, lookup, losses, recovered, supervision};
use crate::error::Result;
use crate::log::Ticket;
use crate::queue::push_options::Pushed;
use crate::queue::request::{Command, Held, Lack, Push, Reply, Request, Stamp, Take, Taken};
use crate::queue::stored::list::{self, JobInfo, JobState, Query, time_of};
use crate::queue::stored::record;
use crate::queue::stored::stats::{self, QueueStats};
use crate::queue::stored::status::Holder;
use crate::sharing::Needs;
use crate::support::mutant::{self, Mutant};

/// An event loop can spare the time to copy this much.
const MOST_QUICK_BYTES: u64 = 64 << 10;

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

impl Writer {
    fn pushing(&mut self) -> Pushing<'_> {
        let Writer { ledger, upkeep, attempts, .. } = self;
        Pushing { ledger, upkeep, attempts }
    }

    fn taking(&mut self) -> Taking<'_> {
        let Writer { ledger, upkeep, attempts, order, .. } = self;
        Taking { ledger, upkeep, attempts, order }
    }

    pub(in crate::queue) fn run(&mut self, command: &Command<'_>, origin: Origin) -> Result<Tried> {
        self.attempts.end_late_attempts(&mut self.ledger, &mut self.upkeep);
        self.syncs.note_upkeep(&self.ledger);
        if origin.interval.is_some() {
            let new_jobs = if let Command::Push(push) = command { push.jobs.len() as u64 } else { 0 };
            self.ids.reserve(&mut self.ledger, new_jobs);
        }
        let mut tried = match command {
            Command::Push(push) => self.run_push(push, origin),
            Command::Request(request) => self.apply(request, origin),
        };
        self.finish_call();
        self.syncs.sync_within(&self.ledger, origin.interval.unwrap_or(USUAL_INTERVAL));
        if let Ok(Tried::Done(applied)) = &mut tried
            && applied.needs == Needs::Write
            && origin.interval.is_some()
        {
            if self.ids.cover_all(&self.ledger) {
                applied.stamp = Some(syncs::stamp(&self.ledger, &applied.reply));
            } else {
                applied.needs = Needs::Sync;
            }
        }
        tried
    }

    fn apply(&mut self, request: &Request, origin: Origin) -> Result<Tried> {
        let Writer { ledger, upkeep, attempts, .. } = self;
        let (reply, needs) = match request {
            Request::Take(take) => return self.run_take(*take, origin),
            Request::AwaitJob { is_borrowed, .. } => return self.look_for_job(*is_borrowed, origin),
            Request::Ack(jobs) => return self.run_ack(jobs, origin).map(Tried::Done),
            Request::AckAndTake(held) => self.ack_and_take(*held, origin)?,
            Request::GiveBack(held, how) => {
                note_end_of_work(ledger, attempts, &[*held], origin);
                let needs = if how.must_be_durable() { origin.needs() } else { Needs::Write };
                (attempts.give_back(ledger, upkeep, held, how, origin.is_repeat)?, needs)
            }
            Request::Extend(held) => {
                let reply = attempts.extend(ledger, held);
                let extended = matches!(reply, Reply::Done).then_some(*held);
                supervision::watch(ledger, attempts, origin.client(), extended, 0);
                (reply, Needs::Nothing)
            }
            Request::Change(change) => {
                // A client's later `Sync` may reach another owner, who knows nothing of a failed write.
                let needs = if origin.caller.is_some() { Needs::Sync } else { Needs::Nothing };
                (Reply::Number(changes::change(ledger, upkeep, attempts, change, origin.caller)?), needs)
            }
            Request::Supervise(token) => {
                attempts.processes.supervise(origin.client(), *token);
                (Reply::Done, Needs::Nothing)
            }
            Request::SeizeLate(token) => {
                let supervisor = new_holder(attempts, origin, false);
                match supervision::seize_late(ledger, upkeep, attempts, *token, supervisor)? {
                    seized @ Reply::Granted(_) => (seized, Needs::Sync),
                    other => (other, origin.needs()),
                }
            }
            // The id of a job that is not durable could still go to another.
            Request::IdOfKey(key) => {
                (keys::id_of_key(ledger, key)?.map_or(Reply::Done, Reply::Number), origin.needs())
            }
            Request::DismissLosses => {
                upkeep.checkpoints().accept_loss_before(ledger, u64::MAX)?;
                // An opening takes a loss that no checkpoint has for a new one.
                upkeep.checkpoints().write_if_changed(ledger)?;
                losses::dismiss(ledger)?;
                (Reply::Done, Needs::Sync)
            }
            Request::Recover(record) => {
                (Reply::Number(recovered::recover(&mut self.pushing(), record)?.into()), Needs::Sync)
            }
            Request::Sync => (Reply::Done, Needs::Sync),
            Request::List(query) => (Reply::Jobs(self.list(*query)?), Needs::Nothing),
            Request::Stats => (Reply::Stats(self.stats()?), Needs::Nothing),
            Request::Settings => (Reply::Settings(ledger.settings()), Needs::Nothing),
            Request::NextId => (Reply::Number(ledger.state().totals.next_id), Needs::Nothing),
        };
        Ok(Tried::Done(Applied::new(reply, needs)))
    }

    fn earlier_push(&self, origin: Origin) -> Option<Pushed> {
        self.ledger.state().receipts.result_of(origin.caller?).map(Pushed::from_number)
    }

    /// Whether the push would store jobs. Any other need not wait behind earlier pushes.
    pub(in crate::queue) fn needs_room(&mut self, push: &Push<'_>, origin: Origin) -> Result<bool> {
        if push.jobs.is_empty() || self.earlier_push(origin).is_some() {
            return Ok(false);
        }
        self.ledger.settings().check_sizes(&push.jobs)?;
        // A job that is set aside frees its key.
        self.attempts.end_late_attempts(&mut self.ledger, &mut self.upkeep);
        if let Some(key) = &push.options.key
            && keys::id_of_key(&mut self.ledger, key)?.is_some()
        {
            return Ok(false);
        }
        limit::check_tracking(&self.ledger, push).map(|()| true)
    }

    /// Whether this push, and the upkeep around it, would only add a few records to the log.
    pub(in crate::queue) fn is_quick(&self, push: &Push<'_>) -> bool {
        let sizes = push.jobs.iter().map(|job| record::stored_bytes(job.len()));
        let load = sizes.fold(Load::default(), Load::with_job);
        let Writer { ledger, upkeep, ids, .. } = self;
        load.bytes <= MOST_QUICK_BYTES
            && !push.options.has_priority_or_key()
            && ids.cover_with(ledger, load.jobs)
            && ledger.reserve.is_whole_for(ledger.contents(), load)
            && upkeep.stays_idle_after(ledger, load.bytes)
            && !self.time_to_next_expiry().is_zero()
    }

    fn run_push(&mut self, push: &Push<'_>, origin: Origin) -> Result<Tried> {
        if let Some(pushed) = self.earlier_push(origin) {
            return Ok(Tried::Done(Applied::new(Reply::Pushed(pushed), origin.needs())));
        }
        self.ledger.settings().check_sizes(&push.jobs)?;
        let Accepted { ids, is_new, ticket } = match self.pushing().push(push, origin)? {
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

    /// Counts the caller among the processes that take jobs.
    pub(in crate::queue) fn note_taking(&mut self, origin: Origin) {
        self.attempts.processes.note_asking(origin.client(), self.ledger.steady_millis());
    }

    fn run_take(&mut self, take: Take, origin: Origin) -> Result<Tried> {
        self.note_taking(origin);
        let holder = new_holder(&mut self.attempts, origin, take.is_borrowed);
        let batch = self.taking().take(take, holder)?;
        if batch.jobs.is_empty() {
            return Ok(batch.held_back.map_or(Tried::NoJob, Tried::HeldBack));
        }
        self.attempts.note_take(&self.ledger, holder);
        supervision::watch(
            &self.ledger,
            &mut self.attempts,
            holder.client,
            batch.jobs.iter().map(Taken::held),
            0,
        );
        let needs = if batch.has_unsynced_jobs { batch.needs.max(origin.needs()) } else { batch.needs };
        Ok(Tried::Done(Applied::new(Reply::Taken(batch.jobs), needs)))
    }

    fn look_for_job(&mut self, is_borrowed: bool, origin: Origin) -> Result<Tried> {
        self.note_taking(origin);
        self.attempts.follow_clock(&mut self.ledger, &mut self.upkeep);
        Ok(match self.taking().next_to_take(Holder { client: origin.client(), take: 0, is_borrowed })? {
            Next::Job { .. } => Tried::Done(Applied::new(Reply::Done, Needs::Nothing)),
            Next::HeldBack(time) => Tried::HeldBack(time),
            Next::Nothing => {
                take::warn_if_takes_stall(&mut self.ledger);
                Tried::NoJob
            }
        })
    }

    fn run_ack(&mut self, jobs: &[Held], origin: Origin) -> Result<Applied> {
        note_end_of_work(&self.ledger, &mut self.attempts, jobs, origin);
        let (reply, ticket) =
            self.attempts.ack(&mut self.ledger, &mut self.upkeep, jobs, origin.is_repeat)?;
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
        self.attempts.follow_clock(&mut self.ledger, &mut self.upkeep);
        let mut page = list::page(&self.ledger.log, self.ledger.state(), query)?;
        lookup::note_damage(&mut self.ledger, page.damaged)?;
        for job in page.jobs.iter_mut().filter(|job| job.state == JobState::Running) {
            let Some(holder) = self.ledger.state().tracked(job.id).and_then(|job| job.status.holder()) else {
                continue;
            };
            job.process_id = self.attempts.processes.process_id(holder.client);
            job.taken_at = self.attempts.processes.taken_millis(holder).map(time_of);
        }
        Ok(page.jobs)
    }

    fn stats(&mut self) -> Result<QueueStats> {
        self.attempts.follow_clock(&mut self.ledger, &mut self.upkeep);
        let now_millis = self.ledger.now_millis();
        loop {
            let jobs = self.ledger.state().jobs();
            let (stats, damaged) = stats::with_ages(&self.ledger.log, self.ledger.state(), now_millis)?;
            lookup::note_damage(&mut self.ledger, damaged)?;
            if self.ledger.state().jobs() == jobs {
                let taking = self.attempts.processes.taking(self.workers(), self.ledger.steady_millis());
                return Ok(QueueStats { taking_processes: Some(taking), ..stats });
            }
        }
    }
}

fn new_holder(attempts: &mut Attempts, origin: Origin, is_borrowed: bool) -> Holder {
    let take = match origin.caller {
        Some(caller) => (caller.number & 0xFFFF_FFFF) as u32,
        None => attempts.processes.next_unshared_take(),
    };
    Holder { client: origin.client(), take, is_borrowed }
}

fn note_end_of_work(ledger: &Ledger, attempts: &mut Attempts, jobs: &[Held], origin: Origin) {
    supervision::unwatch(attempts, origin.client(), jobs);
    // After a long job, its worker would otherwise not count until its next take.
    attempts.processes.note_asking(origin.client(), ledger.steady_millis());
}
