//! Makes the values of records: events in JSON, which compress about as well as real ones.

use std::fmt::Write;

const WORDS: [&str; 16] = [
    "created",
    "paid",
    "packed",
    "shipped",
    "returned",
    "cancelled",
    "berlin",
    "lisbon",
    "osaka",
    "denver",
    "mobile",
    "desktop",
    "express",
    "standard",
    "voucher",
    "invoice",
];

/// Scatters the bits of a number. It is the last step of SplitMix64.
pub fn scatter(number: u64) -> u64 {
    let number = number.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// The event with this number, cut to `length` bytes.
pub fn event(number: usize, length: usize) -> Vec<u8> {
    let mut random = scatter(number as u64);
    let word = |bits: u64| WORDS[bits as usize % WORDS.len()];
    let (time, user, state) = (1_790_000_000_000 + number * 7, random % 100_000, word(random >> 20));
    let mut text =
        format!(r#"{{"id":"{random:016x}","time":{time},"user":{user},"state":"{state}","items":["#);
    while text.len() < length {
        random = scatter(random);
        let (article, count, cents) = (random % 5000, (random >> 16) % 4 + 1, (random >> 24) % 200 * 50 + 49);
        let (tag, store) = (word(random >> 40), word(random >> 48));
        let _ = write!(
            text,
            r#"{{"article":"A-{article}","count":{count},"cents":{cents},"tag":"{tag}","store":"{store}"}},"#
        );
    }
    text.truncate(length);
    text.into_bytes()
}
