//! The user that a client's certificate names: its subject, in the form of RFC 2253. All is pure.
//!
//! Invariant: the text is that of Java's `X500Principal`, so rules from Kafka apply here too. Different
//! subjects never get the same text by way of a comma or a plus sign within a value.

use x509_cert::Certificate;
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{Decode, Encode, Tag, Tagged};

const KEYWORDS: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// `None` if the certificate cannot be read.
pub fn of(certificate: &[u8]) -> Option<String> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let mut parts = Vec::new();
    for part in certificate.tbs_certificate().subject().iter_rdn() {
        parts.push(part.iter().map(attribute).collect::<Option<Vec<_>>>()?.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(AttributeTypeAndValue { oid, value }: &AttributeTypeAndValue) -> Option<String> {
    let (oid, bytes) = (oid.to_string(), value.value());
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid).map(|(_, keyword)| *keyword);
    let text = match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String => String::from_utf8(bytes.to_vec()).ok(),
        Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString if bytes.len() % 2 == 0 => {
            let units =
                bytes.chunks(2).map(|pair| pair.iter().fold(0, |unit, it| unit << 8 | u16::from(*it)));
            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
        _ => None,
    };
    if let Some((keyword, text)) = keyword.zip(text) {
        return Some(format!("{keyword}={}", escaped(&text)));
    }
    let hex = hex::encode(value.to_der().ok()?);
    Some(format!("{}=#{hex}", keyword.unwrap_or(&oid)))
}

fn escaped(text: &str) -> String {
    let blanks = [' ', '\r'];
    let inner = text.len() - text.trim_start_matches(blanks).len()..text.trim_end_matches(blanks).len();
    let escape = |(place, it): (usize, char)| match it {
        '\0' => "\\00".to_string(),
        it if ",=+<>#;\"\\".contains(it) || !inner.contains(&place) => format!("\\{it}"),
        it => it.to_string(),
    };
    text.char_indices().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_cannot_pass_for_several() {
        let texts = ["a b", "ops,O=Example", " a+b\\  ", "é\0"].map(escaped);
        assert_eq!(texts, ["a b", "ops\\,O\\=Example", "\\ a\\+b\\\\\\ \\ ", "é\\00"]);
        assert_eq!(of(b"no certificate"), None);
    }
}
