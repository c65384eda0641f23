//! `backup` and `restore` with object storage, such as `s3://bucket/orders`.
//!
//! The credentials come from environment variables. Each storage service has its own standard
//! variable names.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use stonelog::internals::names;
use stonelog::object_store::local::LocalFileSystem;
use stonelog::object_store::{self, path};
use stonelog::{Backup, ObjectBackups, Options};
use url::Url;

use crate::exit::Failure;
use crate::output::Output;
use crate::progress::Progress;

pub(super) fn backup(from: &Path, to: &Path, output: &Output) -> Result<Backup, Failure> {
    let backups = connect(to)?;
    let log = Options::new().open_read_only(from)?;
    let progress = Progress::of_bytes(!output.is_quiet());
    Ok(backups.save_with(&log, |done, total| progress.reached(done, total))?)
}

pub(super) fn restore(from: &Path, to: &Path, end: Option<u64>, output: &Output) -> Result<Backup, Failure> {
    let progress = Progress::of_bytes(!output.is_quiet());
    Ok(connect(from)?.restore_with(to, end, |done, total| progress.reached(done, total))?)
}

fn connect(address: &Path) -> Result<ObjectBackups, Failure> {
    let wrong = |error: &dyn Display| {
        Failure::Said(format!("{} cannot be used as object storage: {error}", names::shell(address)))
    };
    let url = Url::parse(&address.to_string_lossy()).map_err(|error| wrong(&error))?;
    if url.scheme() == "file" {
        let prefix = path::Path::from_url_path(url.path()).map_err(|error| wrong(&error))?;
        return Ok(ObjectBackups::new(Arc::new(LocalFileSystem::new().with_fsync(true)), prefix));
    }
    let settings = std::env::vars_os();
    let settings =
        settings.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let (store, prefix) = object_store::parse_url_opts(&url, settings).map_err(|error| wrong(&error))?;
    Ok(ObjectBackups::new(Arc::from(store), prefix))
}
