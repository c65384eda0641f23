//! A careless program takes groups, ids or connections without end. This checks invariants 12 and 11: a steady
//! program goes on, and `status` names the limit that refuses the careless one.
//!
//! Invariant: a refusal of the steady program always counts. Its other errors count only without any fault.

use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::protocol::codes::{self, Code};
use crate::support::sockets::{ADMIN, TcpStream};
use crate::tests::clients::connection::{Answered, Client, Partition};
use crate::tests::clients::program::Program;
use crate::tests::clients::transactor::Transactor;
use crate::tests::dice::below;
use crate::tests::judge::losses::unwrapped;
use crate::tests::judge::{Verdict, violation};
use crate::tests::world::{CONNECTIONS, LONGEST_TIMEOUT, TICK, World, address, seconds};

/// The careless program's names begin with this.
const PREFIX: &str = "job-";
const HOST: [u8; 4] = [10, 0, 0, 9];
/// What a limit does to a client. The last one follows the eviction of its id.
const REFUSALS: [Code; 3] =
    [codes::POLICY_VIOLATION, codes::GROUP_MAX_SIZE_REACHED, codes::INVALID_PRODUCER_ID_MAPPING];

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Excess {
    Groups,
    Offsets,
    Members,
    Ids,
    Transactions,
    Aborts,
    Connections,
}

impl Excess {
    pub const ALL: [Excess; 7] = {
        use Excess::*;
        [Groups, Offsets, Members, Ids, Transactions, Aborts, Connections]
    };
}

/// No compression makes it much shorter.
fn random_text(length: usize) -> String {
    (0..length).map(|_| char::from(b'!' + below(90) as u8)).collect()
}

/// What a program does when it starts. Each call needs more room for its offset.
async fn restart(steady: &mut Program, of: &Partition, metadata_bytes: usize) -> Answered<()> {
    steady.connect().await?;
    steady.join(vec![0; 4000], 6000).await?;
    steady.commit(of, random_text(metadata_bytes)).await
}

async fn transact(steady: &mut Program, of: &Partition, metadata_bytes: usize) -> Answered<()> {
    steady.add_offset(of, random_text(metadata_bytes)).await?;
    steady.commit_transaction().await
}

/// Returns whether the step has done anything.
pub async fn flood(world: &mut World, excess: Excess) -> Verdict<bool> {
    let mut steady = Program::new(world.client());
    steady.rename("steady");
    let Some(partition) = begin(&mut steady).await.ok().flatten() else { return Ok(false) };

    let mut leaked = Vec::new();
    let is_refused = match excess {
        Excess::Aborts => return abort_often(world).await,
        Excess::Connections => leak_connections(world, &mut leaked).await,
        _ => take_without_end(world, excess, &partition).await,
    };
    world.history.note(format!("a flood of {excess:?} is {}", if is_refused { "refused" } else { "over" }));
    let _silent =
        Vec::from_iter((0..50).filter(|_| !leaked.is_empty()).flat_map(|_| connect_silently(world)));

    // Its old connections would hide that a new one is refused.
    steady.client = world.client();
    let outcome = async {
        restart(&mut steady, &partition, 60).await?;
        transact(&mut steady, &partition, 400).await
    };
    match outcome.await {
        Err(code) if REFUSALS.contains(&code) || world.is_calm() => {
            return violation(
                12,
                format!("after a flood of {excess:?}, a running program gets error {code}"),
            );
        }
        _ if is_refused && world.is_calm() => check_status(world, excess).await?,
        _ => {}
    }
    Ok(true)
}

/// Makes the program a running one. An earlier flood may keep it out, as any newcomer.
async fn begin(steady: &mut Program) -> Answered<Option<Partition>> {
    let Some(partition) = steady.client.metadata().await?.partitions.into_iter().next() else {
        return Ok(None);
    };
    restart(steady, &partition, 0).await?;
    steady.init().await?;
    transact(steady, &partition, 0).await?;
    Ok(Some(partition))
}

/// Returns whether the flood has met a limit.
async fn take_without_end(world: &World, excess: Excess, of: &Partition) -> bool {
    let mut careless = Program::new(world.client());
    if careless.connect().await.is_err() {
        return false;
    }
    // The id of the steady program becomes the oldest.
    sleep(3 * TICK).await;
    let first = world.clock()();
    for number in 0..200 {
        // Then the first ids may be evicted, and so might that of the steady program.
        if excess == Excess::Ids && number == 50 {
            sleep(LONGEST_TIMEOUT + seconds(3)).await;
        }
        careless.rename(&format!("{PREFIX}{first}-{number}"));
        let outcome = match excess {
            Excess::Groups => careless.commit(of, String::new()).await,
            Excess::Offsets => careless.commit(of, random_text(1000)).await,
            Excess::Members => careless.join(vec![0; if number < 8 { 9000 } else { 0 }], 20_000).await,
            Excess::Ids => careless.init().await,
            _ => leave_open(&mut careless, of, if number < 10 { 2000 } else { 200 }).await,
        };
        if let Err(code) = outcome {
            return code == codes::POLICY_VIOLATION;
        }
    }
    false
}

async fn leave_open(careless: &mut Program, of: &Partition, metadata_bytes: usize) -> Answered<()> {
    careless.init().await?;
    careless.add_offset(of, "x".repeat(metadata_bytes)).await
}

async fn abort_often(world: &World) -> Verdict<bool> {
    let mut careless = Transactor::new('v', world.client(), world.model.clone());
    for number in 0..12 {
        match careless.abort_one().await {
            Ok(Ok(())) => {}
            // The first one may meet the limit of open transactions, after another flood.
            Ok(Err(codes::POLICY_VIOLATION)) if number > 0 => {
                return violation(12, "a partition with many aborts refuses a transaction".to_string());
            }
            _ => break,
        }
    }
    Ok(true)
}

/// Takes all connections of each node. Returns whether one was refused.
async fn leak_connections(world: &World, leaked: &mut Vec<Client>) -> bool {
    let mut is_refused = false;
    for machine in world.contacts() {
        for _ in 0..CONNECTIONS + 1 {
            let mut client = Client::new(vec![address(machine)]);
            client.host = HOST.into();
            if client.metadata().await.is_err() {
                is_refused = true;
                break;
            }
            leaked.push(client);
        }
    }
    is_refused
}

fn connect_silently(world: &World) -> Vec<TcpStream> {
    let connect = |machine| TcpStream::connect_from(HOST.into(), ADMIN, &address(machine)).ok();
    world.contacts().into_iter().filter_map(connect).collect()
}

async fn check_status(world: &World, excess: Excess) -> Verdict {
    // Each node looks at its limits every two seconds.
    sleep(seconds(3)).await;
    let status = world.status(world.contacts()[0]).await;
    let text = unwrapped(&status.output);
    let culprit =
        if excess == Excess::Connections { "The address 10.0.0.9 has" } else { "begin with \"job-\"" };
    // Open transactions can time out before the operator looks.
    let has_ended = excess == Excess::Transactions && text.contains("Newcomers were refused just now");
    if !has_ended && (!text.contains("Newcomers are refused") || !text.contains(culprit)) {
        world.history.quote(&status.output);
        return violation(11, format!("a flood of {excess:?} is refused, but `status` does not say so"));
    }
    if text.contains("Running programs are refused") {
        world.history.quote(&status.output);
        return violation(12, format!("a flood of {excess:?} fails `status --strict`"));
    }
    Ok(())
}
