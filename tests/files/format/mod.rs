//! Checks docs/FORMAT.md. The hex dumps in this document must match the bytes on disk. The module
//! `reader` is a second, independent log reader. `reader` is based only on docs/FORMAT.md. `reader`
//! must return the same records as `Log`.
//!
//! If you change the format on purpose, run `STONELOG_BLESS=1 cargo test --test files format`. This
//! command writes the new dumps into docs/FORMAT.md. Then review the diff.

mod reader;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use reader::{Directory, Found, read_log, read_manifest};
use stonelog::disk::Disk;
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::wrap;
use stonelog::{Durability, Error, Log, Options, ReadMode};
use testkit::dice::Dice;
use testkit::search;

const FORMAT_MD: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/FORMAT.md");

// ---- the worked example ------------------------------------------------------------------------

/// A simulated disk with a fixed clock and fixed random numbers. So the example log always has the
/// same bytes. (Each half of its uuid is the text "tinylog!".)
#[derive(Debug)]
struct FixedDisk(SimDisk);

impl wrap::DiskHooks for FixedDisk {
    fn inner(&self) -> &dyn Disk {
        &self.0
    }

    fn random(&self) -> u64 {
        // If the random number is even, the log runs background work at once. This number is even.
        u64::from_le_bytes(*b"tinylog!")
    }

    fn now_millis(&self) -> u64 {
        1_700_000_000_000
    }

    fn now_nanos(&self) -> u64 {
        Disk::now_millis(self) * 1_000_000
    }
}

/// Returns the files of the example log in docs/FORMAT.md, in two states. In the first state, the
/// process was killed. In the second state, the log was closed.
fn example() -> [(&'static str, Directory); 2] {
    let disk = SimDisk::new(1);
    let options = Options::new().disk(Arc::new(FixedDisk(disk.clone()))).segment_bytes(4096);
    let log = options.read_mode(ReadMode::Buffered).open("/log").unwrap();
    log.append(b"stone").unwrap();
    log.append_batch([&b"written in stone"[..], b"ok"]).unwrap();
    log.put_meta("vote", [7]).unwrap();
    let killed = files_of(&disk);
    log.close().unwrap();
    [("killed", killed), ("closed", files_of(&disk))]
}

/// Prints bytes in the format of `hexdump -C`. Each line has 16 bytes. A star stands for repeated
/// lines.
fn hex_dump(bytes: &[u8], from: usize) -> String {
    let mut text = String::new();
    let (mut before, mut starred): (Option<&[u8]>, bool) = (None, false);
    for (index, line) in bytes.chunks(16).enumerate().skip(from / 16) {
        if before == Some(line) {
            if !starred {
                text += "*\n";
            }
            starred = true;
            continue;
        }
        (before, starred) = (Some(line), false);
        let hex: Vec<String> = line.iter().map(|byte| format!("{byte:02x}")).collect();
        let (left, right) = hex.split_at(hex.len().min(8));
        let shown: String =
            line.iter().map(|byte| if (32..127).contains(byte) { char::from(*byte) } else { '.' }).collect();
        text += &format!("{:08x}  {:<23}  {:<23}  |{shown}|\n", index * 16, left.join(" "), right.join(" "));
    }
    text + &format!("{:08x}\n", bytes.len())
}

/// The dumps in docs/FORMAT.md. Each entry has the state of the log, the name of the file, and the
/// position of the first byte.
const DUMPS: [(&str, &str, usize); 5] = [
    ("killed", "WATERMARK", 0),
    ("killed", "MANIFEST", 0),
    ("killed", "0000000000000001.store", 0),
    ("closed", "MANIFEST", 0x2a0),
    ("closed", "0000000000000001.index", 0),
];

/// Finds a dump in docs/FORMAT.md. The dump is the code block after the line
/// `<!-- dump: {log}/{name} -->`.
fn dump_in(page: &str, log: &str, name: &str) -> Range<usize> {
    let comment = format!("<!-- dump: {log}/{name} -->\n```text\n");
    let start =
        page.find(&comment).unwrap_or_else(|| panic!("docs/FORMAT.md has no dump of {name}")) + comment.len();
    start..start + page[start..].find("```").expect("the code block ends")
}

#[test]
fn the_dumps_in_format_md_match_the_files_on_disk() {
    let logs = BTreeMap::from(example());
    let mut page = std::fs::read_to_string(FORMAT_MD).unwrap();
    let bless = std::env::var_os("STONELOG_BLESS").is_some();
    for (log, name, from) in DUMPS {
        let dump = hex_dump(&logs[log][name], from);
        let place = dump_in(&page, log, name);
        if bless {
            page.replace_range(place, &dump);
        } else {
            assert!(page[place.clone()] == dump, "docs/FORMAT.md shows another {log}/{name}. It is:\n{dump}");
        }
    }
    if bless {
        std::fs::write(FORMAT_MD, page).unwrap();
    }
    let closed = &logs["closed"];
    assert_eq!(
        closed.keys().map(String::as_str).collect::<Vec<_>>(),
        [
            "0000000000000001.index",
            "0000000000000001.store",
            "LOCK",
            "MANIFEST",
            "MANIFEST.next",
            "WATERMARK"
        ]
    );
    assert!(closed["LOCK"].starts_with(b"1000"), "the holder's process id");
    assert!(closed["MANIFEST.next"].iter().all(|byte| *byte == 0), "ballast holds nothing");
    // docs/FORMAT.md has no dump of the closed log's store. This store equals the killed log's
    // store, cut off after the last record.
    let name = "0000000000000001.store";
    assert_eq!(closed[name], logs["killed"][name][..0x460]);
}

#[test]
fn the_example_log_matches_format_md() {
    for (log, files) in example() {
        let found = read_log(&files).unwrap();
        assert_eq!((found.front, found.end, found.clean), (0, 3, log == "closed"));
        assert_eq!(found.meta, BTreeMap::from([("vote".to_string(), vec![7])]));
        let records: Vec<_> =
            found.records.iter().map(|(offset, bytes)| (*offset, bytes.as_slice())).collect();
        assert_eq!(records, [(0, &b"stone"[..]), (1, b"written in stone"), (2, b"ok")]);
    }
}

// ---- the two readers agree ---------------------------------------------------------------------

fn files_of(disk: &SimDisk) -> Directory {
    let names = disk.file_names("/log").into_iter();
    names.filter_map(|name| Some((name.clone(), disk.read_file(format!("/log/{name}"))?))).collect()
}

fn options(disk: &SimDisk, durability: Durability) -> Options {
    let options = Options::new().disk(Arc::new(disk.clone())).durability(durability);
    options.segment_bytes(4096).read_mode(ReadMode::Buffered)
}

/// Runs one random operation on a log. Returns the open log.
fn act(disk: &SimDisk, durability: Durability, dice: &mut Dice, log: Log) -> stonelog::Result<Log> {
    let size = |dice: &mut Dice| match dice.roll(3) {
        0 => 40,
        _ => dice.roll(700) as usize,
    };
    let offsets = log.offsets();
    match dice.roll(12) {
        0..6 => {
            log.append(vec![dice.roll(256) as u8; size(dice)])?;
        }
        6..9 => {
            let batch: Vec<Vec<u8>> = (0..1 + dice.roll(5)).map(|_| vec![7; size(dice)]).collect();
            log.append_batch(batch)?;
        }
        9 => log.put_meta("key", [dice.roll(256) as u8])?,
        10 if offsets.end > offsets.start => {
            let place = offsets.start + dice.roll(offsets.end - offsets.start);
            match dice.roll(2) {
                0 => log.truncate_front(place)?,
                _ => log.truncate_back(place)?,
            }
        }
        _ if dice.roll(4) == 0 => {
            log.close()?;
            return options(disk, durability).open("/log");
        }
        _ => log.sync()?,
    }
    Ok(log)
}

/// Creates a log, and runs random operations on it. The seed determines the operations.
fn live(disk: &SimDisk, seed: u64, durability: Durability) -> stonelog::Result<Log> {
    let mut dice = Dice::new(seed);
    let mut log = options(disk, durability).open("/log")?;
    for _ in 0..80 {
        log = act(disk, durability, &mut dice, log)?;
    }
    Ok(log)
}

fn compare(files: &Directory, log: &Log, world: &str) -> Found {
    let found = read_log(files).unwrap_or_else(|why| panic!("{world}: {why}"));
    assert_eq!(found.front..found.end, log.offsets(), "{world}");
    let held: BTreeMap<u64, Vec<u8>> = log
        .records(..)
        .map(|record| record.unwrap_or_else(|error| panic!("{world}: {error}")))
        .map(|record| (record.offset(), record.to_vec()))
        .collect();
    assert_eq!(found.records.keys().collect::<Vec<_>>(), held.keys().collect::<Vec<_>>(), "{world}");
    assert!(found.records == held, "{world}: the bytes differ");
    assert_eq!(found.meta.get("key").cloned(), log.meta("key").unwrap(), "{world}");
    assert!(found.missing.is_empty(), "{world}");
    for offset in log.offsets() {
        let (_, nanos) = found.times.range(..=offset).next_back().expect("each store begins with a time");
        let written = log.written_at(offset).unwrap().unwrap();
        assert_eq!(written, UNIX_EPOCH + Duration::from_nanos(*nanos), "{world}: {offset}");
    }
    found
}

#[test]
fn the_reference_reader_and_the_log_return_the_same_records() {
    let (mut segments, mut indexes, mut torn) = (0, 0, 0);
    // With the last two seeds, a crash takes the base sector of a segment. The index of the previous
    // segment is torn in one case, and has fewer records than its Seal in the other.
    search::seeds((0..20).chain([130_343_294_776_973, 37_819_068_718_303]), |seed| {
        let durability = if seed % 2 == 0 { Durability::Always } else { Durability::Manual };
        let disk = SimDisk::new(seed);
        let log = live(&disk, seed, durability).unwrap();
        segments += log.segments().len();
        log.close().unwrap();
        let found = compare(&files_of(&disk), &log, &format!("world {seed}, closed"));
        assert!(found.clean);
        indexes += found.indexes;

        // Cut the power at a random step of the run. After the power cut, `Log` and `reader` must
        // return the same records.
        let mut dice = Dice::new(!seed);
        for _ in 0..12 {
            let step = dice.roll(disk.mutations()) + 1;
            let world = format!("world {seed}, crashed at mutation {step}");
            let crashed = SimDisk::new(seed);
            crashed.crash_mid_write(true);
            crashed.crash_at_mutation(step);
            let lived = live(&crashed, seed, durability);
            crashed.power_loss(Loss::Seeded(dice.roll(1 << 20)));
            drop(lived);
            let files = files_of(&crashed);
            let log =
                options(&crashed, durability).open("/log").unwrap_or_else(|error| panic!("{world}: {error}"));
            if !files.contains_key("MANIFEST") {
                assert!(log.recovery().begun && log.offsets().is_empty(), "{world}");
                continue;
            }
            compare(&files, &log, &world);
            torn += usize::from(!log.recovery().cut.is_empty());
            // After the recovery of the log, `Log` and `reader` must again return the same records.
            log.close().unwrap();
            compare(&files_of(&crashed), &log, &format!("{world}, recovered"));
        }
    });
    // Check that the random logs covered enough cases. Together, the logs must have many segments,
    // many indexes, and many torn ends.
    if search::has_fixed_seeds() {
        assert!(
            segments.min(indexes) > 40 && torn > 8,
            "{segments} segments, {indexes} indexes, {torn} torn"
        );
    }
}

#[test]
fn the_reference_reader_and_the_log_agree_on_damaged_records() {
    search::seeds(0..40, |seed| {
        let disk = SimDisk::new(seed);
        let mut dice = Dice::new(seed);
        let log = options(&disk, Durability::Always).open("/log").unwrap();
        for number in 0..60u8 {
            log.append(vec![number; 20 + dice.roll(300) as usize]).unwrap();
        }
        let sealed = log.segments().into_iter().find(|segment| segment.sealed).unwrap();
        log.close().unwrap();
        let position = 1024 + dice.roll(sealed.length - 1024);
        disk.flip_bit(format!("/log/{:016x}.store", sealed.id), position, dice.roll(8) as u8).unwrap();
        let found = read_log(&files_of(&disk)).unwrap();
        let log = options(&disk, Durability::Always).open("/log").unwrap();
        assert_eq!(found.front..found.end, log.offsets());
        for offset in log.offsets() {
            match log.read(offset) {
                Ok(record) => assert_eq!(found.records.get(&offset).map(Vec::as_slice), Some(&*record)),
                Err(Error::Damaged(_)) => assert!(found.missing.contains(&offset), "seed {seed}, {offset}"),
                Err(error) => panic!("{error}"),
            }
        }
        // A flipped bit in the padding has no effect. The reader detects a flipped bit anywhere
        // else.
        assert!(found.missing.len() <= 1);
    });
}

#[test]
fn the_reference_reader_and_the_log_agree_on_a_bit_flip_after_a_crash() {
    let (mut refused, mut opened) = (0, 0);
    // With the last seed, the bit hits the edit of a truncation.
    search::seeds((0..400).chain([246_675_150_626_214]), |seed| {
        let mut dice = Dice::new(!seed);
        let disk = SimDisk::new(seed);
        let lived = live(&disk, seed, Durability::Always);
        disk.power_loss(Loss::Seeded(dice.roll(1 << 20)));
        drop(lived);
        let files = files_of(&disk);
        let unsealed = {
            let manifest = read_manifest(&files).unwrap();
            let id = manifest.segments.iter().find(|(_, segment)| segment.seal.is_none()).map(|(id, _)| *id);
            id.map(|id| format!("{id:016x}.store"))
        };
        let name = unsealed.filter(|_| dice.roll(3) > 0).unwrap_or("MANIFEST".to_string());
        let used = files[&name].iter().rposition(|byte| *byte != 0).unwrap();
        let (position, bit) = (dice.roll(used as u64 + 1), dice.roll(8) as u8);
        disk.flip_bit(format!("/log/{name}"), position, bit).unwrap();
        let world = format!("world {seed}, bit {bit} of byte {position} of {name}");
        let files = files_of(&disk);
        match options(&disk, Durability::Always).open("/log") {
            Ok(log) => {
                opened += 1;
                compare(&files, &log, &world);
            }
            Err(error) => {
                refused += 1;
                assert!(read_log(&files).is_err(), "{world}: {error}");
            }
        }
    });
    if search::has_fixed_seeds() {
        assert!(refused > 50 && opened > 50, "{refused} refused, {opened} opened");
    }
}

/// The last batch is acknowledged, but a power cut has taken the mark that proves it.
#[test]
fn damage_to_a_removed_record_does_not_cut_the_last_batch() {
    for (damaged, front) in (0..6).flat_map(|damaged| [(damaged, 6), (damaged, 7), (damaged, 8)]) {
        let world = format!("record {damaged} is damaged, and the front is {front}");
        let disk = SimDisk::new(front);
        let log = options(&disk, Durability::Always).open("/log").unwrap();
        for offset in 0..6 {
            log.append([offset; 40]).unwrap();
        }
        log.append_batch([[6; 40], [7; 40], [8; 40]]).unwrap();
        log.truncate_front(front).unwrap();
        let disk = testkit::common::after(&disk, Loss::LoseAll);
        let store = &testkit::common::take_apart(&disk).stores[0];
        let frame = store.frames.iter().find(|frame| frame.offset == Some(damaged)).unwrap();
        disk.flip_bit(format!("/log/{}", store.name), frame.position + 20, 0).unwrap();

        for _ in 0..2 {
            let files = files_of(&disk);
            let log = options(&disk, Durability::Always).open("/log").unwrap();
            assert_eq!(log.offsets(), front..9, "{world}");
            assert_eq!(&*log.read(8).unwrap(), [8; 40], "{world}");
            compare(&files, &log, &world);
            log.close().unwrap();
        }
    }
}
