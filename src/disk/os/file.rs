//! A wrapper around an OS file handle.
//!
//! Invariant: every read and write takes an explicit position. So several threads can share one
//! handle.
#![expect(clippy::disallowed_types, reason = "this module wraps the OS file API")]

use std::fs::File;
use std::io;
#[cfg(unix)]
use std::os::unix::fs::FileExt;
#[cfg(windows)]
use std::os::windows::fs::FileExt;

#[cfg(target_os = "linux")]
use super::direct::Direct;
use super::size_limit::SizeLimit;
use super::{flush, reserve};
use crate::disk::{DiskFile, FileIdentity, Map};
#[cfg(target_os = "linux")]
use crate::disk::{WritableMap, raw};

#[derive(Debug)]
pub(super) struct OsFile {
    pub(super) file: File,
    pub(super) size_limit: SizeLimit,
    /// A second handle of the file, for reads that bypass the page cache.
    #[cfg(target_os = "linux")]
    direct: Direct,
    #[cfg(target_os = "linux")]
    faults_need_no_space: std::sync::OnceLock<bool>,
    /// The path of a file that is open only for reading. Such a handle cannot sync the file.
    #[cfg(windows)]
    pub(super) read_only: Option<std::path::PathBuf>,
}

impl OsFile {
    pub(super) fn new(file: File) -> OsFile {
        OsFile {
            file,
            size_limit: SizeLimit::default(),
            #[cfg(target_os = "linux")]
            direct: Direct::default(),
            #[cfg(target_os = "linux")]
            faults_need_no_space: std::sync::OnceLock::new(),
            #[cfg(windows)]
            read_only: None,
        }
    }

    /// A file that is already beyond the limit may keep its length, or shrink.
    fn check_growth(&self, length: u64) -> io::Result<()> {
        match self.size_limit.check(length) {
            Err(error) if length > self.length()? => Err(error),
            _ => Ok(()),
        }
    }
}

#[cfg(unix)]
impl std::os::fd::AsRawFd for OsFile {
    fn as_raw_fd(&self) -> std::os::fd::RawFd {
        self.file.as_raw_fd()
    }
}

impl DiskFile for OsFile {
    fn length(&self) -> io::Result<u64> {
        let status = self.file.metadata()?;
        // `stat` reports length 0 for a block device. So find the length by seeking to the end.
        // Seeking is safe, because nothing else uses the file's cursor.
        #[cfg(unix)]
        if std::os::unix::fs::FileTypeExt::is_block_device(&status.file_type()) {
            return Ok(rustix::fs::seek(&self.file, rustix::fs::SeekFrom::End(0))?);
        }
        Ok(status.len())
    }

    #[cfg(unix)]
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        FileExt::read_at(&self.file, buffer, position)
    }

    #[cfg(windows)]
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.seek_read(buffer, position)
    }

    /// Uses `O_DIRECT`, so that the read does not fill the page cache. A direct read never returns
    /// stale data, because the kernel flushes dirty pages before the read.
    #[cfg(target_os = "linux")]
    fn read_past_cache_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize> {
        match self.direct.read(&self.file, buffer, position) {
            Some(()) => Ok(buffer.len()),
            None => self.read_at(buffer, position),
        }
    }

    #[cfg(target_os = "linux")]
    fn next_data(&self, position: u64) -> io::Result<u64> {
        // Moving the file's cursor is harmless, because every read and write specifies its own
        // position.
        match rustix::fs::seek(&self.file, rustix::fs::SeekFrom::Data(position)) {
            Ok(data) => Ok(data),
            // There is no more data, only a hole up to the end of the file.
            Err(rustix::io::Errno::NXIO) => Ok(self.length()?.max(position)),
            // Not every filesystem can report holes.
            Err(_) => Ok(position),
        }
    }

    #[cfg(unix)]
    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        // The system shortens a write that only ends beyond the limit.
        self.size_limit.check(position.saturating_add(1))?;
        FileExt::write_at(&self.file, bytes, position)
    }

    #[cfg(windows)]
    fn write_at(&self, bytes: &[u8], position: u64) -> io::Result<usize> {
        self.file.seek_write(bytes, position)
    }

    fn sync(&self) -> io::Result<()> {
        #[cfg(windows)]
        if let Some(path) = &self.read_only {
            // On Unix, a file that cannot be synced gives `EINVAL`. Use the same `ErrorKind`.
            return super::windows::sync(path)?.then_some(()).ok_or(io::ErrorKind::InvalidInput.into());
        }
        flush::file(&self.file)
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.check_growth(length)?;
        self.file.set_len(length)
    }

    fn reserve(&self, length: u64) -> io::Result<()> {
        self.check_growth(length)?;
        reserve::reserve(&self.file, self, length)
    }

    /// Maps the file only on Unix. Other systems cannot map beyond the end of a file. They also
    /// cannot rename, shorten, or remove a mapped file.
    fn map(&self, length: u64) -> io::Result<Option<Map>> {
        match usize::try_from(length) {
            Ok(length) if length > 0 && cfg!(unix) => {
                let raw = memmap2::MmapOptions::new().len(length).map_raw_read_only(&self.file)?;
                Ok(Some(Map::new(raw)))
            }
            _ => Ok(None),
        }
    }

    #[cfg(target_os = "linux")]
    fn map_for_writing(&self, positions: std::ops::Range<u64>) -> io::Result<Option<WritableMap>> {
        if !*self.faults_need_no_space.get_or_init(|| super::faults::need_no_space(&self.file)) {
            return Ok(None);
        }
        let length =
            usize::try_from(positions.end.saturating_sub(positions.start)).map_err(io::Error::other)?;
        let memory = raw::Writable::of(&self.file, positions.start, length)?;
        Ok(Some(WritableMap::new(positions, memory)))
    }

    #[cfg(unix)]
    fn is_deleted(&self) -> io::Result<bool> {
        // Request only the link count, because requesting timestamps would make the next sync
        // slower. In Linux 6.13 and later, reading a timestamp forces the next write to update the
        // inode.
        #[cfg(target_os = "linux")]
        {
            use rustix::fs::{AtFlags, StatxFlags, statx};
            if let Ok(status) = statx(&self.file, c"", AtFlags::EMPTY_PATH, StatxFlags::NLINK)
                && status.stx_mask & StatxFlags::NLINK.bits() != 0
            {
                return Ok(status.stx_nlink == 0);
            }
        }
        Ok(rustix::fs::fstat(&self.file)?.st_nlink == 0)
    }

    #[cfg(unix)]
    fn identity(&self) -> io::Result<Option<FileIdentity>> {
        use std::os::unix::fs::MetadataExt;
        let metadata = self.file.metadata()?;
        Ok(Some(FileIdentity { device: metadata.dev(), inode: metadata.ino() }))
    }

    #[cfg(unix)]
    fn is_linked(&self) -> io::Result<bool> {
        use std::os::unix::fs::MetadataExt;
        Ok(self.file.metadata()?.nlink() > 1)
    }

    #[cfg(windows)]
    fn is_deleted(&self) -> io::Result<bool> {
        Ok(winapi_util::file::information(&self.file)?.number_of_links() == 0)
    }

    #[cfg(windows)]
    fn identity(&self) -> io::Result<Option<FileIdentity>> {
        let information = winapi_util::file::information(&self.file)?;
        Ok(Some(FileIdentity { device: information.volume_serial_number(), inode: information.file_index() }))
    }

    #[cfg(windows)]
    fn is_linked(&self) -> io::Result<bool> {
        Ok(winapi_util::file::information(&self.file)?.number_of_links() > 1)
    }
}
