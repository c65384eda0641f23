//! The random steps of a run: what an operator does of their own will, and the faults.
//!
//! Invariant: a seed takes only a few themes, so that rare steps meet often. No theme orders its steps.

use tokio::time::sleep;

use super::clients::admin::Cleanup;
use super::clients::connection::{Answered, Client, Partition};
use super::dice::{below, chance, millis, pick, shuffled};
use super::faults::{self, Fault};
use super::judge::{Verdict, audit};
use super::recovery;
use super::world::{State, World, address, seconds};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Create,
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
    Backup,
    Trial,
    Restore,
    Fault(Fault),
    EndFaults,
    Rest,
    Heal,
}

const THEMES: [&[Step]; 10] = {
    use self::Fault::*;
    use Step::*;
    [
        &[Create, Create, Grow, Delete, Trim, Rule],
        &[Configure],
        &[Move, Move, Move, Move, Cancel, SetFactor],
        &[Add, Add, Remove],
        &[Stop, Stop, Stop, Fault(Kill), Start, Rest],
        &[Backup, Backup, Backup, Trial, Restore, Rule],
        &[
            Fault(PowerCut),
            Fault(TornWrite),
            Fault(Blackout),
            Fault(FailedSync),
            Fault(FullDisk),
            Start,
            Start,
        ],
        &[Fault(Pause), Fault(CutOff), Fault(OneWay), Fault(Split), Fault(Lossy), Fault(SlowDisk), EndFaults],
        &[Fault(LostMachine), Fault(LostMachine), Heal],
        &[Fault(Damage), Fault(Damage), Heal],
    ]
};

/// The size of the cluster, and the steps of a run.
pub fn plan() -> (usize, Vec<Step>) {
    let nodes = pick(&[1, 1, 3, 3, 4, 5, 5]).unwrap();
    let mut themes = shuffled(THEMES.to_vec());
    let needs_peers = [Step::Move, Step::Stop, Step::Fault(Fault::Pause), Step::Fault(Fault::LostMachine)];
    themes.retain(|theme| nodes > 1 || !needs_peers.contains(&theme[0]));
    themes.truncate(2 + below(3));
    let mut steps: Vec<Step> = (0..5 + below(8)).filter_map(|_| pick(pick(&themes)?)).collect();
    // Only a restore judges a backup.
    steps.extend(pick(&[Step::Trial, Step::Restore]).filter(|_| steps.contains(&Step::Backup)));
    steps.extend(Some(Step::Rest).filter(|_| steps.contains(&Step::Stop)));
    (nodes, steps)
}

fn any_cleanup() -> Cleanup {
    Cleanup { compacts: chance(2), by_age: chance(5), by_size: chance(8) }
}

fn is_compacting(world: &World) -> bool {
    let logs = world.nodes().into_iter().flat_map(|node| node.status().logs);
    logs.filter_map(|log| log.compaction).any(|compaction| compaction.percent.is_some())
}

fn going_on(world: &World) -> Vec<&'static str> {
    let nodes = world.nodes();
    let all = [
        ("a move", nodes.iter().flat_map(|node| node.placements()).any(|log| log.is_moving)),
        ("a pass", is_compacting(world)),
        ("an outage", !world.those(&[State::Stopped, State::Lost]).is_empty()),
        ("a round of backups", (1..world.running().len()).contains(&world.backups.len())),
    ];
    all.into_iter().filter_map(|(name, is_so)| is_so.then_some(name)).collect()
}

/// Lets the clients work for a moment. A pass is short, so this sometimes ends early, within one.
pub async fn pause(world: &World) {
    let bootstrap = world.client().bootstrap;
    world.traffic.produce(&bootstrap);
    world.traffic.consume(&bootstrap);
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

pub async fn take(world: &mut World, step: Step) -> Verdict {
    world.warnings();
    // A repair meets the files as the last fault has left them.
    if step != Step::Heal {
        world.going_on = going_on(world);
        world.count_overlaps(&format!("{step:?}"));
    }
    match step {
        Step::Fault(fault) => _ = faults::cause(world, fault).await,
        Step::EndFaults => {
            world.history.note("the faults end");
            faults::end(world);
        }
        Step::Rest => audit::at_rest(world).await?,
        Step::Heal => audit::after_healing(world).await?,
        Step::Backup => recovery::back_up_some(world).await,
        Step::Trial | Step::Restore if world.backups.is_empty() => {}
        Step::Trial => recovery::trial(world).await?,
        Step::Restore => {
            recovery::restore_after_disaster(world).await?;
            audit::after_healing(world).await?;
        }
        Step::Add | Step::Remove | Step::Stop | Step::Start | Step::SetFactor => {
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
        Step::Stop => world.stop(&[pick(&world.running())?]).await,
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
    let (what, outcome) = match step {
        Step::Create => {
            let name = ["a", "b"].into_iter().find(|name| all.iter().all(|known| known.topic != *name))?;
            let (partitions, factor, cleanup) =
                (pick(&[1, 1, 1, 2, 2, 6])?, pick(&[-1, 1, 1])?, any_cleanup());
            world.model.borrow_mut().allow(name, cleanup);
            let what = format!("{name}: {partitions} partitions, factor {factor}, {cleanup:?}");
            (what, client.create(name, partitions, factor, cleanup).await)
        }
        Step::Rule => change_rule(world, &mut client).await,
        _ => change(world, &mut client, step, &pick(&all)?).await?,
    };
    world.is_unsettled |=
        outcome.is_err() && [Step::Create, Step::Grow, Step::Configure, Step::Delete].contains(&step);
    let outcome = outcome.map_or_else(|code| format!("error {code}"), |()| "done".to_string());
    world.history.note(format!("{step:?} {what}: {outcome}"));
    Some(())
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
            let cleanup = any_cleanup();
            model.borrow_mut().allow(&topic, cleanup);
            (format!("{topic} as {cleanup:?}"), client.configure(&topic, cleanup).await)
        }
        Step::Cancel => (name, client.reassign(of, None).await),
        _ => {
            let nodes = shuffled(world.those(&[State::Running, State::Stopped, State::Lost])).into_iter();
            let to: Vec<i32> = nodes.take(pick(&[1, 2, 3, 3, 3, 3])?).map(|node| node as i32).collect();
            (format!("{name} from {:?} to {to:?}", of.replicas), client.reassign(of, Some(to)).await)
        }
    })
}
