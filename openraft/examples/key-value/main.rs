//! A key-value store on three processes. Only the log store comes from Stonelog: the state machine and
//! the network are the example's own.
//!
//! ```text
//! cargo run --example key-value                  # writes, kills the leader, kills all, and reads
//! cargo run --example key-value -- DIRECTORY ID  # one node, with the id 1, 2 or 3
//! ```

mod machine;
mod network;
mod node;
mod processes;

use std::error::Error;
use std::path::Path;

use processes::{IDS, Processes};

type Outcome = Result<(), Box<dyn Error>>;

fn main() -> Outcome {
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [] => demonstrate(),
        [directory, id] => node::run(Path::new(directory), id.parse()?),
        _ => Err("pass a directory and an id, or nothing".into()),
    }
}

fn demonstrate() -> Outcome {
    let directory = tempfile::tempdir()?;
    let mut nodes = Processes::start(&std::env::current_exe()?, &[], directory.path())?;
    let leader = nodes.put("order 42", "paid")?;
    println!("node {leader} has stored that order 42 is paid. Killing it");
    nodes.kill(leader)?;

    let leader = nodes.put("order 43", "shipped")?;
    println!("node {leader} has stored that order 43 is shipped. Killing all nodes");
    IDS.into_iter().try_for_each(|id| nodes.kill(id))?;
    IDS.into_iter().try_for_each(|id| nodes.revive(id))?;

    println!("the leader reads that order 43 is {:?}", nodes.get("order 43")?);
    nodes.put("restarted", "yes")?;
    for id in IDS {
        println!("node {id} has {:?}", nodes.values_with(id, "restarted")?);
    }
    Ok(())
}
