//! The random steps of a run: what an operator does of their own will, and the faults.
//!
//! Invariant: a seed takes only a few themes, so that rare steps meet often. No theme orders its steps.

use tokio::time::sleep;

use super::archive::bucket::Condition;
use super::archive::trials;
use super::clients::admin::Cleanup;
use super::clients::connection::{Answered, Client, Partition};
use super::dice::{below, chance, millis, pick, shuffled};
use super::faults::{self, Fault};
use super::judge::{Verdict, audit};
use super::world::{MACHINES, State, Within, World, address, seconds};
use super::{aim, recovery};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Create,
    /// Gives the logs some age.
    Write,
    Grow,
    Delete,
    Trim,
    Configure,
    Rule,
    Move,
    Cancel,
    SetFactor,
    Add,
    Remove,
    Stop,
    Start,
    Upgrade,
    BackupOne,
    BackupAll,
    Trial,
    Restore,
    /// Restores a moment of the archive as a trial.
    Rewind,
    Bucket(Condition),
    Fault(Fault),
    EndFaults,
    Rest,
    Heal,
}

/// Each theme, and how many of 12 seeds take it.
const THEMES: [(usize, &[Step]); 11] = {
    use self::Fault::*;
    use Step::*;
    [
        (3, &[Create, Create, Grow, Delete, Trim, Rule]),
        (5, &[Configure]),
        (5, &[Move, Move, Move, Move, Cancel, SetFactor]),
        (2, &[Add, Add, Remove]),
        (3, &[Stop, Stop, Stop, Fault(Kill), Start, Rest]),
        (4, &[BackupOne, BackupOne, BackupOne, BackupAll, Trial, Restore, Rule]),
        (2, &[Fault(PowerCut), Fault(TornWrite), Fault(Blackout), Fault(FailedSync), Fault(FullDisk), Start]),
        (
            2,
            &[
                Fault(Pause),
                Fault(CutOff),
                Fault(OneWay),
                Fault(Split),
                Fault(Lossy),
                Fault(SlowDisk),
                EndFaults,
            ],
        ),
        (2, &[Fault(LostMachine), Fault(LostMachine), Heal]),
        (3, &[Fault(Damage), Fault(Damage), Heal]),
        (1, &[Upgrade]),
    ]
};

/// What can go on for a while, and the steps that must meet it. A step that stands twice is more likely.
pub const OVERLAPS: [(Within, &[Step]); 7] = {
    use self::Fault::*;
    use Step::*;
    [
        (
            Within::Move,
            &[BackupAll, BackupAll, BackupAll, Stop, Rest, Cancel, Configure, Delete, Fault(LostMachine)],
        ),
        (Within::Pass, &[Fault(Damage), Fault(Damage), Fault(Damage), BackupAll, Configure, Trim]),
        (Within::Change, &[Fault(Damage), Fault(Damage), Fault(Blackout)]),
        (Within::Outage, &[Move, Move, Move, Configure]),
        (Within::Request, &[Fault(Kill), Fault(Blackout), BackupAll]),
        (Within::Upgrade, &[Configure, Move, BackupAll]),
        (Within::Backups, &[Configure, Configure, Configure, Move, Delete]),
    ]
};

/// The size of the cluster, and the steps of a run.
pub fn plan() -> (usize, Vec<Step>) {
    let (nodes, mut themes) = (pick(&[1, 1, 1, 3, 3, 4, 5, 5, 5]).unwrap(), Vec::new());
    let needs_peers = [Step::Move, Step::Stop, Step::Fault(Fault::Pause), Step::Fault(Fault::LostMachine)];
    while themes.len() < 2 {
        themes = THEMES.to_vec();
        themes.retain(|(share, theme)| below(12) < *share && (nodes > 1 || !needs_peers.contains(&theme[0])));
    }
    let mut steps = Vec::from_iter((nodes == 1 || chance(2)).then_some(Step::Write));
    // An early outage meets all other steps.
    steps.extend((nodes > 1 && chance(2)).then_some(Step::Stop));
    steps.extend((0..1 + below(8)).filter_map(|_| pick(pick(&themes)?.1)));
    // Healing would hide what `status` and the backups make of the last state.
    steps.extend(Some(Step::Rest).filter(|_| steps.contains(&Step::Stop)));
    if chance(3) || steps.contains(&Step::BackupOne) || steps.contains(&Step::BackupAll) {
        let place = steps.len() - below(2);
        steps.insert(place, Step::BackupAll);
        steps.extend(pick(&[Step::Trial, Step::Restore]));
    }
    (nodes, steps)
}

fn any_cleanup() -> Cleanup {
    Cleanup { compacts: !chance(3), by_age: chance(5), by_size: chance(8) }
}

fn is_compacting(world: &World) -> bool {
    let logs = world.nodes().into_iter().flat_map(|node| node.status().logs);
    logs.filter_map(|log| log.compaction).any(|compaction| compaction.percent.is_some())
}

fn going_on(world: &World) -> Vec<Within> {
    let nodes = world.nodes();
    let all = [
        (Within::Move, nodes.iter().flat_map(|node| node.placements()).any(|log| log.is_moving)),
        (Within::Pass, is_compacting(world)),
        (Within::Outage, !world.those(&[State::Stopped, State::Lost]).is_empty()),
        (Within::Change, world.is_reconfigured),
        (Within::Request, world.is_hasty),
        (Within::Upgrade, world.running().iter().any(|machine| world.machines[*machine].level.is_some())),
        (Within::Backups, (1..world.running().len()).contains(&world.backups.len())),
    ];
    all.into_iter().filter_map(|(name, is_so)| is_so.then_some(name)).collect()
}

/// Some steps that should meet what goes on now.
pub fn overlapping(world: &World) -> Vec<Step> {
    let (going_on, mut open) = (going_on(world), Vec::new());
    for (within, steps) in OVERLAPS.iter().filter(|(within, _)| going_on.contains(within)) {
        open.extend(steps.iter().filter(|step| !world.overlaps.contains(&(format!("{step:?}"), *within))));
    }
    match pick(&open) {
        // Only a restore judges a backup.
        Some(Step::BackupAll) => vec![Step::BackupAll, Step::Trial],
        // A later config could excuse what the repair loses.
        Some(damage @ Step::Fault(Fault::Damage)) if chance(2) => vec![damage, Step::Heal],
        step => Vec::from_iter(step),
    }
}

/// Lets the clients work for a moment. A pass is short, so this sometimes ends early, within one.
pub async fn pause(world: &World) {
    let bootstrap = world.client().bootstrap;
    world.traffic.produce(&bootstrap);
    world.traffic.consume(&bootstrap);
    if world.is_hasty {
        return;
    }
    if chance(4) {
        for _ in (0..150).take_while(|_| !is_compacting(world)) {
            sleep(millis(5, 15)).await;
        }
    } else {
        sleep(if chance(3) { millis(0, 50) } else { millis(200, 2500) }).await;
        world.traffic.produce(&bootstrap);
        sleep(millis(0, 60)).await;
    }
}

/// Lets the producers work, and a pass end.
pub async fn write(world: &World) {
    for _ in 0..3 {
        world.traffic.produce(&world.client().bootstrap);
        world.traffic.idle().await;
    }
    sleep(seconds(6)).await;
}

pub async fn take(world: &mut World, step: Step) -> Verdict {
    world.warnings();
    for status in world.nodes().iter().map(|node| node.status()) {
        for log in status.logs.iter().filter(|log| log.leader == Some(status.id)) {
            world.model.borrow_mut().show_start(&log.name, log.first_offset as i64);
        }
    }
    // A repair meets the files as the last fault has left them.
    if step != Step::Heal {
        world.going_on = going_on(world);
        world.count_overlaps(&format!("{step:?}"));
    }
    (world.is_hasty, world.is_reconfigured) = (false, step == Step::Configure);
    world.archive.steps.push(step);
    match step {
        Step::Rewind => trials::at_random(world).await?,
        Step::Bucket(condition) => {
            world.history.note(format!("the bucket is {condition:?}"));
            world.archive.set(condition);
        }
        Step::Fault(fault) => _ = faults::cause(world, fault).await,
        Step::EndFaults => {
            world.history.note("the faults end");
            faults::end(world);
        }
        Step::Write => write(world).await,
        Step::Rest => audit::at_rest(world).await?,
        Step::Heal => audit::after_healing(world).await?,
        Step::BackupOne => recovery::back_up_some(world, 1).await,
        Step::BackupAll => recovery::back_up_some(world, MACHINES).await,
        Step::Trial | Step::Restore if world.backups.is_empty() => {}
        Step::Trial => recovery::trial(world).await?,
        Step::Restore => {
            recovery::restore_after_disaster(world).await?;
            audit::after_healing(world).await?;
        }
        Step::Add | Step::Remove | Step::Stop | Step::Start | Step::Upgrade | Step::SetFactor => {
            _ = on_machines(world, step).await
        }
        _ => _ = as_client(world, step).await,
    }
    world.model.borrow_mut().violation.take().map_or(Ok(()), Err)
}

async fn on_machines(world: &mut World, step: Step) -> Option<()> {
    let contact = pick(&world.contacts());
    match step {
        Step::Add => world.join(pick(&world.those(&[State::Unused]))?, ""),
        Step::Stop if aim::spares_majority(world) => {}
        Step::Stop => world.stop(&[aim::machine(world, world.running())?]).await,
        Step::Upgrade => {
            for machine in shuffled(world.running()).into_iter().take(1 + below(MACHINES)) {
                if world.machines[machine].level.take().is_some() {
                    world.history.note(format!("upgrade node {machine}"));
                    world.stop(&[machine]).await;
                    world.start(machine);
                    pause(world).await;
                }
            }
        }
        Step::Start => world.start(pick(&world.those(&[State::Stopped]))?),
        Step::SetFactor => {
            let line = format!("stonelogd set-factor a {} --server {}", 3 + below(2), address(contact?));
            world.run(0, &line, seconds(4)).await;
        }
        _ => {
            let contact = contact.filter(|contact| {
                world.machines[*contact].has_joined && !world.machines[*contact].is_leaving
            })?;
            let machine = pick(&world.survivors()).filter(|machine| *machine != contact)?;
            let cancel = if world.machines[machine].is_leaving && chance(2) { "--cancel" } else { "" };
            (world.machines[machine].is_leaving, world.machines[machine].is_live) = (true, false);
            let line = format!("stonelogd remove {machine} {cancel} --server {}", address(contact));
            if world.run(0, &line, millis(100, 6000)).await.output.contains("Stop it now") {
                world.wipe(machine, State::Unused);
            }
        }
    }
    Some(())
}

async fn as_client(world: &mut World, step: Step) -> Option<()> {
    let mut client = world.client();
    let all = client.metadata().await.ok()?.partitions;
    world.is_hasty = !all.is_empty() && chance(8);
    if world.is_hasty {
        client.patience = millis(1, 40);
    }
    let (what, outcome) = match step {
        Step::Create => {
            let name = ["a", "b"].into_iter().find(|name| all.iter().all(|known| known.topic != *name))?;
            create(world, &mut client, name).await?
        }
        Step::Rule => change_rule(world, &mut client).await,
        _ => change(world, &mut client, step, &aim::partition(&all)?).await?,
    };
    world.is_unsettled |=
        outcome.is_err() && [Step::Create, Step::Grow, Step::Configure, Step::Delete].contains(&step);
    let outcome = outcome.map_or_else(|code| format!("error {code}"), |()| "done".to_string());
    world.history.note(format!("{step:?} {what}: {outcome}"));
    Some(())
}

async fn create(world: &World, client: &mut Client, name: &str) -> Option<(String, Answered<()>)> {
    let (partitions, factor, cleanup) = (pick(&[1, 1, 2, 2, 3, 6])?, pick(&[-1, 1, 1, 1])?, any_cleanup());
    world.model.borrow_mut().allow(name, cleanup);
    if below(partitions as usize + 3) < 3 {
        let what = format!("{name}: {partitions} partitions, factor {factor}, {cleanup:?}");
        return Some((what, client.create(name, (partitions, factor), Vec::new(), cleanup).await));
    }
    let copies = pick(&[1, 1, 2, 3])?;
    let list = |_| shuffled(world.in_use()).into_iter().take(copies).map(|node| node as i32).collect();
    let lists: Vec<Vec<i32>> = (0..partitions).map(list).collect();
    let outcome = client.create(name, (-1, -1), lists.clone(), cleanup).await;
    for (index, list) in lists.iter().enumerate().filter(|_| outcome.is_err()) {
        let is_away = list.iter().any(|node| !world.running().contains(&(*node as usize)));
        world.model.borrow_mut().leftovers.extend(is_away.then(|| format!("{name}-{index}")));
    }
    Some((format!("{name} on {lists:?}, {cleanup:?}"), outcome))
}

/// A rule is granted once and revoked once, so that no late request can undo a later one.
pub async fn change_rule(world: &World, client: &mut Client) -> (String, Answered<()>) {
    let rules = world.model.borrow().rules.clone();
    let granted = rules.iter().find(|(_, exists)| **exists == Some(true)).map(|(rule, _)| rule.clone());
    let (is_grant, rule) = (granted.is_none(), granted.unwrap_or(format!("rule{}", rules.len())));
    let outcome = if is_grant { client.grant(&rule).await } else { client.revoke(&rule).await };
    world.model.borrow_mut().rules.insert(rule.clone(), outcome.ok().map(|()| is_grant));
    (format!("{} {rule}", if is_grant { "grant" } else { "revoke" }), outcome)
}

async fn change(
    world: &World,
    client: &mut Client,
    step: Step,
    of: &Partition,
) -> Option<(String, Answered<()>)> {
    let (name, topic, model) = (of.name(), of.topic.clone(), &world.model);
    Some(match step {
        Step::Grow => (format!("{topic} to {}", of.index + 2), client.grow(&topic, of.index + 2).await),
        Step::Delete => {
            model.borrow_mut().delete(of.id, false);
            (topic, client.delete(of.id).await.inspect(|()| model.borrow_mut().delete(of.id, true)))
        }
        Step::Trim => {
            let offset = below(client.offset(of, -1).await.ok()? as usize + 1) as i64;
            model.borrow_mut().trim(of, offset, false);
            (
                format!("{name} to {offset}"),
                client.trim(of, offset).await.inspect(|()| model.borrow_mut().trim(of, offset, true)),
            )
        }
        Step::Configure => {
            let mut cleanup = client.cleanup(&topic).await.unwrap_or_default();
            match below(6) {
                0 => cleanup = any_cleanup(),
                1 => cleanup.by_size ^= true,
                2 | 3 => cleanup.by_age ^= true,
                _ => cleanup.compacts ^= true,
            }
            model.borrow_mut().allow(&topic, cleanup);
            (format!("{topic} as {cleanup:?}"), client.configure(&topic, cleanup).await)
        }
        Step::Cancel => (name, client.reassign(of, None).await),
        _ => {
            let to = aim::replicas(world, &of.replicas);
            (format!("{name} from {:?} to {to:?}", of.replicas), client.reassign(of, Some(to)).await)
        }
    })
}
