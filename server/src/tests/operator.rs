//! An operator who makes the cluster healthy, by doing what `stonelogd status` says.
//!
//! Invariant: the operator knows which machines are lost, and nothing else beyond the printed text. A
//! command that can lose data comes only after the harmless steps, and after a wait.

use tokio::time::sleep;

use super::dice::{chance, pick};
use super::judge::losses::number_after;
use super::judge::{Verdict, violation};
use super::recovery;
use super::world::{Ended, State, World, seconds};

/// After this many looks without anything to do, the operator takes the advice for the worst case.
const PATIENCE: usize = 6;
/// A slow move can take minutes.
const LOOKS: usize = 100;
const IMPATIENT_LOOKS: usize = 20;

/// Each problem that `status` has printed, with its advice.
pub fn problems(status: &str) -> Vec<String> {
    let mut all = Vec::<String>::new();
    for line in status.lines() {
        if ["FAILURE: ", "WARNING: ", "NOTE: "].iter().any(|start| line.starts_with(start)) {
            all.push(String::new());
        }
        all.last_mut().into_iter().for_each(|problem| problem.extend([line, "\n"]));
    }
    all
}

/// The commands that a text proposes, each on a line of its own.
pub fn commands(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| line.starts_with("    stonelogd ")).map(str::trim)
}

pub async fn heal(world: &mut World) -> Verdict {
    let (mut waited, mut last) = (0, String::new());
    for look in 0..if world.is_impatient { IMPATIENT_LOOKS } else { LOOKS } {
        sleep(seconds(1 + look.min(2) as u64)).await;
        world.note_starts();
        world.warnings();
        for machine in world.running() {
            if let Some(why) = world.failure(machine) {
                after_failed_start(world, machine, &why).await?;
            }
        }
        let status = match pick(&world.contacts()) {
            Some(contact) => world.status(contact).await,
            None => Ended { code: 1, output: String::new() },
        };
        let mut problems = problems(&status.output);
        // This note stays for a day, and asks for nothing.
        problems.retain(|problem| !problem.starts_with("NOTE: The archive has lost"));
        // So does this warning for an hour. The clock is right again.
        problems.retain(|problem| !problem.lines().next().unwrap().contains("has jumped"));
        if status.code == 0
            && problems.is_empty()
            && !status.output.contains("joining")
            && are_all_members(world, &status.output)
        {
            return Ok(());
        }
        waited += 1;
        if start_nodes(world, &problems)
            || (waited > 1 && chance(2) && mend(world, &problems).await?)
            || (waited >= PATIENCE && world.is_damaged && recover(world, &problems).await?)
        {
            waited = 0;
        }
        last = status.output;
    }
    world.history.quote(&last);
    violation(5, "the advice does not make the cluster healthy".to_string())
}

/// Retires the machines that a healthy cluster does not list. Returns `false` while one is joining.
fn are_all_members(world: &mut World, status: &str) -> bool {
    let mut are_all = true;
    for machine in world.in_use() {
        let known = &mut world.machines[machine];
        if status.contains(&format!("node {machine}: clients")) {
            (known.has_joined, known.is_live) = (true, true);
            known.spared.clear();
        } else if known.state == State::Running && !known.is_leaving && !known.has_joined {
            are_all = false;
        } else {
            world.wipe(machine, State::Unused);
        }
    }
    are_all
}

async fn after_failed_start(world: &mut World, machine: usize, why: &str) -> Verdict {
    match why.split('`').find(|part| part.starts_with("stonelogd ")) {
        Some("stonelogd replace") => world.join(machine, "replace"),
        Some(command) => recovery::follow(world, machine, command).await?,
        None => {}
    }
    Ok(())
}

/// Starts the stopped nodes that the advice names. If no node gives advice, starts them all.
fn start_nodes(world: &mut World, problems: &[String]) -> bool {
    let lists = problems.iter().filter_map(|problem| problem.split_once("Start node")?.1.split('.').next());
    let named: String = lists.collect();
    let mut stopped = world.those(&[State::Stopped]);
    stopped.retain(|machine| problems.is_empty() || named.contains(&machine.to_string()));
    stopped.iter().for_each(|machine| world.start(*machine));
    !stopped.is_empty()
}

/// Takes one piece of advice that gives no record up. Returns whether there was any.
async fn mend(world: &mut World, problems: &[String]) -> Verdict<bool> {
    for problem in problems {
        let (title, command) =
            (problem.lines().next().unwrap(), commands(problem).next().unwrap_or_default());
        let node = number_after(title, "Node ").unwrap_or(0);
        let is_lost = world.machines[node].state == State::Lost;
        if is_lost && problem.contains("`stonelogd replace`") && chance(2) {
            world.history.note(format!("replace node {node}"));
            world.join(node, "replace");
        } else if command.starts_with("stonelogd remove") && (is_lost != command.contains("--cancel")) {
            if world.run(0, command, seconds(12)).await.code != 0 {
                continue;
            }
        } else if command.starts_with("stonelogd group delete") {
            // A shell would remove the quotes.
            let command = format!("{} --yes", command.replace('\'', ""));
            if world.run(0, &command, seconds(30)).await.code != 0 {
                continue;
            }
        } else if title.contains("different settings for the archive") {
            // Nobody can restart a lost machine, so its flags must not keep the operator from other advice.
            if !use_usual_archive_flags(world).await {
                continue;
            }
        } else if let Some((_, logs)) = title.split_once("no topic: ") {
            let is_known = logs.split(", ").all(|log| world.model.borrow().leftovers.contains(log));
            if world.model.borrow().recoveries.is_empty() && !is_known {
                continue;
            }
            world.run(0, &command.replace("LOG...", &logs.replace(',', "")), seconds(12)).await;
        } else {
            continue;
        }
        return Ok(true);
    }
    Ok(false)
}

/// Returns whether any running node had other flags.
async fn use_usual_archive_flags(world: &mut World) -> bool {
    let mut machines = world.running();
    machines.retain(|machine| !world.has_usual_archive_flags(*machine));
    for machine in &machines {
        world.set_archive_flags(*machine, &world.archive.flags.clone());
        world.stop(&[*machine]).await;
        world.start(*machine);
    }
    !machines.is_empty()
}

/// Takes the first advice that stops nodes. Returns whether there was any.
async fn recover(world: &mut World, problems: &[String]) -> Verdict<bool> {
    for problem in problems {
        let (stopped, machine) = match number_after(problem, "Stop node ") {
            Some(machine) => (vec![machine], machine),
            None if problem.contains("stop all nodes") => {
                (world.running(), number_after(problem, "run on node ").unwrap_or(0))
            }
            None => continue,
        };
        world.history.quote(problem);
        world.traffic.idle().await;
        world.stop(&stopped).await;
        recovery::follow(
            world,
            machine,
            commands(problem).find(|command| !command.contains(" status ")).unwrap(),
        )
        .await?;
        return Ok(true);
    }
    Ok(false)
}
