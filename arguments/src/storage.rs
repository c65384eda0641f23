//! Turns a URL such as `s3://bucket/orders` into a client of object storage.
//!
//! Invariant: only the variables of the URL's own service configure the client. A variable such as
//! `TOKEN` or `ENDPOINT` belongs to another program, and must not redirect a backup.

use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreScheme};
use url::Url;

/// Returns the client and the prefix. This sends no request. The environment overrides `defaults`.
pub fn connect(address: &str, defaults: &[(&str, &str)]) -> Result<(Box<dyn ObjectStore>, Path), String> {
    let url = Url::parse(address).map_err(|error| error.to_string())?;
    if let ("file", Some(host)) = (url.scheme(), url.host_str()) {
        return Err(format!(
            "it names the host {host}. For a local directory, write three slashes and an absolute path, as in \
             file:///mnt/backup"
        ));
    }
    if url.scheme() == "memory" {
        return Err("its objects vanish when this command ends. Choose a directory or a bucket".to_string());
    }
    // This fails only if the program has chosen a provider already.
    #[cfg(feature = "cloud")]
    #[allow(deprecated, reason = "the alternative builds a C library")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let (scheme, _) = ObjectStoreScheme::parse(&url).map_err(|error| error.to_string())?;
    let variables = std::env::vars_os();
    let variables =
        variables.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let defaults = defaults.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    object_store::parse_url_opts(&url, defaults.chain(settings(&scheme, variables)))
        .map_err(|error| error.to_string())
}

/// Returns the client's settings.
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
    variables.filter(|(name, _)| is_own(&name.to_ascii_uppercase())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_variables_of_the_service_are_used() {
        let names =
            ["TOKEN", "ENDPOINT", "REGION", "BUCKET", "AWS_ENDPOINT", "GOOGLE_BUCKET", "AZURE_ENDPOINT"];
        let used = |scheme| {
            let settings = settings(&scheme, names.iter().map(|name| (name.to_string(), "x".to_string())));
            settings.into_iter().map(|(name, _)| name).collect::<Vec<_>>()
        };
        assert_eq!(used(ObjectStoreScheme::AmazonS3), ["AWS_ENDPOINT"]);
        assert_eq!(used(ObjectStoreScheme::GoogleCloudStorage), ["GOOGLE_BUCKET"]);
        assert_eq!(used(ObjectStoreScheme::MicrosoftAzure), ["AZURE_ENDPOINT"]);
    }
}
