//! Turns an argument into backups: a directory, or a URL such as `s3://bucket/orders`.
//!
//! Invariant: only the variables of the URL's own service configure the client. A variable such as
//! `TOKEN` or `ENDPOINT` belongs to another program, and must not redirect a backup.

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
    use std::fmt::Display;
    use std::sync::Arc;

    use stonelog::ObjectBackups;
    use stonelog::internals::names;
    use stonelog::object_store::{self, ObjectStoreScheme};
    use url::Url;

    use super::{Backups, Failure, Path};

    pub(super) fn connect(address: &Path) -> Result<Backups, Failure> {
        let wrong = |error: &dyn Display| {
            Failure::Said(format!("{} cannot be used as object storage: {error}", names::shell(address)))
        };
        let url = Url::parse(&address.to_string_lossy()).map_err(|error| wrong(&error))?;
        if let ("file", Some(host)) = (url.scheme(), url.host_str()) {
            return Err(wrong(&format!(
                "it names the host {host}. For a local directory, write three slashes and an absolute path, as in \
                 file:///mnt/backup"
            )));
        }
        if url.scheme() == "memory" {
            return Err(wrong(&"its objects vanish when this command ends. Choose a directory or a bucket"));
        }
        let (scheme, _) = ObjectStoreScheme::parse(&url).map_err(|error| wrong(&error))?;
        let variables = std::env::vars_os();
        let variables =
            variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
        let (store, prefix) = object_store::parse_url_opts(&url, settings(&scheme, variables))
            .map_err(|error| wrong(&error))?;
        Ok(ObjectBackups::new(Arc::from(store), prefix).into())
    }

    /// Returns the client's settings. Later entries replace earlier ones.
    fn settings(
        scheme: &ObjectStoreScheme,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Vec<(String, String)> {
        let is_own = |name: &str| match scheme {
            ObjectStoreScheme::AmazonS3 => name.starts_with("AWS_"),
            ObjectStoreScheme::GoogleCloudStorage => name.starts_with("GOOGLE_"),
            // Azure's machines set the second variable for managed identities.
            ObjectStoreScheme::MicrosoftAzure => name.starts_with("AZURE_") || name == "IDENTITY_ENDPOINT",
            _ => false,
        };
        // The client's default of 30 s is too short for a slow link. The library gives each request
        // a deadline that fits its size.
        let timeout = ("timeout".to_string(), "1h".to_string());
        [timeout]
            .into_iter()
            .chain(variables.filter(|(name, _)| is_own(&name.to_ascii_uppercase())))
            .collect()
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn only_the_variables_of_the_service_are_used() {
            let names =
                ["TOKEN", "ENDPOINT", "REGION", "BUCKET", "AWS_ENDPOINT", "GOOGLE_BUCKET", "AZURE_ENDPOINT"];
            let used = |scheme| {
                let settings =
                    settings(&scheme, names.iter().map(|name| (name.to_string(), "x".to_string())));
                settings.into_iter().map(|(name, _)| name).collect::<Vec<_>>()
            };
            assert_eq!(used(ObjectStoreScheme::AmazonS3), ["timeout", "AWS_ENDPOINT"]);
            assert_eq!(used(ObjectStoreScheme::GoogleCloudStorage), ["timeout", "GOOGLE_BUCKET"]);
            assert_eq!(used(ObjectStoreScheme::MicrosoftAzure), ["timeout", "AZURE_ENDPOINT"]);
        }
    }
}
