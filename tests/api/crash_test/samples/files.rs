//! Programs that keep their own files.

use std::io::{BufWriter, Seek, SeekFrom, Write};

use stonelog::disk::sim::{CrashTest, SimDisk};
use stonelog::disk::{Disk, File, OpenMode};

use super::Version::{Buggy, Correct};
use super::{Checked, Outcome, Version, create, line, numbers, read, read_number, replace, root};

pub fn has_the_last_state(disk: &SimDisk, promised: &[u64]) -> Checked {
    let state = read_number(disk, "state")?;
    assert!(promised.iter().all(|promise| *promise <= state), "the state went back to {state}");
    Ok(())
}

pub fn has_each_order(disk: &SimDisk, promised: &[u64]) -> Checked {
    let orders = numbers(&read(disk, "orders")?.unwrap_or_default());
    for order in promised {
        assert!(orders.contains(order), "order {order} is lost");
    }
    Ok(())
}

/// The empty files that ext4 left in 2009.
pub fn rename_without_file_sync(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            for state in 1..=2 {
                let mut file = File::create(disk, "state.new")?;
                file.write_all(&line(state))?;
                if version == Correct {
                    file.sync()?;
                }
                disk.rename("state.new".as_ref(), "state".as_ref())?;
                disk.sync_dir(root())?;
                promises.push(state);
            }
            Ok(())
        },
        has_the_last_state,
    )
}

pub fn rename_without_directory_sync(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            for state in 1..=2 {
                let mut file = File::create(disk, "state.new")?;
                file.write_all(&line(state))?;
                file.sync()?;
                disk.rename("state.new".as_ref(), "state".as_ref())?;
                if version == Correct {
                    disk.sync_dir(root())?;
                }
                promises.push(state);
            }
            Ok(())
        },
        has_the_last_state,
    )
}

/// ALICE: the sync of a file does not make its name durable.
pub fn new_file_without_directory_sync(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            let mut file = File::create(disk, "orders")?;
            if version == Correct {
                disk.sync_dir(root())?;
            }
            file.write_all(&line(1))?;
            file.sync()?;
            promises.push(1);
            Ok(())
        },
        has_each_order,
    )
}

/// ALICE: two calls are not atomic together.
pub fn overwrite_in_place(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            replace(disk, "state", &line(1))?;
            promises.push(1);
            if version == Buggy {
                let mut file = File::create(disk, "state")?;
                file.write_all(&line(2))?;
                file.sync()?;
            } else {
                replace(disk, "state", &line(2))?;
            }
            promises.push(2);
            Ok(())
        },
        has_the_last_state,
    )
}

/// ALICE: an append can leave the new length without the new bytes.
pub fn append_without_checksum(test: &CrashTest, version: Version) -> Outcome {
    let encode =
        |amount: u32| [amount, crc32fast::hash(&amount.to_le_bytes())].map(u32::to_le_bytes).concat();
    test.try_run(
        |disk, promises| {
            let mut file = create(disk, "orders")?;
            for amount in [10, 20, 30] {
                file.write_all(&encode(amount))?;
                file.sync()?;
                promises.push(amount);
            }
            Ok(())
        },
        |disk, promised| {
            let mut amounts = Vec::new();
            for record in read(disk, "orders")?.unwrap_or_default().as_chunks::<8>().0 {
                let amount = u32::from_le_bytes(record[..4].try_into()?);
                if version == Correct && encode(amount) != record {
                    break;
                }
                amounts.push(amount);
            }
            assert!([10, 20, 30].starts_with(&amounts), "nobody ordered {amounts:?}");
            assert!(amounts.starts_with(promised));
            Ok(())
        },
    )
}

/// PostgreSQL until 2018: the second fsync succeeds, because the kernel has dropped the changes.
pub fn repeated_fsync(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            let mut file = create(disk, "orders")?;
            for order in 1..=2 {
                file.write_all(&line(order))?;
                match file.sync() {
                    Err(_) if version == Buggy => file.sync()?,
                    synced => synced?,
                }
                promises.push(order);
            }
            Ok(())
        },
        has_each_order,
    )
}

/// On a nearly full disk, `write` succeeds with a part of the bytes.
pub fn short_write_ignored(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            let mut file = create(disk, "orders")?;
            let batch: Vec<u8> = (1..=1000).flat_map(line).collect();
            if version == Buggy {
                let _count = file.write(&batch)?;
            } else {
                file.write_all(&batch)?;
            }
            file.sync()?;
            promises.push(1000);
            Ok(())
        },
        has_each_order,
    )
}

/// The space returns after a failed append. Its first bytes then hide all later records.
pub fn append_after_a_torn_record(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            let mut file = create(disk, "orders")?;
            for orders in [1..=300, 301..=600, 601..=610] {
                let start = file.stream_position()?;
                let batch: Vec<u8> = orders.clone().flat_map(line).collect();
                if file.write_all(&batch).is_err() {
                    if version == Correct {
                        file.set_length(start)?;
                        file.seek(SeekFrom::Start(start))?;
                    }
                    continue;
                }
                file.sync()?;
                promises.push(*orders.end());
            }
            Ok(())
        },
        has_each_order,
    )
}

/// ALICE: writes to two files reach the disk in any order.
pub fn pointer_before_its_data(test: &CrashTest, version: Version) -> Outcome {
    test.try_run::<()>(
        |disk, _| {
            let mut data = create(disk, "data")?;
            for count in 1..=2 {
                data.write_all(&line(count))?;
                if version == Correct {
                    data.sync()?;
                }
                replace(disk, "count", &line(count))?;
            }
            Ok(data.sync()?)
        },
        |disk, _| {
            let records = numbers(&read(disk, "data")?.unwrap_or_default());
            assert!(read_number(disk, "count")? <= records.len() as u64, "the count is beyond the data");
            Ok(())
        },
    )
}

/// ALICE: a compaction removes its input, and the directory's changes reach the disk out of order.
pub fn removal_before_the_new_name(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            replace(disk, "part", &line(1))?;
            promises.push(1);
            let mut merged = File::create(disk, "merged")?;
            merged.write_all(&line(1))?;
            merged.sync()?;
            if version == Correct {
                disk.sync_dir(root())?;
            }
            disk.remove("part".as_ref())?;
            Ok(disk.sync_dir(root())?)
        },
        |disk, promised| {
            let bytes = read(disk, "part")?.or(read(disk, "merged")?).unwrap_or_default();
            assert!(numbers(&bytes).starts_with(promised), "both files are gone");
            Ok(())
        },
    )
}

/// The sync does not see the bytes in a `BufWriter`.
pub fn sync_before_flush(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            let mut writer = BufWriter::new(create(disk, "orders")?);
            writer.write_all(&line(1))?;
            if version == Correct {
                writer.flush()?;
            }
            writer.get_ref().sync()?;
            writer.flush()?;
            promises.push(1);
            Ok(())
        },
        has_each_order,
    )
}

/// Only a second crash shows this.
pub fn restart_rewrites_in_place(test: &CrashTest, version: Version) -> Outcome {
    test.try_run(
        |disk, promises| {
            replace(disk, "state", &line(1))?;
            promises.push(1);
            Ok(())
        },
        |disk, promised| {
            has_the_last_state(disk, promised)?;
            let next = line(read_number(disk, "state")? + 1);
            if version == Correct {
                return Ok(replace(disk, "state", &next)?);
            }
            let mut file = create(disk, "state")?;
            file.write_all(&next)?;
            Ok(file.sync()?)
        },
    )
}

/// After a kill, the restart reads records that a power cut can still take.
pub fn restart_trusts_the_cache(test: &CrashTest, version: Version) -> Outcome {
    test.try_run::<()>(
        |disk, _| {
            let mut file = create(disk, "orders")?;
            file.write_all(&line(1))?;
            Ok(file.sync()?)
        },
        |disk, _| {
            let Some(bytes) = read(disk, "orders")? else { return Ok(()) };
            let orders = numbers(&bytes).len() as u64;
            assert!(read_number(disk, "shipped")? <= orders, "a shipment has no order");
            if version == Correct {
                // After a failed sync, only a new write brings the bytes to the disk.
                let mut file = File::open(disk, "orders", OpenMode::ReadWrite)?;
                file.write_all(&bytes)?;
                file.sync()?;
            }
            Ok(replace(disk, "shipped", &line(orders))?)
        },
    )
}
