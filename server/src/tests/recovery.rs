//! Backs up, restores and repairs, and does what each command then proposes.
//!
//! Invariant: the model learns of a loss only from the report of a command that has changed files.

use serde::Deserialize;
use stonelog::disk::sim::Loss;
use stonelog_cluster::offline::tool::RecoveryReport;
use tokio::time::{Instant, sleep};

use super::clients::connection::Client;
use super::dice::{below, chance, millis, random, shuffled};
use super::disks::{Backup, copy_tree, intact};
use super::judge::losses::{Numbers, Recovery, unwrapped};
use super::judge::{Verdict, audit, violation};
use super::operator::commands;
use super::steps::overlaps::Action;
use super::world::{Ended, MACHINES, SPARE, State, World, address, seconds};

/// What a recovery prints with `--json`.
#[derive(Deserialize)]
pub struct Printed {
    pub is_changed: bool,
    /// The operator reads only this, and the judge only the report.
    pub text: String,
    pub report: RecoveryReport,
}

impl Printed {
    /// Standard error comes after the JSON, and joins the text.
    pub fn parse(output: &str) -> Printed {
        let start = output.find("{\n").unwrap_or_else(|| panic!("no JSON in {output}"));
        let mut values = serde_json::Deserializer::from_str(&output[start..]).into_iter::<Printed>();
        let mut printed = values.next().unwrap().unwrap();
        printed.text.push_str(&output[start + values.byte_offset()..]);
        printed
    }

    fn is_new_cluster(&self) -> bool {
        self.text.contains("This node is now the only member")
    }
}

pub async fn back_up(world: &mut World, machine: usize, directory: &'static str) -> (Backup, Ended) {
    let line = format!("stonelogd backup --data /data {directory} --share");
    let ended = world.run(machine, &line, seconds(60)).await;
    let promised = match world.machines[machine].is_live {
        true => world.model.borrow().stored_before(Instant::now() - seconds(1)),
        false => Numbers::new(),
    };
    let disk = world.disk(machine).fork();
    disk.process_crash();
    disk.clear_faults();
    (Backup { machine, disk, directory, taken: Instant::now(), promised }, ended)
}

/// Cuts the power within a backup. The next one must work.
pub async fn interrupt_backup(world: &mut World, machine: usize, directory: &str) {
    world.history.note(format!("machine {machine} loses its power within a backup"));
    let was_running = world.running().contains(&machine);
    world.crash(machine, false);
    let (disk, line) = (world.disk(machine), format!("stonelogd backup --data /data {directory} --share"));
    world.set_disk(0, disk.fork());
    world.run_quietly(0, &line, seconds(60)).await;
    disk.crash_at_mutation(1 + below((world.disk(0).mutations() - disk.mutations()) as usize) as u64);
    world.run_quietly(machine, &line, seconds(60)).await;
    disk.power_loss(Loss::Seeded(random()));
    disk.clear_faults();
    if was_running {
        world.start(machine);
    }
}

/// Backs up those of the machines that run. Returns whether any backup has succeeded.
pub async fn back_up_all(world: &mut World, machines: &[usize]) -> bool {
    let mut has_succeeded = false;
    for machine in machines.iter().copied() {
        if !world.running().contains(&machine) || super::disks::logs(&world.disk(machine)).is_empty() {
            continue;
        }
        let (backup, ended) = back_up(world, machine, "/backup").await;
        if ended.code == 0 {
            world.backups.retain(|older| older.machine != machine);
            world.backups.push(backup);
            has_succeeded = true;
        }
        sleep(millis(0, 100)).await;
    }
    has_succeeded
}

/// Runs a command that can lose data, and gives the model its report.
async fn run(world: &mut World, machine: usize, line: &str, known: &Recovery) -> Printed {
    // A person needs a while, and the terms of a recovered log count on that.
    world.pass_time_of_day(seconds(60));
    let mut intact_here = intact(&world.disk(machine), "/data");
    intact_here.extend(&world.machines[machine].spared);
    let ended = world.run_quietly(machine, &format!("{line} --json"), seconds(60)).await;
    let printed = Printed::parse(&ended.output);
    world.note_command(machine, line, &Ended { output: printed.text.clone(), ..ended });
    if printed.is_changed {
        // The commands are those of this release, and a rebuilt catalogue has their level.
        world.machines[machine].level = None;
        world.machines[machine].spared.clear();
        match line.split(' ').nth(1) {
            Some("repair") => world.count_overlaps(Action::RepairCommand),
            Some("restore") => world.count_overlaps(Action::RestoreCommand),
            _ => {}
        }
        let recovery = Recovery {
            intact_here,
            intact_anywhere: known.intact_anywhere.clone(),
            promised: known.promised.clone(),
            ..Recovery::of(&printed.report)
        };
        world.model.borrow_mut().recover(recovery);
    }
    printed
}

/// Runs a command, and each `repair` that it proposes. Returns the output of the last one.
async fn run_all(world: &mut World, machine: usize, line: &str, known: &Recovery) -> Printed {
    let mut printed = run(world, machine, line, known).await;
    for _ in 0..3 {
        let Some(next) = proposed_repair(&printed.text) else { break };
        printed = run(world, machine, &next, known).await;
    }
    printed
}

pub fn proposed_repair(output: &str) -> Option<String> {
    let text = unwrapped(output);
    let quoted = text.split('`').find(|part| part.starts_with("stonelogd repair"));
    let command = commands(output).find(|command| !command.contains("--undo")).or(quoted)?;
    let flags = text.split_once("Add --next-offset").and_then(|(_, rest)| rest.split_once(". Choose an N"));
    let flags = flags.map(|(logs, _)| format!("--next-offset{}", logs.replace("=N", "=1000000000000")));
    Some(format!("{command} {}", flags.unwrap_or_default()))
}

fn on_survivors(world: &World) -> Recovery {
    let all = world.survivors().into_iter().flat_map(|machine| intact(&world.disk(machine), "/data"));
    Recovery { intact_anywhere: all.collect(), ..Recovery::default() }
}

/// Runs a command that the advice has named on a stopped node, and goes on until nodes run again.
pub async fn follow(world: &mut World, machine: usize, command: &str) -> Verdict {
    world.members.owners.borrow_mut().is_recovering = true;
    if command.starts_with("stonelogd backup") {
        return merge_survivors(world).await;
    }
    let printed = run_all(world, machine, command, &on_survivors(world)).await;
    if printed.is_new_cluster() {
        return begin_cluster(world, machine).await;
    }
    if unwrapped(&printed.text).contains("`backup --share` on each") {
        return merge_survivors(world).await;
    }
    // An older backup has what the repair has given up, and the model has forgotten that.
    world.backups.clear();
    world.those(&[State::Stopped]).into_iter().for_each(|machine| world.start(machine));
    Ok(())
}

async fn merge_survivors(world: &mut World) -> Verdict {
    world.stop(&world.running()).await;
    let (known, mut backups) = (on_survivors(world), Vec::new());
    for machine in world.survivors() {
        if chance(4) {
            interrupt_backup(world, machine, "/last").await;
        }
        let (backup, ended) = back_up(world, machine, "/last").await;
        backups.extend((ended.code == 0 || unwrapped(&ended.output).contains("was made")).then_some(backup));
    }
    let id = restore(world, &backups, &known).await?;
    adopt_spare(world, id).await
}

/// Restores on the spare machine, and gives up what the command proposes. Returns the node's id.
async fn restore(world: &mut World, backups: &[Backup], known: &Recovery) -> Verdict<usize> {
    let mut line = "stonelogd restore --data /data".to_string();
    line.extend(backups.iter().map(|backup| format!(" /backup{}", backup.machine)));
    for _ in (0..8).filter(|_| !backups.is_empty()) {
        world.wipe(SPARE, State::Stopped);
        for Backup { machine, disk, directory, .. } in backups {
            copy_tree(disk, directory, &world.disk(SPARE), &format!("/backup{machine}"));
        }
        let mut printed = run(world, SPARE, &line, known).await;
        let id = printed.report.node_id;
        if let Some(repair) = proposed_repair(&printed.text) {
            printed = run_all(world, SPARE, &repair, known).await;
        }
        if printed.is_new_cluster() {
            return Ok(id.unwrap() as usize);
        }
        let text = unwrapped(&printed.text);
        let between = |start, end| Some(text.split_once(start)?.1.split_once(end)?.0.replace(' ', ""));
        match between("of these logs: ", ". ").or(between("Or add --lost ", " ")) {
            Some(logs) => line += &format!(" --lost {logs}"),
            None => break,
        }
    }
    violation(5, "the backups cannot be restored".to_string())
}

async fn restore_backups(world: &mut World) -> Verdict<usize> {
    world.traffic.idle().await;
    let backups = shuffled(world.backups.clone());
    let saved = |backup: &Backup| {
        world.model.borrow().unless_repeated(intact(&backup.disk, backup.directory), backup.taken)
    };
    let intact_anywhere = backups.iter().flat_map(saved).collect();
    let promised =
        backups.iter().map(|backup| backup.promised.clone()).reduce(|one, other| &one & &other).unwrap();
    restore(world, &backups, &Recovery { intact_anywhere, promised, ..Recovery::default() }).await
}

pub async fn restore_after_disaster(world: &mut World) -> Verdict {
    world.history.note("all machines are lost");
    world.members.owners.borrow_mut().is_recovering = true;
    world.archive.may_lack_records = true;
    (1..=MACHINES).for_each(|machine| world.wipe(machine, State::Unused));
    super::steps::faults::end(world);
    let id = restore_backups(world).await?;
    adopt_spare(world, id).await
}

/// Restores beside the running cluster, judges the result, and throws it away.
pub async fn trial(world: &mut World) -> Verdict {
    world.history.note("a trial of the backups");
    world.traffic.idle().await;
    let real = world.model.borrow().clone();
    world.archive.real.set(Some(real.clone().into()));
    let id = restore_backups(world).await?;
    start_alone(world, SPARE, id).await?;
    audit::of_trial(world).await?;
    check_dials_nobody(world, SPARE)?;
    super::archive::trials::note_trial(world);
    world.wipe(SPARE, State::Unused);
    world.model.replace(real);
    world.archive.real.set(None);
    Ok(())
}

async fn adopt_spare(world: &mut World, id: usize) -> Verdict {
    world.wipe(id, State::Stopped);
    world.set_disk(id, world.disk(SPARE));
    world.wipe(SPARE, State::Unused);
    begin_cluster(world, id).await
}

/// The very first answer of a new cluster must not send a client to the old one.
pub async fn start_alone(world: &mut World, machine: usize, id: usize) -> Verdict {
    world.configure(machine, "", id, &[]);
    world.network.take_dialled(machine);
    world.start(machine);
    match Client::new(vec![address(machine); 3]).metadata().await {
        Ok(known) if known.brokers.iter().any(|broker| *broker != address(machine)) => {
            violation(7, format!("the new cluster on machine {machine} lists {:?}", known.brokers))
        }
        _ => check_dials_nobody(world, machine),
    }
}

/// The old cluster may still run.
fn check_dials_nobody(world: &World, machine: usize) -> Verdict {
    let dialled = world.network.take_dialled(machine);
    match dialled.is_empty() {
        true => Ok(()),
        false => violation(7, format!("the new cluster on machine {machine} dials the machines {dialled:?}")),
    }
}

async fn begin_cluster(world: &mut World, first: usize) -> Verdict {
    let others = shuffled((1..=MACHINES).filter(|machine| *machine != first).collect());
    others.iter().for_each(|machine| world.wipe(*machine, State::Unused));
    world.backups.clear();
    (world.machines[first].has_joined, world.machines[first].is_leaving) = (true, false);
    start_alone(world, first, first).await?;
    // The producers come back before the consumers, and use the lost offsets again.
    for _ in 0..below(6) {
        world.traffic.produce(&[address(first)]);
        sleep(millis(200, 1000)).await;
    }
    others.into_iter().take(if chance(3) { 2 } else { 0 }).for_each(|machine| world.join(machine, ""));
    Ok(())
}
