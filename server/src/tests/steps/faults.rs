//! The faults of machines, disks and the network.
//!
//! Invariant: a fault lasts until a later step ends it, so that it meets the steps in between.

use std::time::Duration;

use stonelog::disk::sim::Fault as DiskFault;
use tokio::time::sleep;

use crate::tests::archive::bucket::Condition;
use crate::tests::dice::{between, millis};
use crate::tests::disks::{self, Crash, Damage};
use crate::tests::story::Fault;
use crate::tests::world::{MACHINES, State, World};

/// The machines that a fault hits, or `None` if it cannot happen now.
fn victims(world: &World, fault: &Fault) -> Option<Vec<usize>> {
    let running = world.running();
    match fault {
        Fault::Blackout | Fault::Split(_) | Fault::OneWay { .. } | Fault::Lossy(_) => {
            (!running.is_empty()).then(|| (1..=MACHINES).collect())
        }
        Fault::LostMachine(machine) => {
            let survivors = world.survivors();
            let stays = |other: &usize| other != machine && world.machines[*other].is_staying_member();
            (survivors.contains(machine) && survivors.iter().any(stays)).then(|| vec![*machine])
        }
        Fault::Damage { nodes, log, .. } => {
            let has_log = |machine: &usize| disks::logs(&world.disk(*machine)).contains(log);
            let hit: Vec<usize> =
                running.into_iter().filter(|it| nodes.contains(it) && has_log(it)).collect();
            (!hit.is_empty()).then_some(hit)
        }
        Fault::Kill(machine)
        | Fault::PowerCut(machine)
        | Fault::TornWrite(machine)
        | Fault::Pause(machine)
        | Fault::SlowDisk(machine)
        | Fault::FailedSync(machine)
        | Fault::FullDisk(machine) => running.contains(machine).then(|| vec![*machine]),
    }
}

/// Returns whether the fault has happened.
pub async fn cause(world: &mut World, fault: Fault) -> bool {
    let Some(victims) = victims(world, &fault) else { return false };
    world.history.note(format!("{fault:?}"));
    world.archive.may_hide_deletion = true;
    for machine in &victims {
        world.machines[*machine].is_live = false;
    }
    match fault {
        Fault::Kill(machine) => world.crash(machine, false),
        Fault::PowerCut(machine) => world.crash(machine, true),
        Fault::TornWrite(machine) => {
            world.disk(machine).crash_mid_write(true);
            world.disk(machine).crash_at_mutation(between(1, 21));
            sleep(millis(10, 200)).await;
            world.crash(machine, true);
        }
        Fault::Blackout => {
            let all = world.running();
            all.iter().for_each(|machine| world.crash(*machine, true));
            all.iter().for_each(|machine| world.start(*machine));
        }
        Fault::Pause(machine) => world.tasks(machine).unwrap().stop(),
        Fault::Split(side) => world.network.split(MACHINES, |node| side.contains(&node)),
        Fault::OneWay { from, to } => world.network.block(from, to),
        Fault::Lossy(loss) => world.network.set_loss(loss),
        Fault::SlowDisk(machine) => world.tasks(machine).unwrap().slow_disk(millis(50, 300)),
        Fault::FailedSync(machine) => world.disk(machine).inject(DiskFault::sync_error(between(1, 6))),
        Fault::FullDisk(machine) => {
            let disk = world.disk(machine);
            disk.set_capacity(Some(disk.used_bytes() + between(0, 64 << 10)));
            world.archive.may_lack_records = true;
        }
        Fault::LostMachine(machine) => {
            world.wipe(machine, State::Lost);
            world.note_destruction();
        }
        Fault::Damage { log, what, after, .. } => return spoil(world, victims, &log, what, after),
    }
    true
}

/// Crashes the nodes, damages their copies of a log, and starts them again. Returns whether any file has changed.
pub fn spoil(world: &mut World, hit: Vec<usize>, log: &str, damage: Damage, after: Crash) -> bool {
    let mut is_damaged = false;
    for machine in hit {
        world.crash(machine, false);
        world.disk(machine).clear_faults();
        if let Some(records) = disks::damage(&world.disk(machine), log, damage, after) {
            world.history.note(format!("damage hits {damage:?} of {log} on node {machine}"));
            world.model.borrow_mut().damaged.extend(records);
            world.machines[machine].spared = disks::intact(&world.disk(machine), "/data");
            world.note_destruction();
            is_damaged = true;
        }
        world.start(machine);
    }
    is_damaged
}

/// Ends the faults that need no operator.
pub fn end(world: &World) {
    world.network.heal();
    world.archive.set(Condition::Fine);
    for machine in 1..=MACHINES {
        world.set_clock(machine, 0);
        world.disk(machine).clear_faults();
        world.disk(machine).set_capacity(None);
        if let Some(tasks) = world.tasks(machine) {
            tasks.slow_disk(Duration::ZERO);
            tasks.go_on();
        }
    }
}
