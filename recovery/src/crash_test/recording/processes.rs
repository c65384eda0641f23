//! Follows the descriptors, the maps, the working directory and the umask of each thread.
//!
//! Invariant: a table has only descriptors of files in the test, and shares what the kernel shares. So a
//! position that one process moves also moves in its children.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use stonelog::internals::recorded::Node;

use super::maps::Maps;
use super::strace::{self, Call};

/// What Linux calls an open file description.
#[derive(Debug)]
pub(super) struct OpenFile {
    pub(super) node: Node,
    /// The name under which it was opened, from the program's directory.
    pub(super) path: String,
    pub(super) position: u64,
    pub(super) appends: bool,
    pub(super) syncs_each_write: bool,
}

pub(super) type SharedFile = Rc<RefCell<OpenFile>>;

#[derive(Debug, Clone)]
struct Descriptor {
    file: SharedFile,
    closes_on_exec: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Context {
    pub(super) directory: PathBuf,
    pub(super) umask: u32,
}

#[derive(Debug, Clone)]
pub(super) struct Thread {
    table: Rc<RefCell<BTreeMap<u32, Descriptor>>>,
    pub(super) context: Rc<RefCell<Context>>,
    pub(super) maps: Rc<RefCell<Maps>>,
}

impl Thread {
    pub(super) fn first(context: Context) -> Thread {
        Thread { table: Rc::default(), context: Rc::new(RefCell::new(context)), maps: Rc::default() }
    }

    /// The thread or process that `call` has started.
    pub(super) fn child(&self, call: &Call<'_>) -> Thread {
        let mut child = self.clone();
        if !call.has("CLONE_FILES") {
            unshare(&mut child.table);
        }
        if !call.has("CLONE_FS") {
            unshare(&mut child.context);
        }
        if !call.has("CLONE_VM") && call.name != "vfork" {
            unshare(&mut child.maps);
        }
        child
    }

    pub(super) fn file(&self, descriptor: u32) -> Option<SharedFile> {
        self.table.borrow().get(&descriptor).map(|descriptor| descriptor.file.clone())
    }

    /// With `None`, the descriptor now refers to something outside the test, or to nothing.
    pub(super) fn set(&self, descriptor: u32, file: Option<SharedFile>, closes_on_exec: bool) {
        let mut table = self.table.borrow_mut();
        match file {
            Some(file) => table.insert(descriptor, Descriptor { file, closes_on_exec }),
            None => table.remove(&descriptor),
        };
    }

    /// Follows a call that changes no file. Call this when it begins: once `close` has freed a number, another
    /// thread can get that number before strace shows the end of the `close`.
    pub(super) fn follow(&mut self, call: &Call<'_>) -> Result<(), String> {
        match call.name {
            "close" => self.set(call.number(0)?, None, false),
            "close_range" => self.close_range(call)?,
            "fcntl" if call.has("F_SETFD") => self.set_closes_on_exec(call, call.has("FD_CLOEXEC"))?,
            "ioctl" if call.has("FIOCLEX") => self.set_closes_on_exec(call, true)?,
            "ioctl" if call.has("FIONCLEX") => self.set_closes_on_exec(call, false)?,
            "munmap" | "mremap" | "mprotect" | "pkey_mprotect" => self.maps.borrow_mut().change(call)?,
            "execve" | "execveat" => {
                self.maps = Rc::default();
                unshare(&mut self.table);
                self.table.borrow_mut().retain(|_, descriptor| !descriptor.closes_on_exec);
            }
            "unshare" => {
                if call.has("CLONE_FILES") {
                    unshare(&mut self.table);
                }
                if call.has("CLONE_FS") {
                    unshare(&mut self.context);
                }
            }
            "umask" => self.context.borrow_mut().umask = call.number(0)?,
            "fchdir" => {
                let directory = strace::annotation(call.argument(0)).ok_or("its directory is unknown")?;
                self.context.borrow_mut().directory = directory;
            }
            _ => {}
        }
        Ok(())
    }

    /// A directory takes along the threads that work in it.
    pub(super) fn follow_move(&self, from: &Path, to: &Path) {
        let mut context = self.context.borrow_mut();
        if let Ok(rest) = context.directory.strip_prefix(from) {
            context.directory = to.join(rest);
        }
    }

    fn set_closes_on_exec(&self, call: &Call<'_>, closes_on_exec: bool) -> Result<(), String> {
        let descriptor = call.number(0)?;
        self.set(descriptor, self.file(descriptor), closes_on_exec);
        Ok(())
    }

    fn close_range(&mut self, call: &Call<'_>) -> Result<(), String> {
        if call.has("CLOSE_RANGE_UNSHARE") {
            unshare(&mut self.table);
        }
        let range = call.number(0)?..=call.number(1).unwrap_or(u32::MAX);
        let mut table = self.table.borrow_mut();
        if call.has("CLOSE_RANGE_CLOEXEC") {
            for (number, descriptor) in table.iter_mut() {
                descriptor.closes_on_exec |= range.contains(number);
            }
        } else {
            table.retain(|number, _| !range.contains(number));
        }
        Ok(())
    }
}

fn unshare<T: Clone>(shared: &mut Rc<RefCell<T>>) {
    Rc::make_mut(shared);
}
