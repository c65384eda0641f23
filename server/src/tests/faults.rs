//! The faults of machines, disks and the network.
//!
//! Invariant: a fault lasts until a later step ends it, so that it meets the steps in between.

use std::time::Duration;

use stonelog::disk::sim::Fault as DiskFault;
use tokio::time::sleep;

use super::aim;
use super::archive::bucket::Condition;
use super::dice::{below, chance, millis, pick};
use super::disks::{self, Damage};
use super::world::{MACHINES, State, World};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    Kill,
    PowerCut,
    TornWrite,
    Blackout,
    Pause,
    CutOff,
    OneWay,
    Split,
    Lossy,
    SlowDisk,
    FailedSync,
    FullDisk,
    LostMachine,
    Damage,
}

pub async fn cause(world: &mut World, fault: Fault) -> Option<()> {
    let stops = [Fault::Kill, Fault::PowerCut, Fault::TornWrite, Fault::LostMachine].contains(&fault);
    let machine = match fault {
        _ if stops && aim::spares_majority(world) => return None,
        Fault::LostMachine => aim::machine(world, world.survivors())?,
        _ => aim::machine(world, world.running())?,
    };
    let (disk, other) = (world.disk(machine), pick(&world.running())?);
    if fault == Fault::LostMachine {
        world.survivors().into_iter().find(|other| {
            *other != machine && world.machines[*other].has_joined && !world.machines[*other].is_leaving
        })?;
    }
    world.history.note(format!("{fault:?} at node {machine}"));
    let is_wide = [Fault::OneWay, Fault::Split, Fault::Lossy].contains(&fault);
    (1..=MACHINES)
        .filter(|hit| is_wide || *hit == machine)
        .for_each(|hit| world.machines[hit].is_live = false);
    match fault {
        Fault::Kill | Fault::PowerCut => world.crash(machine, fault == Fault::PowerCut),
        Fault::TornWrite => {
            disk.crash_mid_write(true);
            disk.crash_at_mutation(1 + below(20) as u64);
            sleep(millis(10, 200)).await;
            world.crash(machine, true);
        }
        Fault::Blackout => {
            let all = world.running();
            all.iter().for_each(|machine| world.crash(*machine, true));
            all.iter().for_each(|machine| world.start(*machine));
        }
        Fault::Pause => world.tasks(machine)?.stop(),
        Fault::CutOff => world.network.split(MACHINES, |node| node == machine),
        Fault::OneWay => world.network.block(machine, other),
        Fault::Split => world.network.split(MACHINES, |node| node == machine || node == other),
        Fault::Lossy => world.network.set_loss(5 + below(30) as u64),
        Fault::SlowDisk => world.tasks(machine)?.slow_disk(millis(50, 300)),
        Fault::FailedSync => disk.inject(DiskFault::sync_error(1 + below(5) as u64)),
        Fault::FullDisk => disk.set_capacity(Some(disk.used_bytes() + below(64 << 10) as u64)),
        Fault::LostMachine => {
            world.wipe(machine, State::Lost);
            world.is_damaged = true;
        }
        Fault::Damage => damage(world, machine)?,
    }
    Some(())
}

/// Kills the nodes with one copy or all copies of a log, damages those, and starts the nodes again.
fn damage(world: &mut World, machine: usize) -> Option<()> {
    use Damage::*;
    let (mut logs, is_any, is_everywhere) = (disks::logs(&world.disk(machine)), chance(3), chance(2));
    logs.retain(|log| is_any || disks::is_partition(log));
    let log = if is_any || chance(2) { pick(&logs)? } else { logs.first()?.clone() };
    let damage = match below(4) {
        0 => NewestOfKind(below(60)),
        1 => LastSurvivors,
        _ => pick(&[
            AnyEntry,
            RecentEntry,
            LastEntry,
            Manifest,
            State(pick(&["snapshot", "checkpoint"])?),
            Directory,
        ])?,
    };
    let mut hit = world.running();
    hit.retain(|other| *other == machine || is_everywhere && disks::logs(&world.disk(*other)).contains(&log));
    spoil(world, hit, &log, damage);
    Some(())
}

pub fn spoil(world: &mut World, hit: Vec<usize>, log: &str, damage: Damage) {
    world.history.note(format!("damage hits {damage:?} of {log} on nodes {hit:?}"));
    world.is_damaged = true;
    for machine in hit {
        world.crash(machine, false);
        world.disk(machine).clear_faults();
        world.model.borrow_mut().damaged.extend(disks::damage(&world.disk(machine), log, damage));
        world.start(machine);
    }
}

/// Ends the faults that need no operator.
pub fn end(world: &World) {
    world.network.heal();
    world.archive.set(Condition::Fine);
    for machine in 1..=MACHINES {
        world.disk(machine).clear_faults();
        world.disk(machine).set_capacity(None);
        if let Some(tasks) = world.tasks(machine) {
            tasks.slow_disk(Duration::ZERO);
            tasks.go_on();
        }
    }
}
