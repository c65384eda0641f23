//! Runs a command of the user with `sh`: the setup, or the check.
//!
//! Invariant: a command that fails gives a refusal. Only a signal, or a lack of `sh`, gives an error.

use std::fs::File;
use std::io;
use std::path::Path;
use std::time::Duration;

use super::child::{self, Ending, Limits};
use super::files::lock_programs;
use crate::cancel::Delay;
use crate::crash_test::report::Refusal;

const MOST_OUTPUT_BYTES: u64 = 64 << 20;

pub(super) struct Command<'a> {
    pub(super) text: &'a str,
    pub(super) timeout: Duration,
    pub(super) signal: &'a Delay,
}

pub(super) struct Ran {
    pub(super) refusal: Option<Refusal>,
    /// Its process group, which has been killed.
    pub(super) group: i32,
}

impl Command<'_> {
    pub(super) fn run(&self, directory: &Path, input: &Path, output: &Path) -> Result<Ran, String> {
        let Command { text, timeout, signal } = *self;
        let excused = &|| Duration::ZERO;
        let limits = Limits { timeout, excused, files: &[output], most_bytes: MOST_OUTPUT_BYTES, signal };
        let run = || -> io::Result<(u32, Ending)> {
            let output = File::create(output)?;
            let mut command = std::process::Command::new("sh");
            command.arg("-c").arg(text);
            command.stdin(File::open(input)?).stdout(output.try_clone()?).stderr(output);
            let no_program_is_written = lock_programs();
            let child = child::spawn(&mut command, directory)?;
            drop(no_program_is_written);
            Ok((child.id(), child::wait(child, &limits)?))
        };
        let (group, ending) = run().map_err(|error| format!("cannot run sh: {error}"))?;
        let refusal = match ending {
            Ending::Exited(0) => None,
            Ending::Cancelled => return Err("cancelled".to_string()),
            ending => Some(Refusal { how: ending.describe(), output: child::tail(output) }),
        };
        Ok(Ran { refusal, group: group.cast_signed() })
    }
}
