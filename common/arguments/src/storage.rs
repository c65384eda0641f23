//! Turns a URL such as `s3://bucket/orders` into a client of object storage.
//!
//! Invariant: only the variables of the URL's own service configure the client. A variable such as
//! `TOKEN` or `ENDPOINT` belongs to another program, and must not redirect a backup.

use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreScheme};
use url::Url;

/// What a client needs.
#[derive(Clone)]
pub struct Configuration {
    pub url: Url,
    pub scheme: ObjectStoreScheme,
    /// Names and values. A later one overrides an earlier one. They include secrets.
    pub settings: Vec<(String, String)>,
}

/// Returns the client and the prefix. This sends no request. The environment overrides `defaults`.
pub fn connect(address: &str, defaults: &[(&str, &str)]) -> Result<(Box<dyn ObjectStore>, Path), String> {
    let Configuration { url, settings, .. } = configure(address, defaults)?;
    object_store::parse_url_opts(&url, settings).map_err(|error| error.to_string())
}

/// Like [`connect`], for a caller that builds the client itself.
pub fn configure(address: &str, defaults: &[(&str, &str)]) -> Result<Configuration, String> {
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
    let settings: Vec<_> = settings(&scheme, variables)
        .into_iter()
        .filter(|(_, value)| !value.trim().is_empty())
        .map(checked)
        .collect::<Result<_, _>>()?;
    let defaults = defaults.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    Ok(Configuration { url, scheme, settings: defaults.chain(settings).collect() })
}

/// The client panics at a value that does not fit into a URL or a header. A key from a file often ends with a
/// line feed.
fn checked((name, value): (String, String)) -> Result<(String, String), String> {
    let (upper, value) = (name.to_ascii_uppercase(), value.trim());
    let ends_with = |ends: &[&str]| ends.iter().any(|end| upper.ends_with(end));
    let is_word = value.bytes().all(|byte| byte.is_ascii_graphic());
    let is_url = is_word && value.contains("://") && Url::parse(value).is_ok();
    // Variables such as AWS_USE_FIPS_ENDPOINT are flags.
    if ends_with(&["_ENDPOINT", "_ENDPOINT_URL", "_ENDPOINT_URL_S3", "_BASE_URL"])
        && !upper.contains("_USE_")
        && !is_url
    {
        return Err(format!("{name} must be a URL, such as https://HOST:PORT"));
    }
    if ends_with(&["_REGION", "_KEY_ID", "_SESSION_TOKEN"]) && (!is_word || value.contains('"')) {
        return Err(format!("{name} has a blank, a quote or a special character"));
    }
    Ok((name, value.to_string()))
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
    fn a_value_is_trimmed_or_refused_before_the_client_sees_it() {
        let value =
            |name: &str, value: &str| checked((name.into(), value.into())).ok().map(|(_, value)| value);
        assert_eq!(value("AWS_ACCESS_KEY_ID", "key\r\n").unwrap(), "key");
        assert_eq!(value("AWS_USE_FIPS_ENDPOINT", "true").unwrap(), "true");
        assert_eq!(value("AWS_ENDPOINT", "http://localhost:9000").unwrap(), "http://localhost:9000");
        assert_eq!([value("AWS_ENDPOINT", "localhost:9000"), value("AWS_REGION", "eu west")], [None, None]);
    }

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
