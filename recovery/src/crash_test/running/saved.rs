//! Saves a recording in a directory, and loads it again.
//!
//! The directory has the output of strace, the files at the start and at the end, and a description. Invariant:
//! a loaded recording is interpreted and verified like a new one.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use serde::{Deserialize, Serialize};
use stonelog::internals::names::shell;
use stonelog::internals::recorded::Recording;

use super::files::{compare, write_tree};
use super::inputs::{Copier, differences};
use super::recorder::{Subject, replay};
use super::tracer::MOST_TRACE_BYTES;
use crate::crash_test::Arguments;
use crate::crash_test::names::{to_path, to_text};
use crate::crash_test::recording::{Exclusions, Mounts, Surroundings};

const VERSION: u32 = 1;
const DESCRIPTION: &str = "recording.json";
const TRACE: &str = "trace";
const START: &str = "start";
const END: &str = "end";

#[derive(Serialize, Deserialize)]
struct Description {
    version: u32,
    directory: String,
    stdout: String,
    exclusions: Vec<String>,
    umask: u32,
    mounts: Vec<(String, bool)>,
    copied: BTreeSet<String>,
    changed_outside: Vec<String>,
    changed_by_setup: BTreeSet<String>,
    /// Of all other fields, the trace and the starting state.
    digest: String,
}

impl Description {
    fn digest(&self, trace: &[u8], start: &Recording) -> String {
        let Description { directory, stdout, exclusions, umask, mounts, changed_by_setup, .. } = self;
        let fields = (directory, stdout, exclusions, umask, mounts, changed_by_setup);
        let mut hasher = blake3::Hasher::new();
        hasher.update(serde_json::json!([fields, self.copied, self.changed_outside]).to_string().as_bytes());
        hasher.update(trace);
        for entry in start.first_tree() {
            let length = entry.bytes.as_ref().map(|bytes| bytes.length());
            hasher.update(serde_json::json!([entry.path, entry.mode, length]).to_string().as_bytes());
            for (position, page) in entry.bytes.iter().flat_map(|bytes| bytes.written_pages()) {
                hasher.update(&position.to_le_bytes()).update(page);
            }
        }
        hasher.finalize().to_string()
    }

    fn surroundings(&self) -> Result<Surroundings, String> {
        let patterns: Result<_, _> = self.exclusions.iter().map(|text| glob::Pattern::new(text)).collect();
        Ok(Surroundings {
            directory: to_path(&self.directory),
            stdout: to_path(&self.stdout),
            exclusions: Exclusions(patterns.map_err(|error| error.to_string())?),
            umask: self.umask,
            mounts: Mounts(self.mounts.iter().map(|(point, is_same)| (to_path(point), *is_same)).collect()),
        })
    }
}

pub(super) fn require_new(directory: &Path) -> Result<(), String> {
    match fs::symlink_metadata(directory) {
        Ok(_) => Err(format!("{} exists already. Give --save a new directory", shell(directory))),
        Err(_) => Ok(()),
    }
}

pub(super) fn save(subject: &Subject, trace: &[u8], directory: &Path) -> Result<(), String> {
    let Subject { recorded, surroundings, copied, changed_outside, changed_by_setup } = subject;
    let mut description = Description {
        version: VERSION,
        directory: to_text(&surroundings.directory),
        stdout: to_text(&surroundings.stdout),
        exclusions: surroundings.exclusions.0.iter().map(ToString::to_string).collect(),
        umask: surroundings.umask,
        mounts: surroundings.mounts.0.iter().map(|(point, is_same)| (to_text(point), *is_same)).collect(),
        copied: copied.clone(),
        changed_outside: changed_outside.clone(),
        changed_by_setup: changed_by_setup.clone(),
        digest: String::new(),
    };
    description.digest = description.digest(trace, &recorded.recording);
    let failed = |error: io::Error| {
        format!("cannot save the recording in {}: {error}. Choose another directory", shell(directory))
    };
    fs::create_dir(directory).map_err(failed)?;
    write_tree(&recorded.recording.first_tree(), &directory.join(START))?;
    write_tree(&recorded.recording.last_tree(), &directory.join(END))?;
    fs::write(directory.join(TRACE), trace).map_err(failed)?;
    let text = serde_json::to_vec_pretty(&description).map_err(|error| failed(error.into()))?;
    fs::write(directory.join(DESCRIPTION), text).map_err(failed)
}

/// The user's files that the command line names replace their saved copies, so that the check can be edited.
/// That does not apply to the data: the files that the setup or the program has changed.
pub(in crate::crash_test) fn load(arguments: &Arguments, directory: &Path) -> Result<Subject, String> {
    let (mut subject, trace) = verified(directory).map_err(|why| {
        format!("cannot load the recording in {}: {why}. Make a new one with --save", shell(directory))
    })?;
    let recording = &subject.recorded.recording;
    let mut data = differences(&recording.first_tree(), &recording.last_tree());
    data.extend(subject.changed_by_setup.iter().cloned());
    let mut copier = Copier::new(&subject.surroundings.exclusions);
    subject.copied.extend(copier.add_named(arguments, &data)?);
    copier.add_directory(&directory.join(START))?;
    let start = copier.finish();
    if !differences(&start.first_tree(), &recording.first_tree()).is_empty() {
        subject.recorded = replay(&trace, &subject.surroundings, &start, &directory.join(END))?;
    }
    Ok(subject)
}

fn verified(directory: &Path) -> Result<(Subject, Vec<u8>), String> {
    let description: Description = serde_json::from_slice(&read(directory, DESCRIPTION)?)
        .map_err(|error| format!("{DESCRIPTION} is damaged ({error})"))?;
    if description.version != VERSION {
        return Err("another release has saved it".to_string());
    }
    let trace = read(directory, TRACE)?;
    let surroundings = description.surroundings()?;
    let mut copier = Copier::new(&surroundings.exclusions);
    copier.add_directory(&directory.join(START))?;
    let start = copier.finish();
    if description.digest(&trace, &start) != description.digest {
        return Err("its files or their permissions have changed".to_string());
    }
    let end = directory.join(END);
    let recorded = replay(&trace, &surroundings, &start, &end)?;
    compare(&recorded.recording.last_tree(), &end, &surroundings.exclusions)
        .map_err(|_| format!("the files in {END} have changed"))?;
    let Description { copied, changed_outside, changed_by_setup, .. } = description;
    Ok((Subject { recorded, surroundings, copied, changed_outside, changed_by_setup }, trace))
}

/// A longer file is cut, and then fails the digest.
fn read(directory: &Path, name: &str) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    let read =
        File::open(directory.join(name)).and_then(|it| it.take(MOST_TRACE_BYTES).read_to_end(&mut bytes));
    read.map(|_| bytes).map_err(|error| format!("{name} is unreadable ({error})"))
}
