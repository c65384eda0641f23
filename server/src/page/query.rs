//! Reads the query of an address. All is pure.
//!
//! Invariant: a value that cannot be read is an error, and never stands for the default.

use std::str::FromStr;

pub struct Query<'a>(pub &'a str);

/// Undoes the encoding of a form.
fn decode(text: &str) -> Option<String> {
    let (mut rest, mut bytes) = (text.bytes(), Vec::new());
    while let Some(byte) = rest.next() {
        let mut digit = || char::from(rest.next()?).to_digit(16);
        bytes.push(match byte {
            b'%' => u8::try_from(digit()? * 16 + digit()?).ok()?,
            b'+' => b' ',
            byte => byte,
        });
    }
    String::from_utf8(bytes).ok()
}

impl Query<'_> {
    pub fn get<T: FromStr>(&self, name: &str) -> Result<Option<T>, String> {
        let value = self.0.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        let read = |value| decode(value).and_then(|text| text.parse().ok());
        value.map(|value| read(value).ok_or_else(|| format!("this is not a valid {name}"))).transpose()
    }

    pub fn need<T: FromStr>(&self, name: &str) -> Result<T, String> {
        self.get(name)?.ok_or_else(|| format!("the address lacks {name}="))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_decoded_and_bad_ones_are_errors() {
        let query = Query("names=x&name=a+%26%C3%A9&cut=%4&binary=%ff&offset=-1");
        assert_eq!(query.get("name"), Ok(Some("a &é".to_string())));
        assert_eq!(query.get::<u64>("time"), Ok(None));
        assert!(["cut", "binary", "time"].iter().all(|name| query.need::<String>(name).is_err()));
        assert_eq!(query.get::<u64>("offset"), Err("this is not a valid offset".to_string()));
    }
}
