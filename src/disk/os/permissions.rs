//! The Unix permissions (modes) of new files and directories.
//!
//! Invariant: by default, only the log's owner can access the log. Even read access is a risk. A
//! user who can read LOCK or the directory can take the lock and block all writers.

/// The mode of new files. The modes of directories and of LOCK are derived from this mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Permissions {
    file_mode: u32,
    /// Whether the program set `file_mode` explicitly.
    pub(super) is_wanted: bool,
}

impl Permissions {
    pub(super) const OWNER_ONLY: Permissions = Permissions { file_mode: 0o600, is_wanted: false };

    /// New files get this mode. The owner can always read and write.
    pub(super) const fn of_files(mode: u32) -> Permissions {
        Permissions { file_mode: mode & 0o666 | 0o600, is_wanted: true }
    }

    pub(super) const fn file(self) -> u32 {
        self.file_mode
    }

    /// The mode of new directories: the file mode, plus an execute bit for each read bit.
    pub(super) const fn directory(self) -> u32 {
        self.file_mode | (self.file_mode & 0o444) >> 2
    }

    /// The mode of `LOCK`. Only users with write access to the log can open this file.
    pub(super) const fn lock(self) -> u32 {
        let writers = self.file_mode & 0o222;
        writers | writers << 1
    }

    /// The mode of the folder `sharing`. Only users with write access to the log can enter it.
    pub(super) const fn sharing(self) -> u32 {
        self.lock() | (self.file_mode & 0o222) >> 1
    }
}

/// Converts permission bits. The type `mode_t` has only 16 bits on macOS and FreeBSD.
#[allow(clippy::cast_possible_truncation, clippy::unnecessary_cast, reason = "the type differs by system")]
#[cfg(unix)]
pub(super) fn mode_of(bits: u32) -> rustix::fs::Mode {
    rustix::fs::Mode::from_raw_mode((bits & 0o7777) as rustix::fs::RawMode)
}

/// Gives the owner of a new file its part of `mode`, if the umask has taken that. Services often have the umask
/// 0177, with which nobody could enter a new directory.
#[cfg(unix)]
#[allow(clippy::useless_conversion, reason = "the type differs by system")]
pub(super) fn let_owner_in(created: impl std::os::fd::AsFd, mode: u32) {
    let changed = rustix::fs::fstat(&created).and_then(|status| {
        let found = u32::from(status.st_mode);
        let wanted = found | mode & 0o700;
        if wanted == found { Ok(()) } else { rustix::fs::fchmod(&created, mode_of(wanted)) }
    });
    // Some filesystems have no modes. Elsewhere, the next use of the file reports it.
    if let Err(error) = changed {
        tracing::debug!(%error, "a new file keeps the mode that the umask has left it");
    }
}

/// Creates a directory that its owner can use.
#[cfg(unix)]
pub(super) fn create_directory(
    parent: std::os::fd::BorrowedFd<'_>,
    name: &std::path::Path,
    mode: u32,
) -> std::io::Result<()> {
    use rustix::fs::{Mode, OFlags};
    rustix::fs::mkdirat(parent, name, mode_of(mode))?;
    // A change by name could follow a link. If the umask even forbids reading, the next use reports that.
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    if let Ok(created) = rustix::fs::openat(parent, name, flags, Mode::empty()) {
        let_owner_in(created, mode);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::Permissions;

    #[test]
    fn other_permissions_are_derived_from_the_file_mode() {
        let modes = |mode| {
            let permissions = Permissions::of_files(mode);
            (permissions.file(), permissions.directory(), permissions.lock())
        };
        assert_eq!(Permissions::of_files(0o600).file(), Permissions::OWNER_ONLY.file());
        assert_eq!(modes(0o600), (0o600, 0o700, 0o600));
        assert_eq!(modes(0o640), (0o640, 0o750, 0o600));
        assert_eq!(modes(0o660), (0o660, 0o770, 0o660));
        assert_eq!(modes(0o7777), (0o666, 0o777, 0o666));
        assert_eq!(modes(0o044), (0o644, 0o755, 0o600));
    }
}
