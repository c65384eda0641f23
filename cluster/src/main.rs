//! `stonelog-cluster`: tools for the data directory of a node. One of the tools restarts a cluster
//! that has lost the majority of its nodes.

use std::io::{self, BufWriter, Write};
use std::process::ExitCode;
use std::sync::Arc;

use stonelog::disk::{Disk, OsDisk};
use stonelog_cluster::offline::tool::{self, Done, Plain};
use stonelog_cluster::offline::{self, Position, RepairOptions};

const HELP: &str = "\
stonelog-cluster dump DIR LOG       prints the offset, the state and the bytes of each record of a log
stonelog-cluster positions DIR      shows where each log of a stopped node ends
stonelog-cluster backup DIR TO      copies a data directory, even while the node runs. If you run this
                                    again, it copies only new data. With --force after TO, it goes on
                                    although the node is behind its backup
stonelog-cluster history TO         lists the backups of a node
stonelog-cluster restore TO DIR [N] copies the newest backup, or backup N, to a new directory
stonelog-cluster start-alone DIR    makes a stopped node the only member of a new cluster. Use this only
                                    if a majority of the nodes is lost for ever
stonelog-cluster repair DIR         checks all logs of a stopped node, and shows a plan. Its options:
    --apply                         repairs the directory
    --accept-loss                   gives up what cannot be found
    --search BACKUP                 also looks there. You can repeat this
    --next-offset LOG=N             names the next offset of a log whose end is lost
    --start-alone                   also begins a new cluster. A node with peers needs this
    --undo                          takes the last repair back

DIR is the data directory of a node. LOG is a log's name.
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let done = match words.as_slice() {
        ["dump", directory, log] => dump(disk, directory, log),
        ["positions", directory] => show(offline::positions(&disk, directory)),
        ["backup", directory, to] => tool::backup(&disk, directory.as_ref(), to.as_ref(), false),
        ["backup", directory, to, "--force"] => tool::backup(&disk, directory.as_ref(), to.as_ref(), true),
        ["history", backups] => tool::history(&disk, backups.as_ref()),
        ["restore", from, to] => tool::restore(&disk, from.as_ref(), to.as_ref(), None),
        ["restore", from, to, number] if number.parse::<u64>().is_ok() => {
            tool::restore(&disk, from.as_ref(), to.as_ref(), number.parse().ok())
        }
        ["start-alone", directory] => tool::start_alone(&disk, directory.as_ref(), &Plain),
        ["help" | "--help" | "-h"] | ["repair", "--help" | "-h"] => {
            writeln!(io::stdout(), "{HELP}\n{}", tool::EXIT_CODES).map_err(Into::into)
        }
        ["repair", words @ ..] => return repair(&disk, words).into(),
        _ => {
            let _ = write!(io::stderr(), "{HELP}");
            return ExitCode::from(2);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let _ = writeln!(io::stderr(), "stonelog-cluster: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Returns `None` if the words are no options of `repair`.
fn repair_options(words: &[&str]) -> Option<RepairOptions> {
    let (mut options, mut directories) = (RepairOptions::default(), Vec::new());
    let mut words = words.iter().copied();
    while let Some(word) = words.next() {
        match word {
            "--search" => options.search.push(words.next()?.into()),
            "--next-offset" => options.next_offset.push(tool::next_offset(words.next()?).ok()?),
            "--apply" => options.apply = true,
            "--accept-loss" => options.accept_loss = true,
            "--start-alone" => options.start_alone = true,
            "--undo" => options.undo = true,
            _ if word.starts_with('-') => return None,
            _ => directories.push(word),
        }
    }
    let [directory] = directories[..] else { return None };
    options.directory = directory.into();
    Some(options)
}

fn repair(disk: &Arc<dyn Disk>, words: &[&str]) -> u8 {
    let Some(options) = repair_options(words) else {
        let _ = writeln!(io::stderr(), "{HELP}\n{}", tool::EXIT_CODES);
        return tool::USAGE;
    };
    tool::repair_command(disk, &options, &Plain)
}

fn dump(disk: Arc<dyn Disk>, directory: &str, log: &str) -> Done {
    let mut output = BufWriter::new(io::stdout().lock());
    for dumped in offline::dump(disk, directory, log)? {
        let dumped = dumped?;
        let state = if dumped.committed { "committed" } else { "unproven" };
        let record = dumped.record;
        write!(output, "{} {state} {}", record.offset, record.bytes.escape_ascii())?;
        // A tab separates the attributes. Within the bytes, tabs are escaped.
        record.timestamp().map_or(Ok(()), |millis| write!(output, "\ttime={millis}"))?;
        record.key().map_or(Ok(()), |key| write!(output, "\tkey={}", key.escape_ascii()))?;
        for (name, value) in record.headers() {
            write!(output, "\theader={}", name.escape_ascii())?;
            value.map_or(Ok(()), |value| write!(output, "={}", value.escape_ascii()))?;
        }
        writeln!(output, "{}", if record.value().is_none() { "\tnull" } else { "" })?;
    }
    output.flush()?;
    Ok(())
}

fn show(positions: stonelog_cluster::Result<Vec<Position>>) -> Done {
    let mut output = io::stdout().lock();
    for Position { log, term, entry, next_offset, .. } in positions? {
        writeln!(output, "{log}: term {term}, entry {entry}, next offset {next_offset}")?;
    }
    Ok(())
}
