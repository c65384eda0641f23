//! Reads real files into the state at which the program starts.
//!
//! Invariant: those files are only read. Names of one file stay names of one file, but no copy of a user's
//! symbolic link leads out of the test: it gets the bytes of its target instead.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Component, Path, PathBuf};

use stonelog::internals::recorded::{Event, Node, Recording, TreeEntry};

use crate::crash_test::Arguments;
use crate::crash_test::names::{to_path, to_text};
use crate::crash_test::recording::{Exclusions, MOST_FILE_BYTES};

/// All copies are kept in memory. Their zeros do not count.
const MOST_BYTES: usize = 512 << 20;
const PIECE_BYTES: u64 = 64 << 10;

/// The words of all commands. An argument of the program can itself be a command, as after `sh -c`.
fn words(arguments: &Arguments) -> Vec<PathBuf> {
    let mut words: Vec<PathBuf> = arguments.program.iter().map(PathBuf::from).collect();
    let others = arguments.check.iter().chain(&arguments.setup).map(String::as_str);
    let commands = arguments.program.iter().filter_map(|word| word.to_str()).chain(others);
    for word in commands.flat_map(shlex::Shlex::new) {
        words.extend(word.split(|character| ";&|<>()=".contains(character)).map(PathBuf::from));
        words.push(word.into());
    }
    words
}

/// The paths that only one of the trees has, or that have other bytes or another mode in them.
pub(super) fn differences(one: &[TreeEntry], other: &[TreeEntry]) -> BTreeSet<String> {
    let summary = |it: &TreeEntry| (it.path.clone(), it.mode, it.bytes.as_ref().map(|bytes| bytes.hash));
    let [one, other] = [one, other].map(|tree| tree.iter().map(summary).collect::<BTreeSet<_>>());
    one.symmetric_difference(&other).map(|(path, ..)| path.clone()).collect()
}

/// `path` without its `.`, if it stays below the current directory.
fn inner_path(path: &Path) -> Option<PathBuf> {
    let components = path.components().filter(|component| *component != Component::CurDir);
    components.map(|it| if let Component::Normal(name) = it { Some(name) } else { None }).collect()
}

/// A real path, and the path of its copy.
#[derive(Clone)]
struct Pair {
    source: PathBuf,
    target: PathBuf,
}

impl Pair {
    fn join(&self, rest: &Path) -> Pair {
        let join = |path: &Path| path.iter().chain(rest).collect();
        Pair { source: join(&self.source), target: join(&self.target) }
    }

    /// The target of a symbolic link at this copy that leads to the copy `other`.
    fn way_to(&self, other: &Path) -> PathBuf {
        let upwards = self.target.iter().skip(1).map(|_| Path::new(".."));
        upwards.chain([Path::new("."), other]).collect::<PathBuf>().components().collect()
    }

    /// If this is a symbolic link that stays inside the test, returns the target for its copy, and what that
    /// names. An absolute link stays inside if it leads below one of `roots`.
    fn inner_link(&self, roots: &[Pair]) -> Option<(PathBuf, Pair)> {
        let text = fs::read_link(&self.source).ok()?;
        let steps_up = text.components().take_while(|it| *it == Component::ParentDir).count();
        let rest: PathBuf = text.components().skip(steps_up).collect();
        if let (Some(base), Some(rest)) = (self.target.ancestors().nth(1 + steps_up), inner_path(&rest)) {
            let named = Pair { source: self.source.parent()?.join(&text), target: base.join(rest) };
            return Some((text, named));
        }
        let real = self.source.canonicalize().ok()?;
        let below = |root: &Pair| Some(root.join(real.strip_prefix(root.source.canonicalize().ok()?).ok()?));
        let named = roots.iter().filter_map(below).find(|named| named.target != self.target)?;
        Some((self.way_to(&named.target), named))
    }
}

/// Collects a starting state. The first file that it gets for a path stays.
pub(super) struct Copier<'a> {
    recording: Recording,
    exclusions: &'a Exclusions,
    /// The first copy of each file and directory, by its device and its inode.
    copies: BTreeMap<(u64, u64), String>,
    bytes: usize,
}

impl<'a> Copier<'a> {
    pub(super) fn new(exclusions: &'a Exclusions) -> Copier<'a> {
        Copier { recording: Recording::default(), exclusions, copies: BTreeMap::new(), bytes: 0 }
    }

    pub(super) fn finish(mut self) -> Recording {
        self.recording.start_here();
        self.recording
    }

    /// Copies the user's files that the command line names, except to the paths in `left_out`. Returns their
    /// paths, without the content of directories.
    pub(super) fn add_named(
        &mut self,
        arguments: &Arguments,
        left_out: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, String> {
        let mut copied = BTreeSet::new();
        let named = words(arguments).into_iter().filter(|word| inner_path(word).is_some() && word.is_file());
        for source in arguments.copy.iter().cloned().chain(named) {
            // A path from elsewhere keeps only its name.
            let target = inner_path(&source).or_else(|| source.file_name().map(PathBuf::from));
            let target =
                target.ok_or_else(|| format!("--copy {} names no file or directory", source.display()))?;
            if !self.exclusions.contains(&target) && !left_out.contains(&to_text(&target)) {
                copied.insert(source.to_string_lossy().into_owned());
            }
            let root = Pair { source: source.components().collect(), target };
            let roots = [root.clone(), Pair { source: ".".into(), target: PathBuf::new() }];
            self.walk(root, |copier, pair| match left_out.contains(&to_text(&pair.target)) {
                true => Ok(Vec::new()),
                false => copier.copy_of_user(pair, &roots),
            })?;
        }
        Ok(copied)
    }

    /// Copies the content of a directory that this command has made. Its symbolic links stay as they are.
    pub(super) fn add_directory(&mut self, directory: &Path) -> Result<(), String> {
        self.walk(Pair { source: directory.into(), target: PathBuf::new() }, |copier, pair| {
            let Ok(text) = fs::read_link(&pair.source) else { return copier.copy(pair) };
            copier.create_link(pair, &text).map(|()| Vec::new())
        })
    }

    /// `visit` returns what else must be copied.
    fn walk(
        &mut self,
        root: Pair,
        visit: impl Fn(&mut Self, &Pair) -> io::Result<Vec<Pair>>,
    ) -> Result<(), String> {
        let mut visited = BTreeSet::new();
        let mut left = vec![root];
        while let Some(pair) = left.pop() {
            if !self.exclusions.contains(&pair.target) && visited.insert(pair.target.clone()) {
                let more = visit(self, &pair);
                left.extend(more.map_err(|error| format!("cannot copy {}: {error}", pair.source.display()))?);
            }
        }
        Ok(())
    }

    fn copy_of_user(&mut self, pair: &Pair, roots: &[Pair]) -> io::Result<Vec<Pair>> {
        let depth = pair.target.iter().count();
        let way: Vec<_> = pair.source.ancestors().zip(pair.target.ancestors()).take(depth).collect();
        for (source, target) in way.into_iter().rev() {
            let step = Pair { source: source.into(), target: target.into() };
            let Some((text, named)) = step.inner_link(roots) else { continue };
            self.create_link(&step, &text)?;
            let rest = pair.target.strip_prefix(target).map_err(io::Error::other)?;
            return Ok(pair.source.exists().then(|| named.join(rest)).into_iter().collect());
        }
        self.copy(pair)
    }

    /// Follows a symbolic link. Returns the content of a directory.
    fn copy(&mut self, pair: &Pair) -> io::Result<Vec<Pair>> {
        let metadata = fs::metadata(&pair.source)?;
        let path = to_text(&pair.target);
        self.create_parents(&path)?;
        let is_new = self.recording.find(&path).is_none();
        let first = self.copies.entry((metadata.dev(), metadata.ino())).or_insert(path.clone()).clone();
        let earlier = self.recording.find(&first).filter(|_| is_new);
        let mode = metadata.permissions().mode() & 0o777;
        if earlier.is_some() && pair.source.is_symlink() {
            self.create_link(pair, &pair.way_to(&to_path(&first)))?;
        } else if metadata.is_dir() {
            self.create_dir(&path, mode)?;
            return fs::read_dir(&pair.source)?.map(|it| Ok(pair.join(it?.file_name().as_ref()))).collect();
        } else if let Some(file) = earlier {
            self.recording.push(Event::Link { file, from: first, to: path })?;
        } else if metadata.len() > MOST_FILE_BYTES {
            return Err(io::Error::other("it is larger than 1 GiB. Use its absolute path instead"));
        } else if metadata.is_file() && is_new {
            let file = self.create(Event::CreateFile(path), mode)?;
            self.fill(file, File::open(&pair.source)?)?;
        }
        Ok(Vec::new())
    }

    fn create_link(&mut self, pair: &Pair, text: &Path) -> io::Result<()> {
        let path = to_text(&pair.target);
        self.create_parents(&path)?;
        if self.recording.find(&path).is_none() {
            self.recording
                .push(Event::CreateSymlink { path, target: text.as_os_str().as_bytes().to_vec() })?;
        }
        Ok(())
    }

    fn create_parents(&mut self, path: &str) -> io::Result<()> {
        path.match_indices('/').try_for_each(|(end, _)| self.create_dir(path.split_at(end).0, 0o755))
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
