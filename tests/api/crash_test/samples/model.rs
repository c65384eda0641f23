//! Programs with their own files that depend on the details: sectors, directories, and a second run.

use std::io::{Read, Seek, SeekFrom, Write};

use stonelog::disk::sim::{Capabilities, CrashTest, SimDisk, UnwrittenBytes};
use stonelog::disk::{Disk, File, OpenMode};

use super::Version::{Buggy, Correct};
use super::files::{has_each_order, has_the_last_state};
use super::{Outcome, Version, create, line, numbers, read, read_number, replace, root};

/// The run that created the file was killed before it synced the directory.
pub fn found_file_is_not_synced(test: &CrashTest, version: Version) -> Outcome {
    test.clone().resume(true).try_run(
        |disk, promises| {
            let is_new = !disk.exists("state".as_ref())?;
            let mut file =
                File::open(disk, "state", if is_new { OpenMode::CreateNew } else { OpenMode::ReadWrite })?;
            if is_new || version == Correct {
                disk.sync_dir(root())?;
            }
            file.write_all(&line(1))?;
            file.sync()?;
            promises.push(1);
            Ok(())
        },
        |disk, promised| match promised {
            [] => Ok(read(disk, "state").map(drop)?),
            _ => has_the_last_state(disk, promised),
        },
    )
}

/// The second run appends behind the torn record of the first, where no reader finds it.
pub fn resumed_after_a_torn_record(test: &CrashTest, version: Version) -> Outcome {
    test.clone().resume(true).try_run(
        |disk, promises| {
            let bytes = read(disk, "orders")?.unwrap_or_default();
            let count = numbers(&bytes).len();
            let kept = if version == Correct { count * line(0).len() } else { bytes.len() };
            // After a failed sync, only a new write brings the old bytes to the disk.
            replace(disk, "orders", &bytes[..kept])?;
            let mut file = File::open(disk, "orders", OpenMode::ReadWrite)?;
            file.seek(SeekFrom::End(0))?;
            file.write_all(&line(count as u64))?;
            file.sync()?;
            promises.push(count as u64);
            Ok(())
        },
        has_each_order,
    )
}

/// Each record fills a sector. The restart takes each sector for a record unless it begins with a zero.
pub fn garbage_in_the_tail(test: &CrashTest, version: Version) -> Outcome {
    let mut capabilities = Capabilities::default();
    capabilities.unwritten_bytes = UnwrittenBytes::Stale;
    let body = [7; 508];
    let record = [&body[..], &crc32fast::hash(&body).to_le_bytes()].concat();
    test.clone().disk(&SimDisk::with_capabilities(0, capabilities)).try_run(
        |disk, promises| {
            let mut file = create(disk, "orders")?;
            file.write_all(&record)?;
            file.sync()?;
            promises.push(());
            Ok(())
        },
        |disk, promised| {
            let is_whole = |sector: &&[u8]| match version {
                Buggy => sector[0] != 0,
                Correct => crc32fast::hash(&sector[..508]).to_le_bytes() == sector[508..],
            };
            let bytes = read(disk, "orders")?.unwrap_or_default();
            let sectors = bytes.as_chunks::<512>().0.iter().map(|sector| sector.as_slice());
            let orders: Vec<&[u8]> = sectors.take_while(is_whole).collect();
            assert!(orders.iter().all(|order| *order == record), "nobody ordered that");
            assert!(orders.len() >= promised.len(), "an order is lost");
            Ok(())
        },
    )
}

/// No crash and no fault splits four bytes inside one sector. Databases switch to a new version like this.
pub fn overwrite_across_two_sectors(test: &CrashTest, version: Version) -> Outcome {
    let position = if version == Buggy { 510 } else { 508 };
    test.try_run(
        |disk, promises| {
            replace(disk, "header", &[0; 1024])?;
            let mut file = File::open(disk, "header", OpenMode::ReadWrite)?;
            for value in 1..=2_u8 {
                file.seek(SeekFrom::Start(position as u64))?;
                file.write_all(&[value; 4])?;
                file.sync()?;
                promises.push(value);
            }
            Ok(())
        },
        |disk, promised| {
            let bytes = read(disk, "header")?.unwrap_or(vec![0; 1024]);
            let field = &bytes[position..position + 4];
            assert!(field == [field[0]; 4], "the field is torn: {field:?}");
            assert!(promised.iter().all(|value| *value <= field[0]), "the field went back");
            Ok(())
        },
    )
}

/// A power cut can keep the first sector of a write and its last, without those in between.
pub fn only_both_ends_are_checked(test: &CrashTest, version: Version) -> Outcome {
    test.try_run::<()>(
        |disk, _| {
            let mut file = create(disk, "page")?;
            file.write_all(&[1; 4096])?;
            Ok(file.sync()?)
        },
        |disk, _| {
            let page = read(disk, "page")?.unwrap_or_default();
            let is_valid = match version {
                Buggy => page.first() == Some(&1) && page.get(4095) == Some(&1),
                Correct => crc32fast::hash(&page) == crc32fast::hash(&[1; 4096]),
            };
            assert!(!is_valid || page == [1; 4096], "a torn page counts as valid");
            Ok(())
        },
    )
}

/// The rename of a directory does not make the names in it durable.
pub fn directory_renamed_too_early(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            disk.create_dir("staging".as_ref())?;
            let mut file = File::create(disk, "staging/state")?;
            file.write_all(&line(1))?;
            file.sync()?;
            if version == Correct {
                disk.sync_dir("staging".as_ref())?;
            }
            disk.rename("staging".as_ref(), "snapshot".as_ref())?;
            disk.sync_dir(root())?;
            promises.push(());
            Ok(())
        },
        |disk, promised| {
            if disk.exists("snapshot".as_ref())? || !promised.is_empty() {
                assert_eq!(read_number(disk, "snapshot/state")?, 1, "the snapshot is empty");
            }
            Ok(())
        },
    )
}

pub fn directory_removed_without_sync(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            disk.create_dir("account".as_ref())?;
            create(disk, "account/card")?;
            disk.remove("account/card".as_ref())?;
            disk.remove_dir("account".as_ref())?;
            if version == Correct {
                disk.sync_dir(root())?;
            }
            promises.push("deleted");
            Ok(())
        },
        |disk, promised| {
            assert!(!disk.exists("account".as_ref())? || promised.is_empty(), "the account is back");
            Ok(())
        },
    )
}

/// Each record begins with its own length. So a record of zeros never ends.
pub fn restart_loops_over_zeros(test: &CrashTest, version: Version) -> Outcome {
    test.try_run::<()>(
        |disk, _| {
            let mut file = create(disk, "orders")?;
            file.write_all(b"\x05paid")?;
            Ok(file.sync()?)
        },
        |disk, _| {
            if !disk.exists("orders".as_ref())? {
                return Ok(());
            }
            let mut file = File::open(disk, "orders", OpenMode::Read)?;
            let mut length = [0];
            while file.read(&mut length)? == 1 && (version == Buggy || length != [0]) {
                file.seek(SeekFrom::Current(i64::from(length[0]) - 1))?;
            }
            Ok(())
        },
    )
}
