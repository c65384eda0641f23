//! `stonelog-cluster`: tools for the data directory of a node. One of the tools restarts a cluster
//! that has lost the majority of its nodes.

use std::io::{self, BufWriter, Write};
use std::process::ExitCode;
use std::sync::Arc;

use stonelog::disk::{Disk, OsDisk};
use stonelog_cluster::offline::tool::{self, Done, Mode, Output, Plain, RestoreOptions};
use stonelog_cluster::offline::{self, RepairOptions};

const HELP: &str = "\
stonelog-cluster dump DIR LOG       prints the offset, state and bytes of each record of a log
stonelog-cluster positions DIR      shows where each log of a stopped node ends
stonelog-cluster backup DIR TO      copies a data directory, even while the node runs. If you run
                                    this again, it copies only new data. Its options come after TO:
    --share                         goes on although some logs are only on other nodes
    --force                         goes on although the node is behind its backup
stonelog-cluster history TO         lists the backups of a node
stonelog-cluster restore TO DIR [N] copies the newest backup, or backup N, to a new directory
stonelog-cluster restore TO [N] TO [N]... --to DIR
                                    merges the backups of several nodes. The options of both forms:
    --dry-run                       only checks that the backups have every log
    --lost LOG,...                  gives up these logs, if no backup has a whole copy
stonelog-cluster start-alone DIR    makes a stopped node the only member of a new cluster. Use this
                                    only if a majority of the nodes is lost for ever
    --lost LOG,...                  gives up these logs, if the node has no whole copy
stonelog-cluster repair DIR         checks all logs of a stopped node, and shows a plan. Options:
    --apply                         repairs the directory
    --accept-loss                   gives up what cannot be found
    --drop-old-values               gives up compacted records that only an earlier pass has
    --search BACKUP                 also looks there. You can repeat this
    --next-offset LOG=N             names the next offset of a log whose end is lost
    --start-alone                   also begins a new cluster. A log with other copies needs this
    --lost LOG,...                  with --start-alone, as in start-alone
    --undo                          takes the last repair back
stonelog-cluster --version          shows the version, the commit and the format level

DIR is the data directory of a node. LOG is a log's name. With --json, restore, start-alone and
repair print their report as JSON.
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let mut words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let is_recovery = matches!(words.first(), Some(&("restore" | "start-alone" | "repair")));
    let mut output = Output::new(is_recovery && words.contains(&"--json"));
    if is_recovery {
        words.retain(|word| *word != "--json");
    }
    let disk: Arc<dyn Disk> = Arc::new(OsDisk);
    let done = match words.as_slice() {
        ["dump", directory, log] => dump(disk, directory, log),
        ["positions", directory] => tool::positions(&disk, directory.as_ref()),
        ["backup", directory, to, flags @ ..]
            if flags.iter().all(|it| ["--force", "--share"].contains(it)) =>
        {
            let mode = Mode { is_forced: flags.contains(&"--force"), is_share: flags.contains(&"--share") };
            tool::backup(&disk, directory.as_ref(), to.as_ref(), mode, &Plain)
        }
        ["history", backups] => tool::history(&disk, backups.as_ref()),
        ["restore", words @ ..] => match restore_options(words) {
            Some(options) => tool::restore(&disk, &options, &Plain, &mut output),
            None => return usage(),
        },
        ["start-alone", words @ ..] => match split_lost(words) {
            (rest, lost) if rest.len() == 1 => {
                tool::start_alone(&disk, rest.concat().as_ref(), &lost, &Plain, &mut output)
            }
            _ => return usage(),
        },
        ["help" | "--help" | "-h"] | ["repair", "--help" | "-h"] => {
            writeln!(io::stdout(), "{HELP}\n{}", tool::EXIT_CODES).map_err(Into::into)
        }
        ["--version" | "-V"] => version(),
        ["repair", words @ ..] => return repair(&disk, words, output).into(),
        _ => return usage(),
    };
    let error = done.err().map(|error| error.to_string());
    output.finish(words.first().unwrap_or(&""), error.is_some().into(), error.as_deref());
    match error {
        None => ExitCode::SUCCESS,
        Some(error) => {
            let _ = writeln!(io::stderr(), "stonelog-cluster: {error}");
            ExitCode::FAILURE
        }
    }
}

fn version() -> Done {
    let commit = stonelog_commit::commit!().map(|id| format!("commit {id}, ")).unwrap_or_default();
    let (number, level) = (env!("CARGO_PKG_VERSION"), stonelog_cluster::kafka::HIGHEST_LEVEL);
    Ok(writeln!(io::stdout(), "stonelog-cluster {number} ({commit}format level {level})")?)
}

fn usage() -> ExitCode {
    let _ = write!(io::stderr(), "{HELP}");
    ExitCode::from(2)
}

/// Returns the other words, and the logs that `--lost` names.
fn split_lost<'a>(mut words: &[&'a str]) -> (Vec<&'a str>, Vec<String>) {
    let (mut others, mut lost) = (Vec::new(), Vec::new());
    loop {
        words = match words {
            ["--lost", names, rest @ ..] => {
                lost.extend(names.split(',').map(str::to_string));
                rest
            }
            [word, rest @ ..] => {
                others.push(*word);
                rest
            }
            [] => return (others, lost),
        }
    }
}

/// Returns `None` if the words are no arguments of `restore`.
fn restore_options(words: &[&str]) -> Option<RestoreOptions> {
    let (mut words, lost) = split_lost(words);
    let is_dry_run = words.contains(&"--dry-run");
    words.retain(|word| *word != "--dry-run");
    let (from, to) = match words.as_slice() {
        [from @ .., "--to", to] if !from.is_empty() => (from.to_vec(), to),
        [from, to] => (vec![*from], to),
        [from, to, number] if number.parse::<u64>().is_ok() => (vec![*from, *number], to),
        _ => return None,
    };
    if from.iter().chain([to]).any(|word| word.starts_with("--")) {
        return None;
    }
    let from = tool::sources(from.into_iter().map(Into::into));
    Some(RestoreOptions { from, to: to.into(), lost, is_dry_run })
}

/// Returns `None` if the words are no options of `repair`.
fn repair_options(words: &[&str]) -> Option<RepairOptions> {
    let (mut options, mut directories) = (RepairOptions::default(), Vec::new());
    let (words, lost) = split_lost(words);
    let mut words = words.into_iter();
    while let Some(word) = words.next() {
        match word {
            "--search" => options.search.push(words.next()?.into()),
            "--next-offset" => options.next_offset.push(tool::next_offset(words.next()?).ok()?),
            "--apply" => options.apply = true,
            "--accept-loss" => options.accept_loss = true,
            "--drop-old-values" => options.drop_old_values = true,
            "--start-alone" => options.start_alone = true,
            "--undo" => options.undo = true,
            _ if word.starts_with('-') => return None,
            _ => directories.push(word),
        }
    }
    let [directory] = directories[..] else { return None };
    (options.directory, options.lost) = (directory.into(), lost);
    Some(options)
}

fn repair(disk: &Arc<dyn Disk>, words: &[&str], output: Output) -> u8 {
    let Some(options) = repair_options(words) else {
        let _ = writeln!(io::stderr(), "{HELP}\n{}", tool::EXIT_CODES);
        return tool::USAGE;
    };
    tool::repair_command(disk, &options, &Plain, output)
}

fn dump(disk: Arc<dyn Disk>, directory: &str, log: &str) -> Done {
    tool::check_local(directory.as_ref())?;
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
        dumped.fate.word().map_or(Ok(()), |word| write!(output, "\ttransaction={word}"))?;
        writeln!(output, "{}", if record.value().is_none() { "\tnull" } else { "" })?;
    }
    output.flush()?;
    Ok(())
}
