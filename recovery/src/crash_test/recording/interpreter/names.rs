//! The calls that take a path: they open, create, rename or remove a file, or change its mode.
//!
//! Invariant: no file enters the test from outside, because its bytes would be unknown.

use std::cell::RefCell;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use stonelog::internals::recorded::{Event, Node};

use super::Interpreter;
use crate::crash_test::names::to_path;
use crate::crash_test::recording::places::{MOST_PATH_BYTES, Place, through_descriptor};
use crate::crash_test::recording::processes::{OpenFile, SharedFile, Thread};
use crate::crash_test::recording::strace::{self, Call};

/// Only these bits of a mode are kept. The test never creates a setuid file.
const PERMISSIONS: u32 = 0o777;

/// Linux follows no more symbolic links in one path.
const MOST_LINKS: usize = 40;

/// What a call does if the last name of its path is a symbolic link.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LastLink {
    Followed,
    Kept,
}

impl LastLink {
    /// For the path that begins at argument `index`.
    fn of(call: &Call<'_>, index: usize) -> LastLink {
        let follows = match call.name {
            "open" | "creat" | "openat" | "openat2" => !call.has("O_NOFOLLOW"),
            "truncate" | "setxattr" | "chmod" | "fchmodat" | "fchmodat2" => !call.has("AT_SYMLINK_NOFOLLOW"),
            "linkat" => index == 0 && call.has("AT_SYMLINK_FOLLOW"),
            _ => false,
        };
        if follows { LastLink::Followed } else { LastLink::Kept }
    }
}

/// What a path refers to.
struct Named {
    place: Place,
    node: Option<Node>,
}

/// How many arguments a path takes. Those of `openat` and its relatives come with a directory.
fn width(call: &Call<'_>) -> usize {
    if call.name != "creat" && (call.name.ends_with("at") || call.name.ends_with("at2")) { 2 } else { 1 }
}

impl Interpreter<'_> {
    /// Resolves the path that begins at argument `index`.
    fn named(&self, call: &Call<'_>, thread: &Thread, index: usize) -> Result<Named, String> {
        let path = strace::path(call.argument(index + width(call) - 1));
        let directory = if width(call) == 2 { call.argument(index) } else { "AT_FDCWD" };
        let last = LastLink::of(call, index);
        if path.as_os_str().is_empty() {
            let descriptor = format!("/proc/self/fd/{}", call.number::<u32>(index)?);
            return self.resolve(thread, descriptor.as_ref(), last);
        }
        let base = strace::annotation(directory);
        if directory.starts_with("AT_FDCWD") {
            let mut context = thread.context.borrow_mut();
            // The kernel knows better, for example after a `chdir` through a symbolic link.
            context.directory = base.unwrap_or_else(|| context.directory.clone());
            return self.resolve(thread, &context.directory.join(path), last);
        }
        self.resolve(thread, &base.unwrap_or_default().join(path), last)
    }

    fn resolve(&self, thread: &Thread, path: &Path, last: LastLink) -> Result<Named, String> {
        let mut path = PathBuf::from(path);
        if let Some((descriptor, rest)) = through_descriptor(&path)
            && let Some(file) = thread.file(descriptor)
        {
            let file = file.borrow();
            if rest.as_os_str().is_empty() {
                return Ok(Named { place: Place::Inside(file.path.clone()), node: Some(file.node) });
            }
            path = self.surroundings.directory.join(to_path(&file.path)).join(rest);
        }
        self.look_up(&self.without_links(&path, last)?)
    }

    fn look_up(&self, path: &Path) -> Result<Named, String> {
        let place = self.place(path)?;
        let node = if let Place::Inside(path) = &place { self.recording.find(path) } else { None };
        Ok(Named { place, node })
    }

    /// Replaces the symbolic links of the test in `path`, as the kernel does.
    fn without_links(&self, path: &Path, last: LastLink) -> Result<PathBuf, String> {
        let mut resolved = PathBuf::new();
        let mut left: Vec<OsString> = path.iter().rev().map(OsString::from).collect();
        let mut links = 0;
        while let Some(name) = left.pop() {
            if name == ".." {
                resolved.pop();
            } else if name != "." {
                resolved.push(name);
            }
            if left.is_empty() && last == LastLink::Kept {
                break;
            }
            let node = self.look_up(&resolved)?.node;
            let Some(target) = node.and_then(|node| self.recording.link_target(node)) else { continue };
            links += 1;
            if links > MOST_LINKS {
                return Err("its path has a loop of symbolic links".to_string());
            }
            resolved.pop();
            left.extend(PathBuf::from(OsString::from_vec(target)).iter().rev().map(OsString::from));
        }
        Ok(resolved)
    }

    pub(super) fn change_directory(&self, call: &Call<'_>, thread: &Thread) -> Result<(), String> {
        let mut context = thread.context.borrow_mut();
        let path = context.directory.join(strace::path(call.argument(0)));
        context.directory = self.without_links(&path, LastLink::Followed)?;
        Ok(())
    }

    /// What `open` has opened. A path that is not in the test can lead anywhere through a symbolic link.
    fn opened(&self, call: &Call<'_>, thread: &Thread) -> Result<Named, String> {
        let named = self.named(call, thread, 0)?;
        match (&named.place, call.result.and_then(strace::annotation)) {
            (Place::Outside(_) | Place::Excluded, Some(path)) => self.look_up(&path),
            _ => Ok(named),
        }
    }

    pub(super) fn begin_open(&mut self, call: &Call<'_>, thread: &Thread) -> Result<(), String> {
        // It has the directory of `openat`.
        self.files_in_use.remove(&call.thread);
        let creates = call.name == "creat" || call.has("O_CREAT");
        let truncates = call.name == "creat" || call.has("O_TRUNC");
        let (path, found) = match self.opened(call, thread)? {
            Named { place: Place::Inside(path), node } => (path, node),
            Named { place, .. } => {
                if truncates || (creates && call.has("O_EXCL")) {
                    self.note_change(place);
                }
                return Ok(());
            }
        };
        let mode = || {
            let plain = call.argument(width(call) + usize::from(call.name != "creat"));
            strace::number(call.field("mode").unwrap_or(plain))
        };
        let node = if call.has("O_TMPFILE") {
            self.create(Event::CreateUnnamedFile, mode()?, thread)?
        } else if creates && (found.is_none() || call.has("O_EXCL")) {
            self.create(Event::CreateFile(path.clone()), mode()?, thread)?
        } else {
            found
        };
        let Some(node) = node else { return Ok(()) };
        if truncates {
            self.set_length(node, path.clone(), 0)?;
        }
        self.files_in_use.insert(call.thread, open_file(call, node, path));
        Ok(())
    }

    pub(super) fn end_open(
        &mut self,
        call: &Call<'_>,
        thread: &Thread,
        mut file: Option<SharedFile>,
    ) -> Result<(), String> {
        // Another thread may have created the file since the call began.
        if file.is_none()
            && let Named { place: Place::Inside(path), node: Some(node) } = self.opened(call, thread)?
        {
            file = Some(open_file(call, node, path));
        }
        thread.set(call.returned()?, file, call.has("O_CLOEXEC"));
        Ok(())
    }

    fn create(&mut self, event: Event, mode: u32, thread: &Thread) -> Result<Option<Node>, String> {
        let created = self.push(event)?;
        self.set_mode(created, mode & !thread.context.borrow().umask)?;
        Ok(created)
    }

    pub(super) fn create_dir(&mut self, call: &Call<'_>, thread: &Thread) -> Result<(), String> {
        if let Place::Inside(path) = self.named(call, thread, 0)?.place {
            self.create(Event::CreateDir(path), call.number(width(call))?, thread)?;
        }
        Ok(())
    }

    pub(super) fn create_special_file(&mut self, call: &Call<'_>, thread: &Thread) -> Result<(), String> {
        let named = match call.field("sun_path") {
            // An abstract socket begins with `@`, and has no file.
            Some(path) if path.starts_with('"') => {
                let path = thread.context.borrow().directory.join(strace::path(path));
                self.resolve(thread, &path, LastLink::Kept)?
            }
            _ if call.name == "bind" => return Ok(()),
            _ => self.named(call, thread, 0)?,
        };
        if let Place::Inside(path) = named.place {
            self.special_files.insert(path);
        }
        Ok(())
    }

    pub(super) fn create_symlink(&mut self, call: &Call<'_>, thread: &Thread) -> Result<(), String> {
        let Place::Inside(path) = self.named(call, thread, 1)?.place else { return Ok(()) };
        let target = strace::bytes(call.argument(0));
        if target.len() > MOST_PATH_BYTES {
            return Err(format!("the target of {path} has more than {MOST_PATH_BYTES} bytes"));
        }
        self.push(Event::CreateSymlink { path, target }).map(drop)
    }

    /// Returns the old and the new path if a directory of the test has moved.
    pub(super) fn rename(
        &mut self,
        call: &Call<'_>,
        thread: &Thread,
    ) -> Result<Option<(PathBuf, PathBuf)>, String> {
        let Named { place: from, node } = self.named(call, thread, 0)?;
        let to = self.named(call, thread, width(call))?.place;
        match (from, to) {
            (Place::Inside(path), _) | (_, Place::Inside(path)) if call.has("RENAME_EXCHANGE") => {
                return Err(format!("it exchanges {path} with another file, which the test does not model"));
            }
            (Place::Inside(from), Place::Inside(to)) => {
                let root = &self.surroundings.directory;
                let moved = node
                    .is_some_and(Node::is_directory)
                    .then(|| (root.join(to_path(&from)), root.join(to_path(&to))));
                self.push(Event::Rename { from, to })?;
                return Ok(moved);
            }
            (_, Place::Inside(to)) => return Err(from_outside(&to)),
            (Place::Inside(from), to) => {
                self.note_change(to);
                self.push(Event::Remove(from))?;
            }
            (from, to) => {
                // Nobody misses the temporary file of a safe replacement.
                if let Place::Outside(path) = &from
                    && !self.changed_outside.remove(path)
                {
                    self.note_change(from);
                }
                self.note_change(to);
            }
        }
        Ok(None)
    }

    pub(super) fn link(&mut self, call: &Call<'_>, thread: &Thread) -> Result<(), String> {
        match (self.named(call, thread, 0)?, self.named(call, thread, width(call))?.place) {
            (Named { place: Place::Inside(from), node: Some(file) }, Place::Inside(to)) => {
                self.push(Event::Link { file, from, to })?;
            }
            (_, Place::Inside(to)) => return Err(from_outside(&to)),
            (_, to) => self.note_change(to),
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, call: &Call<'_>, thread: &Thread) -> Result<(), String> {
        let is_directory = call.name == "rmdir" || call.has("AT_REMOVEDIR");
        // Without the special files, their names resolve like any other.
        let mut special_files = std::mem::take(&mut self.special_files);
        let place = self.named(call, thread, 0)?.place;
        let is_special = matches!(&place, Place::Inside(path) if special_files.remove(path));
        self.special_files = special_files;
        match place {
            Place::Inside(_) if is_special => {}
            Place::Inside(path) => {
                self.push(if is_directory { Event::RemoveDir(path) } else { Event::Remove(path) })?;
            }
            _ if is_directory => {}
            place => self.note_change(place),
        }
        Ok(())
    }

    pub(super) fn truncate_by_name(&mut self, call: &Call<'_>, thread: &Thread) -> Result<(), String> {
        match self.named(call, thread, 0)? {
            Named { place: Place::Inside(path), node: Some(file) } => {
                self.set_length(file, path, call.number(1)?)?
            }
            Named { place, .. } => self.note_change(place),
        }
        Ok(())
    }

    pub(super) fn change_mode(&mut self, call: &Call<'_>, thread: &Thread) -> Result<(), String> {
        self.set_mode(self.subject(call, thread)?, call.number(width(call))?)
    }

    /// `cp -p` and `sed -i` set a mode by writing an access control list.
    pub(super) fn set_access_list(&mut self, call: &Call<'_>, thread: &Thread) -> Result<(), String> {
        if strace::bytes(call.argument(1)) != b"system.posix_acl_access" {
            return Ok(());
        }
        self.set_mode(self.subject(call, thread)?, mode_of_access_list(&strace::bytes(call.argument(2))))
    }

    /// The node of the first argument, which is a path or a descriptor.
    fn subject(&self, call: &Call<'_>, thread: &Thread) -> Result<Option<Node>, String> {
        if matches!(call.name, "fchmod" | "fsetxattr") {
            return Ok(self.files_in_use.get(&call.thread).map(|file| file.borrow().node));
        }
        Ok(self.named(call, thread, 0)?.node)
    }

    fn set_mode(&mut self, node: Option<Node>, mode: u32) -> Result<(), String> {
        let Some(node) = node else { return Ok(()) };
        self.push(Event::SetMode { node, mode: mode & PERMISSIONS }).map(drop)
    }
}

fn open_file(call: &Call<'_>, node: Node, path: String) -> SharedFile {
    let syncs_each_write = call.has("O_SYNC") || call.has("O_DSYNC");
    Rc::new(RefCell::new(OpenFile {
        node,
        path,
        position: 0,
        appends: call.has("O_APPEND"),
        syncs_each_write,
    }))
}

fn from_outside(path: &str) -> String {
    format!(
        "{path} comes from outside the directory, or from an excluded file, so its bytes are unknown. Let the \
         program create its temporary files beside their target"
    )
}

/// After a version of four bytes, each entry has a tag, permissions and an id. The entries are sorted by tag.
fn mode_of_access_list(list: &[u8]) -> u32 {
    const OWNER: u8 = 0x01;
    const GROUP: u8 = 0x04;
    const MASK: u8 = 0x10;
    const OTHERS: u8 = 0x20;
    let mut mode = 0;
    for [tag, _, permissions, ..] in list.get(4..).unwrap_or_default().as_chunks::<8>().0 {
        let shift = match *tag {
            OWNER => 6,
            GROUP | MASK => 3,
            OTHERS => 0,
            _ => continue,
        };
        mode &= !(0o7 << shift);
        mode |= u32::from(permissions & 0o7) << shift;
    }
    mode
}
