//! `stonelog-cluster`: tools for the data directory of a node. One of the tools restarts a cluster
//! that has lost the majority of its nodes.

use std::io::{self, BufWriter, Write};
use std::process::ExitCode;
use std::sync::Arc;

use stonelog::disk::{Disk, OsDisk};
use stonelog_cluster::offline::{self, Position};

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

DIR is the data directory of a node. LOG is a log's name.
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let done = match words.as_slice() {
        ["dump", directory, log] => dump(disk, directory, log),
        ["positions", directory] => show(offline::positions(&disk, directory)),
        ["backup", directory, to] => offline::backup(&disk, directory, to).map_err(Into::into),
        ["backup", directory, to, "--force"] => {
            offline::force_backup(&disk, directory, to).map_err(Into::into)
        }
        ["history", backups] => history(&disk, backups),
        ["restore", from, to] => offline::restore(&disk, from, to, None).map_err(Into::into),
        ["restore", from, to, number] if number.parse::<u64>().is_ok() => {
            offline::restore(&disk, from, to, number.parse().ok()).map_err(Into::into)
        }
        ["start-alone", directory] => start_alone(&disk, directory),
        ["help" | "--help" | "-h"] => write!(io::stdout(), "{HELP}").map_err(Into::into),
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

type Done = Result<(), Box<dyn std::error::Error>>;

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

fn history(disk: &Arc<dyn Disk>, directory: &str) -> Done {
    let mut output = io::stdout().lock();
    for (number, millis) in offline::backups(disk, directory)? {
        let minutes = millis.map(|millis| disk.now_millis().saturating_sub(millis) / 60_000);
        let age = minutes.map(|minutes| format!("made {} h {} min ago", minutes / 60, minutes % 60));
        writeln!(output, "{number}: {}", age.as_deref().unwrap_or("unknown time"))?;
    }
    Ok(())
}

fn show(positions: stonelog_cluster::Result<Vec<Position>>) -> Done {
    let mut output = io::stdout().lock();
    for Position { log, term, entry, next_offset, .. } in positions? {
        writeln!(output, "{log}: term {term}, entry {entry}, next offset {next_offset}")?;
    }
    Ok(())
}

fn start_alone(disk: &Arc<dyn Disk>, directory: &str) -> Done {
    let positions = offline::start_alone(disk, directory)?;
    let mut output = io::stdout().lock();
    writeln!(output, "This node is now the only member. What may be missing:\n")?;
    for Position { log, committed_offset, next_offset, .. } in positions {
        if !log.starts_with('_') {
            write!(output, "{log}: any acknowledged records with offset {next_offset} or higher")?;
            if committed_offset < next_offset {
                write!(
                    output,
                    "\n  Records {committed_offset}..{next_offset} are kept, but may never have been acknowledged"
                )?;
            }
            writeln!(output)?;
        }
    }
    writeln!(
        output,
        "\nStart this node with its usual configuration and no peers. Start the other nodes with empty\n\
         directories, and with this node as their peer."
    )?;
    Ok(())
}
