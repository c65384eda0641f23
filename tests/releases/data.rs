//! Unpacks the golden data that each release wrote with its own programs. See `make` and `write.rs`.
//!
//! Git keeps neither empty directories nor holes, so the data of a release is one text file. A line
//! is `DIRECTORY/`, `FILE LENGTH`, or ` POSITION HEX` with bytes of that file. All other bytes are 0.

#![allow(dead_code, reason = "each package needs only a part")]

use std::fs::{self, File};
use std::io::{Seek, SeekFrom, Write};
use std::net::UdpSocket;
use std::path::Path;

/// Oldest first.
pub(crate) const RELEASES: [&str; 10] = [
    "16b4fb43", "fb34738d", "f9fe43e2", "5e246bc1", "e2ee60d3", "754884cf", "993eb8ce", "117555e3",
    "b294d5b6", "da43deb0",
];

/// The releases from `first` on.
pub(crate) fn since(first: &str) -> &'static [&'static str] {
    &RELEASES[RELEASES.iter().position(|release| *release == first).unwrap()..]
}

/// The record at `offset`, in every golden log.
pub(crate) fn record(offset: u64) -> String {
    let length = if offset < 96 { 48 } else { 12 + offset % 40 };
    format!("{:.<1$}", format!("record {offset}"), length as usize)
}

/// Unpacks one directory of a release into a new temporary directory.
pub(crate) fn unpack(release: &str, directory: &str) -> tempfile::TempDir {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../tests/releases/{release}.files"));
    let (home, prefix, mut file) = (tempfile::tempdir().unwrap(), format!("{directory}/"), None::<File>);
    for line in fs::read_to_string(path).unwrap().lines() {
        if let Some((position, hex)) = line.strip_prefix(' ').and_then(|line| line.split_once(' ')) {
            let Some(file) = &mut file else { continue };
            let byte = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            file.seek(SeekFrom::Start(position.parse().unwrap())).unwrap();
            file.write_all(&(0..hex.len()).step_by(2).map(byte).collect::<Vec<u8>>()).unwrap();
            continue;
        }
        file = None;
        let Some(line) = line.strip_prefix(&prefix) else { continue };
        match line.split_once(' ') {
            None => fs::create_dir_all(home.path().join(line)).unwrap(),
            Some((name, length)) => {
                let new = file.insert(File::create(home.path().join(name)).unwrap());
                new.set_len(length.parse().unwrap()).unwrap();
            }
        }
    }
    assert!(fs::read_dir(home.path()).unwrap().next().is_some(), "{release} has no {directory}");
    home
}

/// A golden cluster has its addresses in its files. Waits until no other test uses them, and keeps
/// them until the result is dropped.
pub(crate) fn reserve(address: &str) -> UdpSocket {
    loop {
        match UdpSocket::bind(address) {
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => {
                std::thread::sleep(std::time::Duration::from_millis(50));
            }
            twin => return twin.unwrap(),
        }
    }
}
