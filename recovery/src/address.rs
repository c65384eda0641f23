//! Turns an argument into backups: a directory, or a URL such as `s3://bucket/orders`.
//!
//! Invariant: a URL is never taken for a relative path.

use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};
use stonelog::Backups;

use crate::exit::Failure;

/// Whether `place` is an object storage URL, not a directory.
pub(crate) fn is_address(place: &Path) -> bool {
    place.to_str().is_some_and(|text| text.contains("://"))
}

/// Parses a path that cannot be a URL. The system would take `s3://bucket` for the folder `s3:/bucket`.
pub(crate) fn local() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| match is_address(&path) {
        true => Err("only backups can be at a URL. Name a local path"),
        false => Ok(path),
    })
}

/// Returns the backups in a directory, or at a URL.
pub(crate) fn backups(place: &Path) -> Result<Backups, Failure> {
    if is_address(place) { objects::connect(place) } else { Ok(Backups::new(place)) }
}

/// Without the feature `object-store`, the commands support only directories.
#[cfg(not(feature = "object-store"))]
mod objects {
    use super::{Backups, Failure, Path};

    pub(super) fn connect(_: &Path) -> Result<Backups, Failure> {
        let how = "this log-repair was built without object storage. To build it with S3, run: \
                   cargo install --path recovery --features s3";
        Err(Failure::Said(how.to_string()))
    }
}

#[cfg(feature = "object-store")]
mod objects {
    use std::sync::Arc;

    use stonelog::internals::names;
    use stonelog_arguments::storage;

    use super::{Backups, Failure, Path};

    pub(super) fn connect(address: &Path) -> Result<Backups, Failure> {
        // The client's default of 30 s is too short for a slow link. The library gives each request
        // a deadline that fits its size.
        let (store, prefix) =
            storage::connect(&address.to_string_lossy(), &[("timeout", "1h")]).map_err(|why| {
                Failure::Said(format!("{} cannot be used as object storage: {why}", names::shell(address)))
            })?;
        Ok(Backups::in_object_store(Arc::from(store), prefix))
    }
}
