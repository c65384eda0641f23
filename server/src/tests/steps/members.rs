//! Starts, stops and freezes the members of a consumer group. Unlike the other clients, they never rest.
//!
//! Invariant: at most one process has a member's name.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::task::{JoinHandle, spawn_local};
use tokio::time::sleep;

use crate::tests::clients::connection::{Client, Partition};
use crate::tests::clients::member::{Kind, Member, SESSION, TOPICS};
use crate::tests::dice::{self, chance};
use crate::tests::judge::Verdict;
use crate::tests::judge::owners::{Places, SharedOwners};
use crate::tests::story::MemberStep;
use crate::tests::world::{MACHINES, World, address, seconds};

/// What a running member does before its next heartbeat.
#[derive(Clone, Copy)]
enum Order {
    Leave,
    Freeze(Duration),
}

struct Process {
    task: JoinHandle<()>,
    order: Rc<Cell<Option<Order>>>,
}

#[derive(Default)]
pub struct Members {
    pub owners: SharedOwners,
    processes: BTreeMap<char, Process>,
}

/// Returns whether the step has done anything.
pub fn take(world: &mut World, name: char, step: MemberStep) -> bool {
    world.members.processes.retain(|_, process| !process.task.is_finished());
    let Some(process) = world.members.processes.get(&name) else {
        let MemberStep::Start(kind) = step else { return false };
        start(world, name, kind);
        return true;
    };
    match step {
        MemberStep::Start(_) => return false,
        MemberStep::Leave => process.order.set(Some(Order::Leave)),
        MemberStep::Freeze(millis) => process.order.set(Some(Order::Freeze(Duration::from_millis(millis)))),
        MemberStep::Kill => {
            process.task.abort();
            world.members.owners.borrow_mut().forget(name);
        }
    }
    world.history.note(format!("member {name}: {step:?}"));
    true
}

fn start(world: &mut World, name: char, kind: Kind) {
    world.history.note(format!("member {name} starts: {kind:?}"));
    let mut client = Client::new((1..=MACHINES).map(address).collect());
    client.is_lossy = chance(3);
    let member = Member::new(name, kind, client, world.members.owners.clone());
    let order = Rc::new(Cell::new(None));
    let task = spawn_local(dice::scope(world.stream(&format!("member {name}")), run(member, order.clone())));
    world.members.processes.insert(name, Process { task, order });
}

/// The judge learns all that counts, so failed requests need no handling.
async fn run(mut member: Member, order: Rc<Cell<Option<Order>>>) {
    loop {
        sleep(member.beat().await).await;
        let _ = match order.take() {
            Some(Order::Leave) => break,
            Some(Order::Freeze(time)) => {
                sleep(time).await;
                member.commit().await
            }
            None if chance(8) => member.commit().await,
            None => Ok(()),
        };
    }
    let _ = member.leave().await;
}

/// Checks that the group comes to rest. `listed` are the partitions of all topics.
pub async fn judge_rest(world: &World, listed: &[Partition]) -> Verdict {
    let owners = &world.members.owners;
    // A node that is not upgraded keeps the members of the new protocol out.
    let has_old_node = world.machines.iter().any(|machine| machine.level.is_some());
    let read = listed.iter().filter(|partition| TOPICS.contains(&partition.topic.as_str()));
    let places: Places = read.map(|partition| (partition.id, partition.index)).collect();
    let judge = || match owners.borrow() {
        owners if has_old_node || !owners.has_members() => Ok(()),
        owners => owners.judge_rest(&places),
    };
    // A member that has died a moment ago keeps its partitions for a session.
    for _ in 0..2 * SESSION.as_secs() {
        if judge().is_ok() {
            break;
        }
        sleep(seconds(1)).await;
    }
    judge()?;
    if owners.borrow().is_recovering && owners.borrow().has_members() {
        // A member that has missed the recovery can still have its partitions from before.
        sleep(SESSION).await;
    }
    owners.borrow_mut().is_recovering = false;
    Ok(())
}
