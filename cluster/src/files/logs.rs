//! Lists the logs of a node. Each log has its own directory in `logs/`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use stonelog::disk::{Disk, retry_interrupted};

use crate::support::error::{Error, Result};

/// The directory of the log `name`, in the data directory `node`.
pub(crate) fn log_directory(node: &Path, name: &str) -> PathBuf {
    node.join("logs").join(name)
}

/// The names of the logs in a node's data directory.
///
/// # Errors
/// Returns [`Error::Io`] if the directory cannot be read.
pub fn logs(disk: &Arc<dyn Disk>, directory: impl AsRef<Path>) -> Result<Vec<String>> {
    let listed = retry_interrupted(|| disk.list(&directory.as_ref().join("logs")));
    let listed = listed.map_err(Error::io("listing the logs"))?;
    Ok(listed.into_iter().filter(|entry| entry.is_directory).map(|entry| entry.name).collect())
}

/// Returns an error if `name` leads to the directory of another log. On macOS and Windows, names
/// that differ only in case are the same directory. Windows also ignores a dot at the end.
pub(crate) fn check_own_directory(disk: &Arc<dyn Disk>, directory: &Path, name: &str) -> Result<()> {
    let exists = |name: &str| {
        let exists = retry_interrupted(|| disk.exists(&directory.join("logs").join(name)));
        exists.map_err(Error::io("looking for a log"))
    };
    if !may_be_second_name(name, exists)? || logs(disk, directory)?.iter().any(|log| log == name) {
        return Ok(());
    }
    Err(Error::Config(format!(
        "log name {name:?}: this filesystem cannot tell it from the name of another log. Choose another name"
    )))
}

/// Whether only the list of all logs can tell. If each log made that list, a start would take quadratic time.
fn may_be_second_name(name: &str, exists: impl Fn(&str) -> Result<bool>) -> Result<bool> {
    if !exists(name)? {
        return Ok(false);
    }
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-~".contains(&byte));
    if !is_plain || name.ends_with('.') {
        return Ok(true);
    }
    let upper = name.to_ascii_uppercase();
    let other_case = if upper == name { name.to_ascii_lowercase() } else { upper };
    exists(&other_case)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests: they fail by panic")]
mod tests {
    use super::*;

    #[test]
    fn a_second_name_for_the_directory_of_a_log_is_refused() {
        let home = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(stonelog::disk::OsDisk);
        ["logs", "logs/orders"].iter().for_each(|path| disk.create_dir(&home.path().join(path)).unwrap());
        // `./orders` is a second name on every filesystem.
        let allowed =
            ["orders", "new", "./orders"].map(|name| check_own_directory(&disk, home.path(), name).is_ok());
        assert_eq!(allowed, [true, true, false]);
    }

    #[test]
    fn only_a_filesystem_that_mixes_names_up_needs_the_list() {
        let on_linux = |name: &str| Ok(["orders-0", "EVENTS~1"].contains(&name));
        let on_windows = |name: &str| Ok(name.trim_end_matches('.').eq_ignore_ascii_case("orders-0"));
        for name in ["orders-0", "Orders-0", "ORDERS-0", "orders-0."] {
            assert!(!may_be_second_name(name, on_linux).unwrap(), "{name}");
            assert!(may_be_second_name(name, on_windows).unwrap(), "{name}");
        }
        assert!(!may_be_second_name("EVENTS~1", on_linux).unwrap());
        assert!(!may_be_second_name("new", on_windows).unwrap());
    }
}
