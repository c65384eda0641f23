//! Decides when to kill the child, and kills it.
//!
//! The parent waits until the child begins the chosen phase. Then the parent waits a random
//! fraction of the phase's usual duration, and sends SIGKILL. After the kill, the parent reads the
//! pipe to the end. If the child began a phase and did not end it, the kill interrupted this phase.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use testkit::dice::Dice;

use super::phase::Phase;
use super::said::Said;

/// If a child sends no message for this long, the parent assumes that the child hangs.
const SILENCE: Duration = Duration::from_secs(120);
/// The parent waits until the child begins the chosen phase. If the child opens the log this many
/// times without reaching this phase, the parent kills the child anyway.
const PATIENCE: u32 = 20;
/// The assumed duration of a phase that was not measured yet.
const UNSEEN: Duration = Duration::from_millis(1);

/// A child, and the messages that it sends. Dropping this value kills the child.
pub struct Running {
    pub child: Child,
    says: Receiver<(Instant, String)>,
}

impl Running {
    pub fn start(mut command: Command) -> Running {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let pipe = child.stdout.take().unwrap();
        let (sender, says) = channel();
        std::thread::spawn(move || listen(pipe, |said| drop(sender.send((Instant::now(), said)))));
        Running { child, says }
    }

    /// Returns the next message, and the time at which it came. Returns `None` when the pipe
    /// reaches EOF.
    pub fn next(&self) -> Result<Option<(Instant, Said)>, String> {
        match self.says.recv_timeout(SILENCE) {
            Ok((when, said)) => Ok(Some((when, said.parse()?))),
            Err(RecvTimeoutError::Timeout) => Err(format!("the child is silent for {SILENCE:?}")),
            Err(RecvTimeoutError::Disconnected) => Ok(None),
        }
    }

    /// Sends SIGKILL. Returns an error if the child has already ended.
    pub fn kill(&mut self) -> Result<(), String> {
        self.child.kill().map_err(|error| error.to_string())?;
        let status = self.child.wait().map_err(|error| error.to_string())?;
        // If a signal killed the child, there is no exit code.
        if status.code().is_some() {
            return Err(format!("the child ended by itself: {status}"));
        }
        Ok(())
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn listen(pipe: ChildStdout, mut hear: impl FnMut(String)) {
    let mut pipe = BufReader::new(pipe);
    let mut line = String::new();
    while pipe.read_line(&mut line).is_ok_and(|read| read > 0) {
        if let Some(said) = line.strip_prefix('@') {
            hear(said.trim_end().to_string());
        }
        line.clear();
    }
}

/// The usual duration of each phase, as a moving average. The parent uses this duration to kill the
/// child at different points of a phase.
#[derive(Default)]
pub struct Habits {
    begun: BTreeMap<(u32, Phase), Instant>,
    usual: BTreeMap<Phase, Duration>,
}

impl Habits {
    /// Call this function when a new child starts. The previous child was killed, so it never ended
    /// some of its phases.
    pub fn forget_begun(&mut self) {
        self.begun.clear();
    }

    pub fn note(&mut self, when: Instant, said: &Said) {
        match said {
            Said::In { thread, phase } => {
                self.begun.insert((*thread, *phase), when);
            }
            Said::Out { thread, phase } => {
                if let Some(begun) = self.begun.remove(&(*thread, *phase)) {
                    let took = when.saturating_duration_since(begun);
                    let usual = self.usual.entry(*phase).or_insert(took);
                    *usual = (*usual * 7 + took) / 8;
                }
            }
            _ => {}
        }
    }

    /// The phases that the child has begun, but not ended.
    pub fn under_way(&self) -> BTreeSet<Phase> {
        self.begun.keys().map(|(_, phase)| *phase).collect()
    }

    fn usual(&self, phase: Phase) -> Duration {
        self.usual.get(&phase).copied().unwrap_or(UNSEEN)
    }
}

/// The time at which the child is killed.
pub struct Aim {
    pub phase: Phase,
    /// How many times the child runs the phase before the kill.
    passes: u64,
    /// The time from the start of the phase to the kill. The unit is 1/256 of the phase's usual
    /// duration.
    depth: u32,
}

impl Aim {
    pub fn at(phase: Phase, dice: &mut Dice) -> Aim {
        Aim { phase, passes: dice.roll(phase.occurrences()), depth: dice.roll(256) as u32 }
    }
}

/// Waits for the right moment, kills the child, and reads the remaining messages. Returns an error
/// at the first wrong message, or if the child has ended by itself.
pub fn strike(
    running: &mut Running,
    aim: &Aim,
    habits: &mut Habits,
    blow: impl FnOnce(&mut Running) -> Result<(), String>,
    mut hear: impl FnMut(Instant, &Said) -> Result<(), String>,
) -> Result<BTreeSet<Phase>, String> {
    habits.forget_begun();
    let mut passes = aim.passes;
    let mut lives = 0;
    loop {
        let Some((when, said)) = running.next()? else { return Err("the child ended by itself".to_string()) };
        habits.note(when, &said);
        hear(when, &said)?;
        if matches!(said, Said::In { phase, .. } if phase == aim.phase) {
            if passes == 0 {
                let moment = when + habits.usual(aim.phase) * aim.depth / 256;
                while Instant::now() < moment {
                    std::hint::spin_loop();
                }
                break;
            }
            passes -= 1;
        }
        lives += u32::from(matches!(said, Said::Open { .. }));
        if lives == PATIENCE {
            // The phase may never come again. So kill the child now.
            break;
        }
    }
    blow(running)?;
    while let Some((when, said)) = running.next()? {
        habits.note(when, &said);
        hear(when, &said)?;
    }
    Ok(habits.under_way())
}
