//! Reads the user's files into the state at which the program starts.
//!
//! Invariant: those files are only read. The program and the check get copies of their bytes, never links.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use stonelog::internals::recorded::{Event, Node, Recording};

use crate::crash_test::Arguments;
use crate::crash_test::recording::{Exclusions, MOST_FILE_BYTES};

/// All copies are kept in memory. Their zeros do not count.
const MOST_BYTES: usize = 512 << 20;
const PIECE_BYTES: u64 = 64 << 10;

/// Returns the paths that it has copied, without the content of directories.
pub(in crate::crash_test) fn add(
    arguments: &Arguments,
    exclusions: &Exclusions,
    recording: &mut Recording,
) -> Result<Vec<String>, String> {
    let mut copied = BTreeSet::new();
    let mut copier = Copier { recording, exclusions, bytes: 0 };
    let named = words(arguments).into_iter().filter(|word| inner_path(word).is_some() && word.is_file());
    for source in arguments.copy.iter().cloned().chain(named) {
        // A path from elsewhere keeps only its name.
        let target = inner_path(&source).or_else(|| source.file_name().map(PathBuf::from));
        let target =
            target.ok_or_else(|| format!("--copy {} names no file or directory", source.display()))?;
        copier.copy(&source, &target)?;
        if !exclusions.contains(&target) {
            copied.insert(source.to_string_lossy().into_owned());
        }
    }
    recording.start_here();
    Ok(copied.into_iter().collect())
}

/// The words of both commands. An argument of the program can itself be a command, as after `sh -c`.
fn words(arguments: &Arguments) -> Vec<PathBuf> {
    let mut words: Vec<PathBuf> = arguments.program.iter().map(PathBuf::from).collect();
    let commands =
        arguments.program.iter().filter_map(|word| word.to_str()).chain([arguments.check.as_str()]);
    for word in commands.flat_map(shlex::Shlex::new) {
        words.extend(word.split(|character| ";&|<>()=".contains(character)).map(PathBuf::from));
        words.push(word.into());
    }
    words
}

/// `path` without its `.`, if it stays below the current directory.
fn inner_path(path: &Path) -> Option<PathBuf> {
    let components = path.components().filter(|component| *component != Component::CurDir);
    components.map(|it| if let Component::Normal(name) = it { Some(name) } else { None }).collect()
}

struct Copier<'a> {
    recording: &'a mut Recording,
    exclusions: &'a Exclusions,
    bytes: usize,
}

impl Copier<'_> {
    fn copy(&mut self, source: &Path, target: &Path) -> Result<(), String> {
        let mut left = vec![(source.to_path_buf(), target.to_path_buf())];
        while let Some((source, target)) = left.pop() {
            if !self.exclusions.contains(&target) {
                let names = self.copy_one(&source, &target);
                let names = names.map_err(|error| format!("cannot copy {}: {error}", source.display()))?;
                left.extend(names.iter().map(|name| (source.join(name), target.join(name))));
            }
        }
        Ok(())
    }

    /// Returns the names in a directory.
    fn copy_one(&mut self, source: &Path, target: &Path) -> io::Result<Vec<PathBuf>> {
        let metadata = fs::metadata(source)?;
        let path = target.to_str().ok_or_else(|| io::Error::other("its name is not UTF-8"))?;
        for (end, _) in path.match_indices('/') {
            self.create_dir(path.split_at(end).0, 0o755)?;
        }
        let mode = metadata.permissions().mode() & 0o777;
        if metadata.is_dir() {
            self.create_dir(path, mode)?;
            return fs::read_dir(source)?.map(|entry| Ok(entry?.file_name().into())).collect();
        }
        if metadata.len() > MOST_FILE_BYTES {
            return Err(io::Error::other("it is larger than 1 GiB. Use its absolute path instead"));
        }
        if metadata.is_file() && self.recording.find(path).is_none() {
            let file = self.create(Event::CreateFile(path.to_string()), mode)?;
            self.fill(file, File::open(source)?)?;
        }
        Ok(Vec::new())
    }

    fn create_dir(&mut self, path: &str, mode: u32) -> io::Result<()> {
        if self.recording.find(path).is_none() {
            self.create(Event::CreateDir(path.to_string()), mode)?;
        }
        Ok(())
    }

    fn create(&mut self, event: Event, mode: u32) -> io::Result<Node> {
        let node = self.recording.push(event)?.ok_or(io::ErrorKind::InvalidInput)?;
        self.recording.push(Event::SetMode { node, mode })?;
        Ok(node)
    }

    fn fill(&mut self, file: Node, source: File) -> io::Result<()> {
        let mut position = 0;
        loop {
            let mut bytes = Vec::new();
            let count = (&source).take(PIECE_BYTES).read_to_end(&mut bytes)?;
            if count == 0 {
                return self
                    .recording
                    .push(Event::SetLength { file, path: String::new(), length: position })
                    .map(drop);
            }
            if bytes != vec![0; count] {
                self.bytes += count;
                self.recording.push(Event::Write { file, path: String::new(), position, bytes })?;
            }
            if self.bytes > MOST_BYTES {
                return Err(io::Error::other(
                    "the copies are larger than 512 MiB. Use absolute paths instead",
                ));
            }
            position += count as u64;
        }
    }
}
