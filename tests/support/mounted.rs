//! Creates a filesystem for a test, and mounts this filesystem in a mount namespace.
//!
//! The filesystem is in an image file, which is attached to a loop device. When the last process of
//! the namespace ends, the kernel unmounts the filesystem and detaches the device. The kernel does
//! this even if the test crashes.

use std::path::{Path, PathBuf};
use std::process::Command;

/// A kind of filesystem.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Filesystem {
    Tmpfs,
    Ext2,
    Ext3,
    Ext4,
    /// xfs, which needs at least 300 MiB.
    Xfs,
    XfsWithoutReflinks,
    /// btrfs, which needs at least 110 MiB.
    Btrfs,
    /// overlayfs, as in a container. Its layers are on an ext4, at [`below_overlay`].
    Overlay,
}

impl Filesystem {
    pub fn name(self) -> &'static str {
        match self {
            Filesystem::Tmpfs => "tmpfs",
            Filesystem::Ext2 => "ext2",
            Filesystem::Ext3 => "ext3",
            Filesystem::Ext4 | Filesystem::Overlay => "ext4",
            Filesystem::Xfs | Filesystem::XfsWithoutReflinks => "xfs",
            Filesystem::Btrfs => "btrfs",
        }
    }

    /// Returns the command that creates the filesystem in an image file. Returns `None` if the
    /// filesystem needs no image.
    fn make(self) -> Option<Command> {
        let mut command = Command::new(format!("mkfs.{}", self.name()));
        match self {
            Filesystem::Tmpfs => return None,
            Filesystem::Ext2 | Filesystem::Ext3 | Filesystem::Ext4 | Filesystem::Overlay => {
                command.args(["-q", "-m", "0"])
            }
            Filesystem::Xfs | Filesystem::Btrfs => command.arg("-q"),
            Filesystem::XfsWithoutReflinks => command.args(["-q", "-m", "reflink=0"]),
        };
        Some(command)
    }
}

/// Returns the path of the image file that [`prepare`] creates in `outside`.
pub fn image(outside: &Path) -> PathBuf {
    outside.join("filesystem.image")
}

/// Where the filesystem is mounted that has the layers of a [`Filesystem::Overlay`].
pub fn below_overlay(outside: &Path) -> PathBuf {
    outside.join("below")
}

fn mount_overlay(outside: &Path, place: &Path) -> String {
    let below = below_overlay(outside).display().to_string();
    format!(
        "mkdir -p '{below}'; mount -o loop '{}' '{below}'; mkdir -p '{below}/lower' '{below}/upper' '{below}/work'; \
         sync -f '{below}'; mount -t overlay -o 'lowerdir={below}/lower,upperdir={below}/upper,workdir={below}/work' \
         overlay '{}'",
        image(outside).display(),
        place.display()
    )
}

/// Creates a filesystem of `megabytes` MB, and mounts it once as a test. Returns the shell command
/// that mounts the filesystem at `place`.
///
/// # Errors
/// If the machine does not allow a mount, returns the reason.
pub fn prepare(
    filesystem: Filesystem,
    megabytes: u64,
    outside: &Path,
    place: &Path,
) -> Result<String, String> {
    let (name, image) = (filesystem.name(), image(outside));
    let mount = match filesystem.make() {
        None => format!("mount -t {name} -o size={megabytes}m {name} '{}'", place.display()),
        Some(mut make) => {
            std::fs::File::create(&image).and_then(|file| file.set_len(megabytes << 20)).unwrap();
            succeeds(make.arg(&image))?;
            match filesystem {
                Filesystem::Overlay => mount_overlay(outside, place),
                _ => format!("mount -t {name} -o loop '{}' '{}'", image.display(), place.display()),
            }
        }
    };
    succeeds(in_namespace(&mount).arg("true"))
        .map_err(|why| format!("a mount in a mount namespace is not allowed here: {why}"))?;
    Ok(mount)
}

/// Returns a shell command that runs another command in a new mount namespace. The shell first runs
/// `mount` in this namespace, and then the other command. An ordinary user has the rights of root
/// in the namespace. These rights are enough to mount a tmpfs.
pub fn in_namespace(mount: &str) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--mount", "--propagation", "private"]);
    if succeeds(Command::new("test").args(["-w", "/proc/1/oom_score_adj"])).is_err() {
        command.args(["--user", "--map-root-user"]);
    }
    command.args(["sh", "-ec", &format!("{mount}; exec \"$@\""), "sh"]);
    command
}

/// Runs a command. If the command fails, the error contains its name and its output.
pub fn succeeds(command: &mut Command) -> Result<(), String> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|error| format!("{program}: {error}"))?;
    let complaint = String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ");
    if output.status.success() { Ok(()) } else { Err(format!("{program}: {complaint}")) }
}

/// The files below `directory` that this process has open. Each would make `umount` fail.
pub fn open_files_in(directory: &Path) -> Vec<PathBuf> {
    let handles = std::fs::read_dir("/proc/self/fd").unwrap();
    let files = handles.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    files.filter(|file| file.starts_with(directory)).collect()
}
