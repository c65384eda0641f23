//! Reads bytes that are written as hexadecimal digits.
//!
//! Invariant: only digits pass. `from_str_radix` would also take a sign.

/// Each byte has two digits, in either case.
#[cfg_attr(not(feature = "internals"), allow(unreachable_pub, reason = "the programs use it too"))]
pub fn from_hex(digits: impl AsRef<[u8]>) -> Option<Vec<u8>> {
    let digit = |byte: &u8| u8::try_from(char::from(*byte).to_digit(16)?).ok();
    let byte = |pair: &[u8]| Some(digit(pair.first()?)? << 4 | digit(pair.get(1)?)?);
    digits.as_ref().chunks(2).map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_pairs_of_digits_pass() {
        assert_eq!(from_hex("00fF7a"), Some(vec![0, 255, 0x7a]));
        assert_eq!(from_hex(""), Some(Vec::new()));
        assert_eq!(["0", "+1", "0g", "é"].map(from_hex), [None, None, None, None]);
    }
}
