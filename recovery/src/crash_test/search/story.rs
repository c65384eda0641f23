//! Tells what a crash has done: its last steps, the steps that it has lost, and how the files look then.
//!
//! Invariant: the text stays short for a long program, and each loss that it names has its step.

use std::collections::{BTreeMap, BTreeSet};

use stonelog::internals::recorded::{Bytes, Crash, CrashPoint, Event, Lost, LostKind, SyncScope, TreeEntry};

use super::cause::file_of;
use super::order::is_step;
use crate::crash_test::names::shown;
use crate::crash_test::recording::Recorded;

const SHOWN_STEPS: usize = 6;
const SHOWN_PROMISES: usize = 3;
const SHOWN_FILES: usize = 8;
const SHOWN_CHANGES: usize = 4;
const PROMISE_COLUMNS: usize = 96;
const COMPARED_BYTES: usize = 4096;

/// The lines are not escaped yet.
pub(super) fn tell(recorded: &Recorded, point: &CrashPoint, crash: Crash) -> Vec<String> {
    let events = recorded.recording.events();
    let steps = (0..).zip(events).filter(|(_, event)| is_step(event)).map(|(position, _)| position).collect();
    let lost = point.lost(crash);
    let mut files: BTreeMap<&str, Vec<&Lost>> = BTreeMap::new();
    for lost in &lost {
        files.entry(file_of(events, lost)).or_default().push(lost);
    }
    let story = Story { events, steps, point, crash, files };
    let mut lines = vec![story.heading()];
    lines.extend(story.steps());
    lines.extend(story.losses());
    lines.extend(story.effects());
    let mut lines: Vec<String> = lines.iter().map(|line| shown(line)).collect();
    lines.extend(promises(recorded.promises.get(..point.promises()).unwrap_or_default()));
    lines
}

struct Story<'a> {
    events: &'a [Event],
    /// The position of each step.
    steps: Vec<usize>,
    point: &'a CrashPoint,
    crash: Crash,
    /// What each file has lost.
    files: BTreeMap<&'a str, Vec<&'a Lost>>,
}

impl Story<'_> {
    /// The number of the first step from `position` on.
    fn number(&self, position: usize) -> usize {
        1 + self.steps.partition_point(|step| *step < position)
    }

    fn heading(&self) -> String {
        let next = self.number(self.point.position());
        let when = match (self.events.get(self.point.position()), self.crash.cut()) {
            (None, _) => "at its end".to_string(),
            (Some(Event::Promise), _) => "before its next promise".to_string(),
            (_, Some(cut)) => format!("in the middle of step {next}, at its byte {cut}"),
            (_, None) => format!("before step {next}"),
        };
        format!("{} stopped the program {when}.", if self.crash.is_kill() { "A kill" } else { "A power cut" })
    }

    fn shown_files(&self) -> impl Iterator<Item = (&str, &[&Lost])> {
        self.files.iter().take(SHOWN_FILES).map(|(path, lost)| (*path, lost.as_slice()))
    }

    fn steps(&self) -> Vec<String> {
        let now = self.point.position();
        let lost: BTreeSet<usize> = self.files.values().flatten().map(|lost| lost.position).collect();
        let last = self.steps.iter().copied().filter(|step| *step <= now).rev().take(SHOWN_STEPS);
        let named = self.shown_files().flat_map(|(_, lost)| lost.iter().take(SHOWN_CHANGES));
        let positions: BTreeSet<usize> = last.chain(named.map(|lost| lost.position)).collect();
        let mut lines = Vec::new();
        let mut earlier = None;
        for (position, event) in positions.into_iter().filter_map(|it| Some((it, self.events.get(it)?))) {
            let number = self.number(position);
            if earlier.replace(number).is_some_and(|earlier| earlier + 1 < number) {
                lines.push("   ...".to_string());
            }
            let note = match event {
                _ if position == now && self.crash.cut().is_some() => " (partly)",
                Event::EndSync { .. } if position == now => " (not finished)",
                _ if position == now => " (not begun)",
                _ if lost.contains(&position) => " (lost)",
                _ => "",
            };
            lines.push(format!("{number:>6}  {}{note}", describe(event)));
        }
        lines
    }

    fn losses(&self) -> Vec<String> {
        if self.crash.is_kill() {
            return vec!["A kill loses no write.".to_string()];
        }
        if self.files.is_empty() {
            return vec!["No unsynced change was lost.".to_string()];
        }
        let mut lines = vec!["These unsynced changes were lost:".to_string()];
        for (path, changes) in self.shown_files() {
            for lost in changes.iter().take(SHOWN_CHANGES) {
                let step = self.number(lost.position);
                lines.push(format!("    {path}: {} (step {step})", self.describe_loss(lost)));
            }
            if changes.len() > SHOWN_CHANGES {
                lines.push(format!("    {path}: {} more", changes.len() - SHOWN_CHANGES));
            }
        }
        if self.files.len() > SHOWN_FILES {
            lines.push(format!("    and those of {} more files", self.files.len() - SHOWN_FILES));
        }
        lines
    }

    fn describe_loss(&self, lost: &Lost) -> String {
        match (lost.kind, self.events.get(lost.position)) {
            (LostKind::Creation, _) => "its creation, because its directory was not synced".to_string(),
            (LostKind::Removal, _) => "its removal".to_string(),
            (_, Some(Event::Rename { from, .. })) => format!("the rename from {from}"),
            (_, Some(Event::Write { position, bytes, .. })) => {
                format!("a write within bytes {position}..{}", position + bytes.len() as u64)
            }
            (LostKind::TornTruncation, _) => {
                "its new length, but not the zeros of that truncation".to_string()
            }
            _ => "its new length".to_string(),
        }
    }

    fn effects(&self) -> Vec<String> {
        let trees = [self.point.tree_before_losses(self.crash), self.point.tree(self.crash)];
        let mut lines = Vec::new();
        for (path, _) in self.shown_files() {
            let [expected, found] = trees.each_ref().map(|tree| tree.iter().find(|entry| entry.path == path));
            lines.extend(effects(expected, found).iter().map(|effect| format!("    {path} {effect}")));
        }
        if !lines.is_empty() {
            lines.insert(0, "So after the crash:".to_string());
        }
        lines
    }
}

fn describe(step: &Event) -> String {
    match step {
        Event::CreateFile(path) => format!("create {path}"),
        Event::CreateDir(path) => format!("create_dir {path}"),
        Event::CreateSymlink { path, target } => {
            format!("symlink {path} to {}", String::from_utf8_lossy(target))
        }
        Event::Rename { from, to } => format!("rename {from} to {to}"),
        Event::Link { from, to, .. } => format!("link {from} to {to}"),
        Event::Remove(path) => format!("remove {path}"),
        Event::RemoveDir(path) => format!("remove_dir {path}"),
        Event::Write { path, position, bytes, .. } => {
            format!("write {path}, bytes {position}..{}", position + bytes.len() as u64)
        }
        Event::SetLength { path, length, .. } => format!("set_length {path}, {length} bytes"),
        Event::EndSync { scope: SyncScope::Node(node) | SyncScope::Data(node), path, .. }
            if node.is_directory() =>
        {
            format!("sync_dir {}", if path.is_empty() { "." } else { path })
        }
        Event::EndSync { path, .. } => format!("sync {path}"),
        Event::CreateUnnamedFile | Event::SetMode { .. } | Event::BeginSync { .. } | Event::Promise => {
            String::new()
        }
    }
}

/// How a name differs from what the program has seen there.
fn effects(expected: Option<&TreeEntry>, found: Option<&TreeEntry>) -> Vec<String> {
    let (expected, found) = match (expected, found) {
        (None, None) => return Vec::new(),
        (Some(_), None) => return vec!["is missing".to_string()],
        (None, Some(_)) => return vec!["is back".to_string()],
        (Some(expected), Some(found)) if expected.node != found.node => {
            return vec!["is the file that had this name before".to_string()];
        }
        (Some(expected), Some(found)) => (&expected.bytes, &found.bytes),
    };
    let (Some(expected), Some(found)) = (expected, found) else { return Vec::new() };
    let wanted = expected.length();
    let length = found.length();
    let mut effects = Vec::new();
    if length < wanted {
        effects.push(format!("is short: it has {length} of {wanted} bytes"));
    } else if length > wanted {
        effects.push(format!("is too long: it has {length} bytes instead of {wanted}"));
    }
    effects.extend(first_wrong_bytes(expected, found));
    effects
}

fn first_wrong_bytes(expected: &Bytes, found: &Bytes) -> Option<String> {
    let read = |bytes: &Bytes, position| {
        let mut buffer = vec![0; COMPARED_BYTES];
        let count = bytes.read_at(&mut buffer, position);
        buffer.truncate(count);
        buffer
    };
    let mut positions = (0..found.length()).step_by(COMPARED_BYTES);
    let start = positions.find(|position| !read(expected, *position).starts_with(&read(found, *position)))?;
    let wanted = read(expected, start);
    let differs = |(index, byte): &(usize, u8)| wanted.get(*index) != Some(byte);
    let wrong: Vec<(usize, u8)> = read(found, start).into_iter().enumerate().filter(differs).collect();
    let what = if wrong.iter().all(|(_, byte)| *byte == 0) { "zeros" } else { "old bytes" };
    Some(format!("has {what} from byte {}", start + wrong.first()?.0 as u64))
}

fn promises(promises: &[Vec<u8>]) -> Vec<String> {
    let heading = match promises.len() {
        0 => "It had promised nothing.".to_string(),
        1..=SHOWN_PROMISES => "It had promised:".to_string(),
        count => format!("The last of its {count} promises:"),
    };
    let last = promises.iter().skip(promises.len().saturating_sub(SHOWN_PROMISES));
    [heading].into_iter().chain(last.map(|promise| format!("    {}", shortened(promise)))).collect()
}

pub(super) fn shortened(promise: &[u8]) -> String {
    let text = String::from_utf8_lossy(promise);
    if text.chars().count() <= PROMISE_COLUMNS {
        return text.into_owned();
    }
    text.chars().take(PROMISE_COLUMNS - 3).chain("...".chars()).collect()
}
