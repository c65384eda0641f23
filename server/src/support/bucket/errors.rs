//! Words for the errors of object storage.
//!
//! Invariant: an error is one line, and has no secret. The client's own errors quote URLs with tokens, and
//! the server's answer, which can repeat the request's headers.

use std::error::Error;
use std::io;

pub(super) fn secrets() -> Vec<String> {
    let is_secret =
        |name: &str| ["KEY", "SECRET", "TOKEN", "PASSWORD"].iter().any(|word| name.contains(word));
    let all = std::env::vars_os().filter(|(name, _)| is_secret(&name.to_string_lossy().to_ascii_uppercase()));
    all.filter_map(|(_, value)| value.into_string().ok()).filter(|value| value.len() >= 8).collect()
}

pub(super) fn redacted(text: &str, secrets: &[String]) -> String {
    let text = secrets.iter().fold(text.to_string(), |text, secret| text.replace(secret, "***"));
    let words = text.split_whitespace().map(|word| if word.contains('@') { "***" } else { word });
    let words: Vec<&str> = words.filter_map(|word| word.split('?').next()).collect();
    words.join(" ").chars().filter(|letter| !letter.is_control()).take(240).collect()
}

/// The status and the code of a server's answer.
fn status_and_code(text: &str) -> Option<(&str, &str)> {
    of_request(text).or_else(|| of_deleted_part(text))
}

/// A batch of deletions has an answer for each object, and each cloud has its own words for that.
fn of_deleted_part(text: &str) -> Option<(&str, &str)> {
    if let Some((_, google)) = text.split_once("Bulk delete failed for ") {
        let status = google.split_once(": ")?.1;
        return Some((status.get(..3)?, ""));
    }
    let (_, azure_or_s3) = text.split_once(" request failed for key ")?;
    let code = azure_or_s3.rsplit_once("(code: ")?.1.strip_suffix(')')?;
    Some(if code == "AccessDenied" { ("403", code) } else { (code, "") })
}

fn of_request(text: &str) -> Option<(&str, &str)> {
    let status = text.split_once("status code: ")?.1.split(':').next()?;
    let code = text.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next());
    Some((status, code.unwrap_or_default()))
}

/// Each service has its own code for bytes that do not fit their checksum.
fn is_mismatch(code: &str) -> bool {
    code.ends_with("Digest") || code.contains("Mismatch") && !code.starts_with("Authorization")
}

/// Whether an upload may have failed only because the server knows no checksums.
pub(super) fn may_refuse_checksums(error: &object_store::Error) -> bool {
    let text = error.to_string();
    let Some((status, code)) = status_and_code(&text) else { return false };
    let has_other_cause = is_mismatch(code) || ["RequestTimeout", "IncompleteBody"].contains(&code);
    (status.starts_with("400") || status.starts_with("501")) && !has_other_cause
}

/// A server's answer, with advice.
fn answer(text: &str) -> Option<String> {
    let (status, code) = status_and_code(text)?;
    let advice = match (status.get(..3)?, code) {
        (_, "InvalidObjectState" | "BlobArchived") => ". The object is in a cold storage class. Move it back",
        ("400", _) if is_mismatch(code) => ". The bytes have changed on their way there",
        ("400", "RequestTimeout" | "IncompleteBody") => ". The link is too slow, or has broken",
        ("400", "ExpiredToken" | "InvalidToken") | ("401" | "403", _) => {
            ". Check the keys, and their permissions"
        }
        ("400", _) => ". Check the region and the endpoint",
        ("404", _) => ". Check the name of the bucket",
        _ => "",
    };
    Some(format!("the storage answers {status}{}{code}{advice}", if code.is_empty() { "" } else { ", " }))
}

pub(super) fn failed(error: object_store::Error) -> io::Error {
    let (whole, causes) =
        (error.to_string(), std::iter::successors(error.source(), |cause| (*cause).source()));
    let cause = causes.last().map_or_else(|| whole.clone(), ToString::to_string);
    let text = match answer(&whole) {
        _ if whole.contains("/latest/api/token") => {
            "there are no keys. Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY".to_string()
        }
        Some(answer) => answer,
        None if cause.contains("scheme is not allowed") => {
            "the endpoint has no TLS. Set AWS_ALLOW_HTTP=true".into()
        }
        None => format!("the storage cannot be reached: {cause}"),
    };
    io::Error::other(redacted(&text, &secrets()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_error_shows_a_secret() {
        let body =
            "PUT https://b/k?sig=1 - status code: 403 Forbidden: <Code>ExpiredToken</Code><Token>abc</Token>";
        let said = "the storage answers 403 Forbidden, ExpiredToken. Check the keys, and their permissions";
        assert_eq!(answer(body).unwrap(), said);
        let text = "GET https://b/k?sig=1\nvia http://u:p@proxy with hunter22\x1b";
        assert_eq!(redacted(text, &["hunter22".into()]), "GET https://b/k via *** with ***");
    }

    #[test]
    fn a_changed_upload_is_not_blamed_on_the_region() {
        for code in ["BadDigest", "XAmzContentChecksumMismatch", "Md5Mismatch"] {
            let said = answer(&format!("status code: 400 Bad Request: <Code>{code}</Code>")).unwrap();
            assert!(said.ends_with("The bytes have changed on their way there"), "{said}");
        }
    }

    #[test]
    fn a_refused_part_of_a_deletion_is_not_blamed_on_the_network() {
        let keys = ". Check the keys, and their permissions";
        let cases = [
            ("Bulk delete failed for a/b: 503 Service Unavailable busy", "503", ""),
            ("Bulk delete request failed for key a/b: Forbidden (code: 403)", "403", keys),
            ("DeleteObjects request failed for key a/b: no (code: AccessDenied)", "403, AccessDenied", keys),
            ("DeleteObjects request failed for key a/b: later (code: SlowDown)", "SlowDown", ""),
        ];
        for (text, status, advice) in cases {
            let said = failed(object_store::Error::Generic { store: "cloud", source: text.into() });
            assert_eq!(said.to_string(), format!("the storage answers {status}{advice}"));
        }
    }
}
