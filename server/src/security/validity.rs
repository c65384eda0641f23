//! Finds the certificate of a node that ends first. All is pure.
//!
//! Invariant: one ended certificate breaks a chain. But a file of authorities works until its last one ends,
//! because it keeps the old one during a change.

use serde::{Deserialize, Serialize};
use x509_cert::Certificate;
use x509_cert::der::Decode;

use super::tls::Pem;

/// `status` warns this many seconds before the end, or in the last quarter of a shorter life.
const WARNING_SECONDS: i64 = 21 * 86_400;

/// The times are seconds since the Unix epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Validity {
    pub file: String,
    pub start: i64,
    pub end: i64,
}

impl Validity {
    fn all_in(file: &Pem) -> Vec<Validity> {
        let validity = |der: &[u8]| {
            let certificate = Certificate::from_der(der).ok()?;
            let validity = certificate.tbs_certificate().validity();
            Some(Validity {
                file: file.name().to_string(),
                start: validity.not_before.to_unix_duration().as_secs().try_into().ok()?,
                end: validity.not_after.to_unix_duration().as_secs().try_into().ok()?,
            })
        };
        // The node has checked the files when it loaded them.
        file.certificates().unwrap_or_default().iter().filter_map(|der| validity(der)).collect()
    }

    /// The certificates whose end stops clients or peers.
    pub fn deciding<'a>(chain: &Pem, authorities: impl Iterator<Item = &'a Pem>) -> Vec<Validity> {
        let last_of = |file| Validity::all_in(file).into_iter().max_by_key(|validity| validity.end);
        Validity::all_in(chain).into_iter().chain(authorities.filter_map(last_of)).collect()
    }

    /// A program that renews short certificates does so before their last quarter.
    pub fn ends_soon(&self, now: i64) -> bool {
        self.end - now < WARNING_SECONDS.min((self.end - self.start) / 4)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_certificate_is_due_only_in_its_last_quarter() {
        const HOUR: i64 = 3600;
        let lasting = |hours| Validity { file: String::new(), start: 0, end: hours * HOUR };
        assert_eq!([17, 19, 25].map(|hours| lasting(24).ends_soon(hours * HOUR)), [false, true, true]);
        assert_eq!([343, 345].map(|days| lasting(365 * 24).ends_soon(days * 24 * HOUR)), [false, true]);
    }
}
