//! Takes the steps of a story: what clients and an operator do of their own will, and the faults.
//!
//! Invariant: a step refuses what no operator could survive, such as the loss of the last machine. So a
//! shorter story is still one whose failure counts.

pub mod faults;
pub mod floods;
pub mod members;
mod old_copies;
pub mod overlaps;
mod requests;

use std::time::Duration;

use tokio::time::sleep;

use super::archive;
use super::clients::producer::Producer;
use super::dice::{self, millis, pick};
use super::judge::{Verdict, audit};
use super::recovery;
use super::story::Step;
use super::world::{State, World, address, seconds};
use overlaps::{Action, going_on, is_compacting};

pub async fn take(world: &mut World, step: Step) -> Verdict {
    world.warnings();
    world.note_starts();
    archive::steps::note_settings(world);
    world.history.add_step(step.clone());
    // A repair meets the files as the last fault has left them.
    let action = Action::of(&step).filter(|action| *action != Action::Heal);
    if action.is_some() {
        world.going_on = going_on(world);
        world.is_request_open = false;
        world.is_reconfigured = false;
    }
    world.is_judged = false;
    world.is_disturbed |= matches!(step, Step::Fault(_) | Step::Clock { .. } | Step::Add(_));

    let numbers = world.stream(&step.to_string());
    let has_acted = dice::scope(numbers, Box::pin(act(world, step))).await?;
    if let Some(action) = action.filter(|_| has_acted) {
        world.count_overlaps(action);
    }
    world.members.owners.borrow().verdict()?;
    world.model.borrow_mut().violation.take().map_or(Ok(()), Err)
}

/// Returns whether the step has done anything.
async fn act(world: &mut World, step: Step) -> Verdict<bool> {
    let bootstrap = world.client().bootstrap;
    match step {
        Step::Produce => world.traffic.produce(&bootstrap),
        Step::Consume(one_in) => world.traffic.consume(&bootstrap, one_in),
        Step::Rounds(count) => rounds(world, count).await,
        Step::Write => write(world).await,
        Step::Send { log, keys, length } => return Ok(send(world, &log, keys, length).await.is_some()),
        Step::Wait(millis) => sleep(Duration::from_millis(millis)).await,
        Step::AwaitPass => wait_until(|| is_compacting(world)).await,
        Step::AwaitEndOfPass => {
            let before = finished_passes(world);
            wait_until(|| finished_passes(world) > before).await;
        }
        Step::Impatience(millis) => world.next_patience = Some(Duration::from_millis(millis)),
        Step::Ask(request) => return Ok(requests::ask(world, request).await),
        Step::Declare { topic, partitions, cleanup } => {
            requests::declare(world, topic, partitions, cleanup).await
        }
        Step::BackUp(machines) => return Ok(recovery::back_up_all(world, &machines).await),
        Step::Trial | Step::Restore if world.backups.is_empty() => return Ok(false),
        Step::Trial => recovery::trial(world).await?,
        Step::Restore => {
            recovery::restore_after_disaster(world).await?;
            audit::after_healing(world).await?;
        }
        Step::Rewind
        | Step::RewindToNewest
        | Step::RewindToEach
        | Step::Verify
        | Step::AwaitArchive
        | Step::StopAll(_)
        | Step::KeepLess(_)
        | Step::Bucket(_)
        | Step::Harm(_)
        | Step::Clock { .. } => return archive::steps::take(world, step).await,
        Step::Member(name, step) => return Ok(members::take(world, name, step)),
        Step::Flood(excess) => return floods::flood(world, excess).await,
        Step::OldCopy(machine) => return old_copies::put_back(world, machine).await,
        Step::Fault(fault) => return Ok(faults::cause(world, fault).await),
        Step::EndFaults => {
            world.history.note("the faults end");
            faults::end(world);
        }
        Step::Rest => return audit::at_rest(world).await,
        Step::Heal => audit::after_healing(world).await?,
        step => return Ok(on_machines(world, step).await),
    }
    Ok(true)
}

async fn rounds(world: &World, count: usize) {
    for _ in 0..count {
        world.traffic.produce(&world.client().bootstrap);
        world.traffic.idle().await;
    }
}

/// Lets the producers work, and a pass end.
pub async fn write(world: &World) {
    rounds(world, 3).await;
    sleep(seconds(3)).await;
}

async fn send(world: &World, log: &str, (first, end): (usize, usize), length: Option<usize>) -> Option<()> {
    let mut producer = Producer::new('s', world.client(), world.model.clone());
    let all = producer.client.metadata().await.ok()?.partitions;
    let partition = all.iter().find(|partition| partition.name() == log)?;
    let records: Vec<_> = (first..end).map(|key| (key, length)).collect();
    for batch in records.chunks(5) {
        producer.send(partition, batch).await.ok()?;
    }
    Some(())
}

/// A pass is short, so this looks often.
async fn wait_until(is_so: impl Fn() -> bool) {
    for _ in 0..200 {
        if is_so() {
            return;
        }
        sleep(Duration::from_millis(10)).await;
    }
}

fn finished_passes(world: &World) -> u64 {
    let logs = world.nodes().into_iter().flat_map(|node| node.status().logs);
    logs.filter_map(|log| log.compaction).map(|compaction| compaction.passes).sum()
}

/// Returns whether the step has done anything.
async fn on_machines(world: &mut World, step: Step) -> bool {
    let is_in = |machine: usize, state| world.machines[machine].state == state;
    match step {
        Step::Add(machine) if is_in(machine, State::Unused) => world.join(machine, ""),
        Step::Start(machine) if is_in(machine, State::Stopped) => world.start(machine),
        Step::Stop(machine) if is_in(machine, State::Running) => drop(world.stop(&[machine]).await),
        Step::Upgrade(machine)
            if is_in(machine, State::Running) && world.machines[machine].level.is_some() =>
        {
            world.history.note(format!("upgrade node {machine}"));
            world.machines[machine].level = None;
            world.stop(&[machine]).await;
            world.start(machine);
        }
        Step::InterruptBackup(machine) if is_in(machine, State::Running) => {
            recovery::interrupt_backup(world, machine, "/backup").await;
        }
        Step::SetFactor(factor) => {
            let Some(contact) = pick(&world.contacts()) else { return false };
            let line = format!("stonelogd set-factor a {factor} --server {}", address(contact));
            return world.run(0, &line, seconds(4)).await.code == 0;
        }
        Step::Remove(machine) => return remove(world, machine, "").await,
        Step::CancelRemoval(machine) => return remove(world, machine, "--cancel").await,
        _ => return false,
    }
    true
}

async fn remove(world: &mut World, machine: usize, flag: &str) -> bool {
    let mut contacts = world.contacts();
    contacts.retain(|contact| *contact != machine && world.machines[*contact].is_staying_member());
    let Some(contact) = pick(&contacts).filter(|_| world.survivors().contains(&machine)) else {
        return false;
    };
    world.machines[machine].is_leaving = true;
    world.machines[machine].is_live = false;
    world.archive.may_hide_deletion = true;
    let line = format!("stonelogd remove {machine} {flag} --server {}", address(contact));
    if world.run(0, &line, millis(100, 6000)).await.output.contains("Stop it now") {
        world.wipe(machine, State::Unused);
    }
    true
}
