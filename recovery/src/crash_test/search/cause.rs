//! Names what a crash has done to a file, so that failures with the same cause form one finding.
//!
//! Invariant: names that differ only in their numbers, such as those of segments, count as one file.

use std::collections::BTreeSet;

use stonelog::internals::recorded::{Crash, CrashPoint, Event, Lost, LostKind};

use crate::crash_test::names::shown;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::crash_test) struct Cause {
    pub(in crate::crash_test) file: String,
    /// `None` if nothing is lost, and the program has only stopped.
    pub(in crate::crash_test) loss: Option<LostKind>,
}

impl Cause {
    /// Each cause in `crash`, the oldest first.
    pub(super) fn all(events: &[Event], point: &CrashPoint, crash: Crash) -> Vec<Cause> {
        let lost = point.lost(crash);
        if lost.is_empty() {
            let begun = point.position() + usize::from(crash.cut().is_some());
            let last = events.iter().take(begun).rfind(|event| event.is_change());
            return vec![Cause { file: without_numbers(last.map_or(".", path_of)), loss: None }];
        }
        let mut seen = BTreeSet::new();
        let causes = lost.iter().map(|lost| (file_of(events, lost), lost.kind)).filter(|it| seen.insert(*it));
        causes.map(|(file, kind)| Cause { file: without_numbers(file), loss: Some(kind) }).collect()
    }

    /// Its name in JSON, and its words.
    pub(in crate::crash_test) const fn code_and_text(&self) -> (&'static str, &'static str) {
        match self.loss {
            None => ("interruption", "an interrupted change"),
            Some(LostKind::Creation) => ("creation", "an unsynced creation"),
            Some(LostKind::Rename) => ("rename", "an unsynced rename"),
            Some(LostKind::Removal) => ("removal", "an unsynced removal"),
            Some(LostKind::Write) => ("write", "an unsynced write"),
            Some(LostKind::Length) => ("length", "an unsynced length"),
            Some(LostKind::TornTruncation) => ("torn-truncation", "a torn truncation"),
        }
    }
}

/// A deleted file has the name under which it was changed.
pub(super) fn file_of<'a>(events: &'a [Event], lost: &'a Lost) -> &'a str {
    lost.path.as_deref().or(events.get(lost.position).map(path_of)).unwrap_or_default()
}

fn path_of(event: &Event) -> &str {
    match event {
        Event::CreateFile(path)
        | Event::CreateDir(path)
        | Event::Remove(path)
        | Event::RemoveDir(path)
        | Event::CreateSymlink { path, .. }
        | Event::Rename { to: path, .. }
        | Event::Link { to: path, .. }
        | Event::Write { path, .. }
        | Event::SetLength { path, .. }
        | Event::EndSync { path, .. } => path,
        Event::CreateUnnamedFile | Event::SetMode { .. } | Event::BeginSync { .. } | Event::Promise => "",
    }
}

/// Replaces each word that is a decimal or hexadecimal number by `*`.
fn without_numbers(path: &str) -> String {
    let mut pattern = String::new();
    for piece in shown(path).split_inclusive(|it: char| !it.is_alphanumeric()) {
        let word = piece.trim_end_matches(|it: char| !it.is_alphanumeric());
        let is_number =
            word.chars().all(|it| it.is_ascii_hexdigit()) && word.chars().any(|it| it.is_ascii_digit());
        pattern.push_str(&if is_number { piece.replacen(word, "*", 1) } else { piece.to_string() });
    }
    pattern
}
