//! Prepares the folders of an archive that is a directory.
//!
//! Invariant: an object is written only below a folder that just its owner may enter, because the client
//! leaves the modes of its files to the umask. The directory itself can be a shared mount, and keeps its mode.

use std::io;
use std::path::Path;

use stonelog::disk::sync_dir;

use crate::support::system::disk;

/// `folder` is the first part of an object's path.
pub(super) fn prepare(directory: &Path, folder: Option<&str>) -> io::Result<()> {
    create(directory)?;
    let Some(folder) = folder.map(|folder| directory.join(folder)) else { return Ok(()) };
    create(&folder)?;
    #[cfg(unix)]
    make_private(&folder).map_err(|error| {
        let folder = folder.display();
        io::Error::other(format!(
            "others can read {folder}, and its mode cannot be set: {error}. Give it the mode 700"
        ))
    })?;
    Ok(())
}

/// Creates only the last part. A missing parent is more likely a disk that is not mounted.
fn create(directory: &Path) -> io::Result<()> {
    match disk().create_dir(directory) {
        Err(_) if disk().exists(directory)? => Ok(()),
        Err(error) => Err(io::Error::other(format!("cannot create {}: {error}", directory.display()))),
        Ok(()) => sync_dir(&*disk(), directory.parent().unwrap_or(directory)),
    }
}

/// Earlier releases have left the mode of the folder to the umask too.
#[cfg(unix)]
fn make_private(folder: &Path) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    const OTHERS: u32 = 0o077;
    let mode = folder.metadata()?.permissions().mode();
    if mode & OTHERS == 0 {
        return Ok(());
    }
    std::fs::set_permissions(folder, PermissionsExt::from_mode(mode & !OTHERS))
}
