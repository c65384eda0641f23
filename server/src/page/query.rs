//! Reads the query of an address. All is pure.
//!
//! Invariant: a value that cannot be read is an error, and never stands for the default.

use std::str::FromStr;

use percent_encoding::percent_decode_str;

pub struct Query<'a>(pub &'a str);

/// Undoes the encoding of a form. `form_urlencoded` would replace bad UTF-8 instead of refusing it.
fn decode(text: &str) -> Option<String> {
    percent_decode_str(&text.replace('+', " ")).decode_utf8().ok().map(String::from)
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
        let query = Query("names=x&name=a+%26%C3%A9&plus=%2B&binary=%ff&offset=-1");
        assert_eq!(query.get("name"), Ok(Some("a &é".to_string())));
        assert_eq!(query.get("plus"), Ok(Some("+".to_string())));
        assert_eq!(query.get::<u64>("time"), Ok(None));
        assert!(["binary", "time"].iter().all(|name| query.need::<String>(name).is_err()));
        assert_eq!(query.get::<u64>("offset"), Err("this is not a valid offset".to_string()));
    }
}
