//! The one wrapper that passes calls on to another disk, or to another file. It is for Stonelog's own
//! packages, and may change in any release.
//!
//! A type that implements the hooks is a [`Disk`] or a [`DiskFile`], and writes only the calls that
//! differ. Invariant: every call that changes a file passes `around`, so one hook can refuse them all.
#![allow(missing_docs, reason = "each hook means what the method of the same name means")]

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::host::{Fate, Host};
use super::{
    Background, DirectoryEntry, Disk, DiskFile, Entered, FileIdentity, Identity, LockAttempt, Map, OpenMode,
};

/// What a call does to the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    Read,
    Write,
    Sync,
}

/// Lets a wrapper own its disk or borrow it. A bound on `dyn Disk` itself would need a lifetime.
pub(crate) trait AsDisk: Disk {
    fn as_disk(&self) -> &dyn Disk;
}

impl AsDisk for dyn Disk + '_ {
    fn as_disk(&self) -> &dyn Disk {
        self
    }
}

/// Declares each hook with its default, and makes the method of the same name call it.
macro_rules! hooks {
    ($hooks:ident for $target:ident { $($own:tt)* }
        $($name:ident(&$this:ident $(, $argument:ident: $type:ty)*) $(-> $result:ty)? = $default:expr;)*) => {
        pub trait $hooks: Send + Sync + fmt::Debug {
            /// What the calls are passed on to.
            fn inner(&self) -> &dyn $target;
            $($own)*
            $(fn $name(&$this $(, $argument: $type)*) $(-> $result)? { $default })*
        }

        impl<H: $hooks> $target for H {
            $(fn $name(&$this $(, $argument: $type)*) $(-> $result)? { $hooks::$name($this $(, $argument)*) })*
        }
    };
}

hooks! {
    DiskHooks for Disk {
        /// Runs each call that uses a file or a directory. It may also refuse, delay or repeat it.
        fn around<T>(&self, _call: Call, run: impl Fn() -> io::Result<T>) -> io::Result<T> {
            run()
        }

        /// Wraps a file that `open` has opened.
        fn wrap_file(&self, file: Arc<dyn DiskFile>, _path: &Path) -> Arc<dyn DiskFile> {
            file
        }
    }
    // These four lead to another disk, which would bypass the hooks. So they are not passed on.
    enter(&self, _directory: &Path) -> io::Result<Option<Entered>> = Ok(None);
    with_file_mode(&self, _mode: u32) -> Option<Arc<dyn Disk>> = None;
    like(&self, _path: &Path) -> io::Result<Option<Arc<dyn Disk>>> = Ok(None);
    sharing_host(&self, _directory: &Path) -> io::Result<Option<Arc<dyn Host>>> = Ok(None);

    open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> = {
        let call = if mode == OpenMode::Read { Call::Read } else { Call::Write };
        Ok(self.wrap_file(self.around(call, || self.inner().open(path, mode))?, path))
    };
    list(&self, path: &Path) -> io::Result<Vec<DirectoryEntry>> =
        self.around(Call::Read, || self.inner().list(path));
    exists(&self, path: &Path) -> io::Result<bool> = self.around(Call::Read, || self.inner().exists(path));
    create_dir(&self, path: &Path) -> io::Result<()> = self.around(Call::Write, || self.inner().create_dir(path));
    rename(&self, from: &Path, to: &Path) -> io::Result<()> =
        self.around(Call::Write, || self.inner().rename(from, to));
    link(&self, from: &Path, to: &Path) -> io::Result<()> =
        self.around(Call::Write, || self.inner().link(from, to));
    remove(&self, path: &Path) -> io::Result<()> = self.around(Call::Write, || self.inner().remove(path));
    remove_dir(&self, path: &Path) -> io::Result<()> = self.around(Call::Write, || self.inner().remove_dir(path));
    lock(&self, path: &Path) -> io::Result<LockAttempt> = self.around(Call::Write, || self.inner().lock(path));
    sync_dir(&self, path: &Path) -> io::Result<()> = self.around(Call::Sync, || self.inner().sync_dir(path));
    confirm_sync(&self) -> io::Result<()> = self.around(Call::Write, || self.inner().confirm_sync());

    // A wrapper with its own `lock` must see this call too. So only a wrapper that passes it on defers the id.
    lock_deferring_id(&self, path: &Path) -> io::Result<LockAttempt> = DiskHooks::lock(self, path);

    identity(&self, directory: &Path) -> io::Result<Option<Identity>> = self.inner().identity(directory);
    free_space(&self, directory: &Path) -> io::Result<Option<u64>> = self.inner().free_space(directory);
    canonical_path(&self, path: &Path) -> io::Result<PathBuf> = self.inner().canonical_path(path);
    is_replaced(&self) -> bool = self.inner().is_replaced();
    log_fate(&self) -> Option<Fate> = self.inner().log_fate();
    close_deleted(&self) = self.inner().close_deleted();
    now_millis(&self) -> u64 = self.inner().now_millis();
    now_nanos(&self) -> u64 = self.inner().now_nanos();
    boot_millis(&self) -> u64 = self.inner().boot_millis();
    steady_millis(&self) -> u64 = self.inner().steady_millis();
    random(&self) -> u64 = self.inner().random();
    process_id(&self) -> u32 = self.inner().process_id();
    background(&self) -> Background = self.inner().background();
}

hooks! {
    FileHooks for DiskFile {
        /// Runs each call that reads, changes or syncs the file. It may also refuse or delay it.
        fn around<T>(&self, _call: Call, run: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
            run()
        }
    }
    length(&self) -> io::Result<u64> = self.around(Call::Read, || self.inner().length());
    read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> =
        self.around(Call::Read, || self.inner().read_at(buffer, position));
    map(&self, length: u64) -> io::Result<Option<Map>> = self.around(Call::Read, || self.inner().map(length));
    write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> =
        self.around(Call::Write, || self.inner().write_at(bytes, position));
    set_length(&self, length: u64) -> io::Result<()> = self.around(Call::Write, || self.inner().set_length(length));
    reserve(&self, length: u64) -> io::Result<()> = self.around(Call::Write, || self.inner().reserve(length));
    sync(&self) -> io::Result<()> = self.around(Call::Sync, || self.inner().sync());

    // A wrapper with its own `read_at` or `write_at` must see these two as well.
    read_past_cache_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> =
        FileHooks::read_at(self, buffer, position);
    write_hint_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> =
        FileHooks::write_at(self, bytes, position);

    next_data(&self, position: u64) -> io::Result<u64> = self.inner().next_data(position);
    is_deleted(&self) -> io::Result<bool> = self.inner().is_deleted();
    identity(&self) -> io::Result<Option<FileIdentity>> = self.inner().identity();
    is_linked(&self) -> io::Result<bool> = self.inner().is_linked();
    renamed(&self, path: &Path) = self.inner().renamed(path);
    hold(&self) -> io::Result<()> = self.inner().hold();
    release(&self) = self.inner().release();
}
