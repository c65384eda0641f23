//! `File` does what a file of the standard library does, on the real disk and on the simulated one.

use std::io::{ErrorKind, Read, Seek, SeekFrom, Write};

use proptest::prelude::*;
use stonelog::disk::{Disk, File, OpenMode, OsDisk, SimDisk};

#[derive(Debug, Clone)]
enum Call {
    Write(Vec<u8>),
    Read(u64),
    Seek(SeekFrom),
    SetLength(u64),
}

fn call() -> impl Strategy<Value = Call> {
    prop_oneof![
        prop::collection::vec(any::<u8>(), 0..600).prop_map(Call::Write),
        (0..900_u64).prop_map(Call::Read),
        (0..5000_u64).prop_map(|position| Call::Seek(SeekFrom::Start(position))),
        (-900..900_i64).prop_map(|distance| Call::Seek(SeekFrom::Current(distance))),
        (-900..900_i64).prop_map(|distance| Call::Seek(SeekFrom::End(distance))),
        (0..5000_u64).prop_map(Call::SetLength),
    ]
}

/// What each call has read, whether it succeeded, and the position after it.
fn results<F: Read + Write + Seek>(
    mut file: F,
    set_length: fn(&F, u64) -> std::io::Result<()>,
    calls: &[Call],
) -> Vec<(Vec<u8>, bool, u64)> {
    let whole = [Call::Seek(SeekFrom::Start(0)), Call::Read(u64::MAX)];
    let result = |call: &Call| {
        let mut read = Vec::new();
        let outcome = match call {
            Call::Write(bytes) => file.write_all(bytes),
            Call::Read(count) => Read::take(&mut file, *count).read_to_end(&mut read).map(drop),
            Call::Seek(to) => file.seek(*to).map(drop),
            Call::SetLength(length) => set_length(&file, *length),
        };
        (read, outcome.is_ok(), file.stream_position().unwrap())
    };
    calls.iter().chain(&whole).map(result).collect()
}

proptest! {
    #![proptest_config(testkit::property::config(64, None))]

    #[test]
    fn it_acts_like_a_file_of_the_standard_library(calls in prop::collection::vec(call(), 0..20)) {
        let home = tempfile::tempdir().unwrap();
        let expected = results(tempfile::tempfile().unwrap(), std::fs::File::set_len, &calls);
        let real = File::create(&OsDisk, home.path().join("file")).unwrap();
        prop_assert_eq!(&results(real, File::set_length, &calls), &expected);
        let simulated = File::create(&SimDisk::new(1), "file").unwrap();
        prop_assert_eq!(&results(simulated, File::set_length, &calls), &expected);
    }
}

#[test]
fn create_empties_a_file_and_open_keeps_its_mode() {
    let home = tempfile::tempdir().unwrap();
    let disks: [(&dyn Disk, _); 2] = [(&OsDisk, home.path().join("file")), (&SimDisk::new(1), "file".into())];
    for (disk, path) in disks {
        assert_eq!(File::open(disk, &path, OpenMode::Read).unwrap_err().kind(), ErrorKind::NotFound);
        File::create(disk, &path).unwrap().write_all(b"long text").unwrap();
        File::create(disk, &path).unwrap().write_all(b"short").unwrap();
        assert_eq!(
            File::open(disk, &path, OpenMode::CreateNew).unwrap_err().kind(),
            ErrorKind::AlreadyExists
        );
        let mut file = File::open(disk, &path, OpenMode::Read).unwrap();
        assert!(file.write_all(b"x").is_err());
        assert_eq!(file.seek(SeekFrom::Start(u64::MAX)).unwrap_err().kind(), ErrorKind::InvalidInput);
        assert_eq!(std::io::read_to_string(file).unwrap(), "short");
    }
}
