//! Programs with their own files that go wrong only after a call has failed.

use std::io::{BufWriter, ErrorKind, Read, Write};

use stonelog::disk::sim::CrashTest;
use stonelog::disk::{Disk, File, OpenMode};

use super::Version::{Buggy, Correct};
use super::files::{has_each_order, has_the_last_state};
use super::{Outcome, Version, create, line, numbers, read, read_number, replace, root};

/// Appends three records of 1,009 bytes: a length, a checksum, and a body. The restart expects a whole
/// header if at least `trusted_bytes` are left.
fn records_with_headers(test: &CrashTest, trusted_bytes: usize) -> Outcome {
    test.try_run(
        |disk, promises| {
            let mut file = create(disk, "orders")?;
            for order in 1..=3_u8 {
                let body = [order; 1001];
                let header = [1001, crc32fast::hash(&body)].map(u32::to_le_bytes).concat();
                file.write_all(&[&header[..], &body].concat())?;
                file.sync()?;
                promises.push(order);
            }
            Ok(())
        },
        |disk, promised| {
            let bytes = read(disk, "orders")?.unwrap_or_default();
            let mut rest = &bytes[..];
            let mut orders = Vec::new();
            while rest.len() >= trusted_bytes {
                let (header, after) = rest.split_at_checked(8).ok_or("the file ends inside a header")?;
                let length = u32::from_le_bytes(header[..4].try_into()?) as usize;
                let Some((body, after)) = after.split_at_checked(length) else { break };
                if body.is_empty() || crc32fast::hash(body).to_le_bytes() != header[4..] {
                    break;
                }
                orders.push(body[0]);
                rest = after;
            }
            assert!(orders.starts_with(promised), "an order is lost");
            Ok(())
        },
    )
}

pub fn file_ends_inside_a_header(test: &CrashTest, version: Version) -> Outcome {
    records_with_headers(test, if version == Buggy { 1 } else { 8 })
}

/// Only one of the 1,008 cuts of each record shows this.
pub fn file_ends_inside_a_checksum(test: &CrashTest, version: Version) -> Outcome {
    records_with_headers(test, if version == Buggy { 7 } else { 8 })
}

/// The second line needs no new block, but its write can still fail.
pub fn append_error_ignored(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            let mut file = create(disk, "orders")?;
            file.write_all(&line(1))?;
            let written = file.write_all(&line(2));
            if version == Correct {
                written?;
            }
            file.sync()?;
            promises.push(2);
            Ok(())
        },
        has_each_order,
    )
}

pub fn rename_error_ignored(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            let mut file = File::create(disk, "state.new")?;
            file.write_all(&line(1))?;
            file.sync()?;
            let renamed = disk.rename("state.new".as_ref(), "state".as_ref());
            if version == Correct {
                renamed?;
            }
            disk.sync_dir(root())?;
            promises.push(1);
            Ok(())
        },
        has_the_last_state,
    )
}

pub fn removal_error_ignored(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            create(disk, "session")?;
            let removed = disk.remove("session".as_ref());
            if version == Correct {
                removed?;
            }
            disk.sync_dir(root())?;
            promises.push("logged out");
            Ok(())
        },
        |disk, promised| {
            assert!(!disk.exists("session".as_ref())? || promised.is_empty(), "the session is still there");
            Ok(())
        },
    )
}

/// The restart cuts off what it takes for a torn record.
pub fn read_error_taken_for_the_end(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            let mut file = create(disk, "orders")?;
            for order in 1..=2 {
                file.write_all(&line(order))?;
                file.sync()?;
                promises.push(order);
            }
            Ok(())
        },
        |disk, promised| {
            if disk.exists("orders".as_ref())? {
                let mut file = File::open(disk, "orders", OpenMode::ReadWrite)?;
                let mut record = line(0);
                let mut end = 0;
                loop {
                    match file.read_exact(&mut record) {
                        Ok(()) if !numbers(&record).is_empty() => end += record.len() as u64,
                        Err(error) if version == Correct && error.kind() != ErrorKind::UnexpectedEof => {
                            return Err(error.into());
                        }
                        _ => break,
                    }
                }
                file.set_length(end)?;
            }
            has_each_order(disk, promised)
        },
    )
}

/// The restart writes a new state, because it takes the old one for missing.
pub fn open_error_taken_for_a_missing_file(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            replace(disk, "state", &line(1))?;
            promises.push(1);
            Ok(())
        },
        |disk, promised| {
            match File::open(disk, "state", OpenMode::Read) {
                Ok(_) => {}
                Err(error) if version == Correct && error.kind() != ErrorKind::NotFound => {
                    return Err(error.into());
                }
                Err(_) => replace(disk, "state", &line(0))?,
            }
            assert!(promised.is_empty() || read_number(disk, "state")? == 1, "the state is reset");
            Ok(())
        },
    )
}

/// Each restart rewrites the file. A `BufWriter` that is dropped hides the error of its last write.
pub fn compaction_on_a_full_disk(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            replace(disk, "orders", &[line(1), line(2)].concat())?;
            promises.push(2);
            Ok(())
        },
        |disk, promised| {
            has_each_order(disk, promised)?;
            let mut compacted = File::create(disk, "compacted")?;
            let mut writer = BufWriter::new(&mut compacted);
            for order in numbers(&read(disk, "orders")?.unwrap_or_default()) {
                writer.write_all(&line(order))?;
            }
            if version == Correct {
                writer.flush()?;
            }
            drop(writer);
            compacted.sync()?;
            disk.rename("compacted".as_ref(), "orders".as_ref())?;
            Ok(disk.sync_dir(root())?)
        },
    )
}

/// The twin repeats its change, although the cache has that length already.
pub fn length_not_repeated_after_a_failed_sync(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            let file = create(disk, "table")?;
            for length in [8192, 100] {
                file.set_length(length)?;
                if file.sync().is_err() {
                    if version == Correct {
                        file.set_length(length)?;
                    }
                    file.sync()?;
                }
                promises.push(length);
            }
            Ok(())
        },
        |disk, promised| {
            let length = read(disk, "table")?.unwrap_or_default().len();
            let allowed = [[0, 8192], [8192, 100], [100, 100]][promised.len()];
            assert!(allowed.contains(&length), "the table has {length} bytes");
            Ok(())
        },
    )
}
