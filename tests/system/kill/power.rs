//! The disk stops, and a real filesystem loses its unsynced data.
//!
//! The test uses an ext4 filesystem on a loop device. The test stops this filesystem with
//! FS_IOC_SHUTDOWN, as ext4's own tests do.
//!
//! After the stop, the child continues for a short time, and gets errors. A real power cut would
//! have ended the child at once. So if the child reports an acknowledgement after the start of the
//! shutdown, the record may exist or not. Then the test mounts the filesystem again, and opens the
//! log.
//!
//! Data that has reached the device counts as durable. So the test notices a missing sync only if
//! the data is still in the page cache. Nearly all unsynced data is still in the page cache.

use std::cell::Cell;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::check::{Openings, go_on, open_and_check};
use super::child::{self, Lives, Work};
use super::machine::{Place, place, run_in};
use super::model::Model;
use super::parent::{Aim, Habits, Running, strike};
use super::phase::Phase;
use super::rounds::{Histogram, seed, tell};
use super::said::Said;
use super::scratch::Scratch;
use testkit::dice::Dice;
use testkit::mounted::{Filesystem, image, succeeds};

const ROUNDS: u32 = 13;
const REPLAY: &str = "the_disk_stops";

/// FS_IOC_SHUTDOWN is _IOR('X', 125, u32). With flag 2, the kernel flushes nothing. With flag 1, it
/// flushes the journal first.
const SHUT_DOWN: &str = r#"
    open(my $root, "<", $ARGV[0]) or die "$!"; $| = 1; print "ready\n"; my $flags = <STDIN>;
    defined $flags or exit; ioctl($root, 0x8004587d, pack("L", $flags)) or die "$!";
    print "stopped\n";
"#;

/// A process that stops the filesystem when the test asks for it. The process runs a perl script.
/// In Rust, the system call would need `unsafe`, and this test binary does not allow `unsafe`.
pub(super) struct Switch {
    child: Child,
    says: BufReader<std::process::ChildStdout>,
}

impl Switch {
    pub(super) fn ready(mounted: &Path) -> Result<Switch, String> {
        let mut command = Command::new("perl");
        command.args(["-e", SHUT_DOWN]).arg(mounted).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().map_err(|error| format!("no perl: {error}"))?;
        let says = BufReader::new(child.stdout.take().unwrap());
        let mut switch = Switch { child, says };
        switch.hear("ready")?;
        Ok(switch)
    }

    fn hear(&mut self, expected: &str) -> Result<(), String> {
        let mut line = String::new();
        self.says.read_line(&mut line).map_err(|error| error.to_string())?;
        if line.trim() == expected {
            Ok(())
        } else {
            Err(format!("the filesystem cannot be stopped: {line:?}"))
        }
    }

    pub(super) fn stop(&mut self, flags: u32) -> Result<(), String> {
        let mut stdin = self.child.stdin.take().unwrap();
        writeln!(stdin, "{flags}").map_err(|error| error.to_string())?;
        drop(stdin);
        self.hear("stopped")
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        // End the script. The script holds an open directory handle on the filesystem. So the
        // filesystem cannot be unmounted while the script runs.
        drop(self.child.stdin.take());
        let _ = self.child.wait();
    }
}

pub(super) fn remount(place: &Place, options: &str) -> Result<(), String> {
    succeeds(Command::new("umount").arg(&place.directory))?;
    let mut mount = Command::new("mount");
    mount.args(["-o", &format!("loop,{options}")]).arg(image(&place.keep)).arg(&place.directory);
    succeeds(&mut mount)
}

#[test]
fn the_disk_stops_and_nothing_acknowledged_is_lost() {
    run_in(Filesystem::Ext4, 16, "power::inside", "run as root, with loop devices and mkfs.ext4");
}

#[test]
#[ignore = "runs in the mount namespace that the_disk_stops makes; does nothing by itself"]
fn inside() {
    let Some(place) = place() else { return };
    if let Err(why) = Switch::ready(&place.directory).and_then(|mut switch| switch.stop(2)) {
        return testkit::skip("mounts", why);
    }
    run_rounds(&place, seed(), ROUNDS);
}

fn run_rounds(place: &Place, seed: u64, rounds: u32) {
    let mut dice = Dice::new(seed);
    let (mut habits, mut histogram, mut openings) =
        (Habits::default(), Histogram::default(), Openings::default());
    remount(place, "data=ordered").unwrap();
    let new_scratch = || Scratch::on(&place.directory, Some(place.keep.clone()), seed, REPLAY);
    let mut scratch = new_scratch();
    let mut model = Model::default();
    let mut lives = Lives::default();
    let mut acknowledged = 0;
    let phases = dice.shuffled(&Phase::all());
    for round in 0..rounds {
        let phase = phases[round as usize % phases.len()];
        let failed = |what: String| -> ! { panic!("round {round} of {rounds}, {phase}: {what}") };
        if phase == Phase::Begin || dice.one_in(3) {
            scratch = new_scratch();
            acknowledged += std::mem::take(&mut model).acknowledged;
            // Make the log's parent directory durable.
            std::fs::File::open(&place.directory).and_then(|directory| directory.sync_all()).unwrap();
        }
        // To test the phase `Recover`, the log must need a recovery. So kill children during
        // appends until the log needs a recovery.
        while phase == Phase::Recover && child::phase_of_opening(&scratch.log()) != phase {
            let command = child::command(&scratch.log(), lives.take(), dice.seed(), Work::Cycles);
            let aim = Aim::at(Phase::Append, &mut dice);
            strike(&mut Running::start(command), &aim, &mut habits, Running::kill, |_, said| {
                model.hear(said)
            })
            .unwrap_or_else(|what| failed(what));
        }
        let mut running =
            Running::start(child::command(&scratch.log(), lives.take(), dice.seed(), Work::Cycles));
        let mut switch = Switch::ready(&place.directory).unwrap();
        let flags = 1 + dice.roll(2) as u32;
        let stopping = Cell::new(None);
        let stopped = |running: &mut Running| {
            stopping.set(Some(Instant::now()));
            switch.stop(flags)?;
            // Wait a moment, so that the child can get an error and end.
            std::thread::sleep(Duration::from_millis(dice.roll(5)));
            let _ = running.kill();
            Ok(())
        };
        let aim = Aim::at(phase, &mut Dice::new(u64::from(round) ^ seed));
        let is_late = |when| stopping.get().is_some_and(|moment| when >= moment);
        let mut dead = false;
        let under_way = strike(&mut running, &aim, &mut habits, stopped, |when, said| match said {
            // After the disk has stopped, errors are expected.
            Said::Failed(_) if is_late(when) => {
                dead = true;
                Ok(())
            }
            // The child sent this message after the disk had stopped. After a real power cut, the
            // child could not have sent this message.
            said if is_late(when) => {
                model.hear_late(said);
                Ok(())
            }
            said => model.hear(said),
        });
        histogram.add(&under_way.unwrap_or_else(|what| failed(what)));
        drop((running, switch));
        remount(place, ["data=ordered", "data=writeback", "data=journal"][dice.roll(3) as usize])
            .unwrap_or_else(|what| failed(what));
        scratch.copy_evidence();
        let log = open_and_check(&mut model, &scratch, &mut dice, &mut openings)
            .unwrap_or_else(|what| failed(format!("{what} (the child met an error: {dead})")));
        go_on(&mut model, log, lives.take(), &mut dice).unwrap_or_else(|what| failed(what));
    }
    acknowledged += model.acknowledged;
    tell(&format!("the disk stopped in: {}", histogram.show()));
    tell(&format!("seed {seed}: {acknowledged} acknowledged, {openings:?}"));
    assert!(acknowledged > 0 && openings.recoveries > 0, "it tested nothing");
}
