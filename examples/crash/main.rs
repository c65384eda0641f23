//! Shows how Stonelog survives a crash. The example kills a writer, damages the end of its log,
//! opens the log again, and checks it.
//!
//! ```text
//! cargo run --example crash -- [--keep] [FILE]
//! ```
//!
//! A child process appends every line of FILE. By default, these are the lines of this repository's
//! README, sources, and docs. The child reports each acknowledged line through a pipe.
//!
//! The parent kills the child with SIGKILL. The parent then writes half a frame after the end of
//! the log, because a power cut can leave such a frame. After that, the parent opens the log and
//! checks every acknowledged line.
//!
//! Finally, the parent flips one bit in a record. Reading this record must fail. `log-repair` must
//! find the damage, repair it, and undo the repair. The exit code is 0 only if every check passed.

mod input;
mod repair;
mod screen;
mod wound;
mod writer;

use std::collections::HashSet;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use stonelog::{Durability, Log, Options};

use input::Input;
use screen::{Screen, count, counted};
use writer::Notes;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// The number of appending threads.
const THREADS: usize = 4;
/// The segments are small, so that the default input fills several of them.
const SEGMENT_BYTES: u64 = 128 << 10;

const USAGE: &str = "usage: cargo run --example crash -- [--keep] [FILE]
Appends FILE line by line (default: this repository's README, sources and docs), kills the writer,
damages the log, and checks what is left. --keep leaves the log directory in place.";

fn main() -> ExitCode {
    let told = std::env::args_os().skip(1).collect::<Vec<_>>();
    let outcome = match told.first().and_then(|first| first.to_str()) {
        Some(writer::CHILD_ARGUMENT) => writer::run(told.get(1).map(Path::new)).map(|()| true),
        _ => Arguments::parse(told).and_then(|arguments| match arguments {
            Some(arguments) => tell(&arguments),
            None => {
                println!("{USAGE}");
                Ok(true)
            }
        }),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("crash: {error}");
            ExitCode::FAILURE
        }
    }
}

struct Arguments {
    file: Option<PathBuf>,
    keep: bool,
}

impl Arguments {
    /// Reads the command line. Returns `None` if the user asks for help.
    fn parse(told: Vec<std::ffi::OsString>) -> Outcome<Option<Arguments>> {
        let mut arguments = Arguments { file: None, keep: false };
        for argument in told {
            match argument.to_str() {
                Some("--help" | "-h") => return Ok(None),
                Some("--keep") => arguments.keep = true,
                Some(unknown) if unknown.starts_with('-') => {
                    return Err(format!("unknown option {unknown}\n{USAGE}").into());
                }
                _ if arguments.file.is_none() => arguments.file = Some(PathBuf::from(argument)),
                _ => return Err(format!("one FILE at most\n{USAGE}").into()),
            }
        }
        Ok(Some(arguments))
    }
}

/// The options for opening the log.
fn options() -> Options {
    Options::new().durability(Durability::Always).segment_bytes(SEGMENT_BYTES)
}

/// Runs all steps of the example. Returns whether every check passed.
fn tell(arguments: &Arguments) -> Outcome<bool> {
    let input = match &arguments.file {
        Some(file) => Input::of_file(file)?,
        None => Input::of_repository()?,
    };
    repair::build_in_background();
    let temporary = tempfile::Builder::new().prefix("stonelog-crash-").tempdir()?;
    let directory = temporary.path().join("log");
    let mut screen = Screen::new();
    let told = tell_in(&directory, &input, &mut screen);
    if arguments.keep {
        println!("kept: {}", temporary.keep().join("log").display());
    } else {
        temporary.close()?;
    }
    told?;
    Ok(screen.all_held())
}

fn tell_in(directory: &Path, input: &Input, screen: &mut Screen) -> Outcome<()> {
    screen.title("Stonelog: kill a writer, damage its log, open the log again, and check every line");
    let notes = kill_and_reopen(directory, input, screen)?;
    let flip = flip_and_repair(directory, input, &notes, screen)?;

    flip.carry_out(directory)?;
    let log = options().open(directory)?;
    screen.step("restore", "flip the bit back, and read everything again");
    let there = check_all(&log, input, &notes, screen);
    log.close()?;

    let all = notes.acknowledged.len();
    match (screen.all_held(), there == all) {
        (true, true) => {
            screen.end(&format!("All {} acknowledged lines are there, byte for byte.", count(all)))
        }
        (false, true) => screen.end("All acknowledged lines are there, but a check above failed."),
        _ => {
            screen.end(&format!("{} of {} acknowledged lines are NOT there.", count(all - there), count(all)))
        }
    }
    Ok(())
}

/// Kills a writer, damages the end of its log, and checks that no acknowledged line is lost.
fn kill_and_reopen(directory: &Path, input: &Input, screen: &mut Screen) -> Outcome<Notes> {
    screen.step("write", &format!("{} from {}", counted(input.lines.len(), "line"), input.origin));
    screen
        .more(&format!("a child process with {THREADS} threads; append() returns when the line is on disk"));
    let notes = writer::run_and_kill(directory, input)?;

    screen.step("kill", &format!("SIGKILL after {:.1} s, while it writes", notes.seconds));
    screen.more(&format!(
        "{} acknowledged, {} unfinished; {} ({:.2} for each line)",
        counted(notes.acknowledged.len(), "line"),
        counted(notes.in_flight(), "append"),
        counted(notes.fsyncs, "fsync"),
        notes.fsyncs_per_line(),
    ));

    let tear = wound::leave_half_a_frame(directory, input)?;
    screen.step("tear", "write half a record at the log's end, to simulate a power failure");
    screen.more(&format!(
        "{} of {} bytes, at byte {} of {}",
        tear.left,
        tear.whole,
        count(tear.position),
        tear.file
    ));

    let log = options().open(directory)?;
    screen.step("reopen", "open the log again; the recovery reports:");
    screen.quote(&log.recovery().to_string());
    screen.check(
        tear.was_cut(log.recovery()),
        "recovery removed the half record, reported it, and kept its bytes",
    );

    screen.step(
        "check",
        &format!(
            "{} in {}",
            counted(log.offsets().count(), "record"),
            counted(log.segments().len(), "segment")
        ),
    );
    check_all(&log, input, &notes, screen);
    log.close()?;
    Ok(notes)
}

/// Flips one bit. Then `log-repair` must find the damage, repair it, and undo the repair.
fn flip_and_repair(
    directory: &Path,
    input: &Input,
    notes: &Notes,
    screen: &mut Screen,
) -> Outcome<wound::Flip> {
    let log = options().open(directory)?;
    let flip = wound::choose_flip(directory, &log, notes)?;
    log.close()?;
    screen.step("flip", &format!("flip one bit of the record at offset {}", flip.offset));
    screen.more(&format!("at byte {} of {}", count(flip.position), flip.file()));
    if !repair::is_built() {
        screen.more("cargo builds log-repair for the next steps; this happens only once");
    }
    let (healthy, _) = repair::run("check", directory, &[])?;
    screen.check(healthy.succeeded(), &format!("before the flip, log-repair finds no damage: {healthy}"));
    flip.carry_out(directory)?;
    let log = options().open(directory)?;
    check_around(&log, &flip, input, notes, screen);
    log.close()?;

    let (found, said) = repair::run("check", directory, &[])?;
    screen.step("look", &format!("$ {}", repair::command_line("check", directory, &[])));
    let named = found.found_damage() && repair::names(&said, flip.offset);
    screen.output(&said, named);
    screen.check(named, &format!("log-repair reports damage at offset {}: {found}", flip.offset));

    repair_and_undo(directory, &flip, input, notes, screen)?;
    Ok(flip)
}

/// Repairs the log, and then undoes the repair. The checksum of the record points at the flipped
/// bit. Other damage could look the same, so the repair corrects it only if we accept that guess.
fn repair_and_undo(
    directory: &Path,
    flip: &wound::Flip,
    input: &Input,
    notes: &Notes,
    screen: &mut Screen,
) -> Outcome<()> {
    let (refused, _) = repair::run("repair", directory, &["--apply"])?;
    screen.check(!refused.corrected(), &format!("without consent, the repair does not guess: {refused}"));
    let offset = flip.offset.to_string();
    let consent = ["--apply", "--accept-guess", &offset];
    let (done, said) = repair::run("repair", directory, &consent)?;
    screen.step("repair", &format!("$ {}", repair::command_line("repair", directory, &consent)));
    screen.output(&said, done.corrected());
    screen.check(done.corrected(), &format!("the log is repaired: {done}"));
    let log = options().open_read_only(directory)?;
    let line = notes.acknowledged.get(&flip.offset).and_then(|line| input.line(*line));
    let is_back = log.read(flip.offset).is_ok_and(|record| Some(&record[..]) == line);
    screen.check(is_back, &format!("read({}) returns the acknowledged line again", flip.offset));
    check_all(&log, input, notes, screen);
    drop(log);

    screen.step("undo", &format!("$ {}", repair::command_line("undo", directory, &["--apply"])));
    let (undone, _) = repair::run("undo", directory, &["--apply"])?;
    let (again, _) = repair::run("check", directory, &[])?;
    screen.check(
        undone.corrected() && again.found_damage(),
        &format!("the repair is undone, and the damage is back: {undone}, then {again}"),
    );
    Ok(())
}

/// Checks that the log contains every acknowledged line. All other records must come from
/// unfinished appends. Returns the number of acknowledged lines in the log.
fn check_all(log: &Log, input: &Input, notes: &Notes, screen: &mut Screen) -> usize {
    let mut there = 0;
    for (&offset, &line) in &notes.acknowledged {
        match log.read(offset) {
            Ok(record) if Some(&record[..]) == input.line(line) => there += 1,
            Ok(_) => screen.check(false, &format!("offset {offset} does not contain line {}", line + 1)),
            Err(error) => screen.check(false, &format!("offset {offset}: {error}")),
        }
    }
    let all = notes.acknowledged.len();

    let lines: HashSet<&[u8]> = input.lines.iter().map(Vec::as_slice).collect();
    let (mut next, mut strangers) = (0, 0);
    for record in log.records(..) {
        let expected = record.is_ok_and(|record| record.offset() == next && lines.contains(&record[..]));
        strangers += usize::from(!expected);
        next += 1;
    }
    let unasked = log.offsets().end.saturating_sub(all as u64);
    let tidy = strangers == 0 && log.offsets() == (0..next) && unasked <= notes.in_flight() as u64;
    let others = if tidy { "no gaps or unexpected records" } else { "GAPS OR UNEXPECTED RECORDS" };
    screen.check(
        there == all && tidy,
        &format!("{} of {} acknowledged lines, byte for byte; {others}", count(there), count(all)),
    );
    there
}

/// Checks that reading the damaged record fails, and that the records next to it can be read.
fn check_around(log: &Log, flip: &wound::Flip, input: &Input, notes: &Notes, screen: &mut Screen) {
    let offset = flip.offset;
    match log.read(offset) {
        Err(stonelog::Error::Damaged(damage)) => {
            let named = damage.offsets == Some(offset..offset + 1);
            screen.check(named, &format!("read({offset}) returns an error: {}", damage.what));
        }
        Err(other) => screen.check(false, &format!("read({offset}) fails, but with another error: {other}")),
        Ok(_) => screen.check(false, &format!("read({offset}) RETURNED DAMAGED BYTES")),
    }
    let served = |neighbour: u64| {
        let line = notes.acknowledged.get(&neighbour).and_then(|line| input.line(*line));
        log.read(neighbour).is_ok_and(|record| Some(&record[..]) == line)
    };
    let (before, after) = (offset.saturating_sub(1), offset + 1);
    screen.check(served(before) && served(after), &format!("read({before}) and read({after}) still work"));
}
