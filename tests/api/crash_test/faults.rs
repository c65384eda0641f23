//! Which calls fail, and where a crash or a fault can stop a write.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::Path;

use stonelog::disk::sim::{CrashTest, SimDisk};
use stonelog::disk::{Disk, File, OpenMode, write_all_at};

use super::samples::{Checked, create, read, root};

/// Makes each kind of call, and returns the name of the first that fails.
fn each_call(disk: &SimDisk) -> Result<(), &'static str> {
    fn named<T>(name: &'static str, result: io::Result<T>) -> Result<T, &'static str> {
        result.map_err(|_| name)
    }
    let [directory, a, b, c] = ["directory", "a", "b", "c"].map(Path::new);
    named("create_dir", disk.create_dir(directory))?;
    named("remove_dir", disk.remove_dir(directory))?;
    named("lock", disk.lock("lock".as_ref()))?;
    let file = named("create", disk.open(a, OpenMode::CreateNew))?;
    named("reserve", file.reserve(10))?;
    named("overwrite", file.write_at(b"x", 0))?;
    named("append", file.write_at(b"x", 10))?;
    named("set_length", file.set_length(5))?;
    named("sync", file.sync())?;
    named("link", disk.link(a, b))?;
    named("rename", disk.rename(b, c))?;
    named("open", disk.open(c, OpenMode::Read))?;
    named("read", file.read_at(&mut [0], 0))?;
    named("length", file.length())?;
    named("exists", disk.exists(a))?;
    named("list", disk.list(root()))?;
    named("remove", disk.remove(a))?;
    named("sync_dir", disk.sync_dir(root()))
}

#[test]
fn each_call_fails_once_in_the_program_in_the_restart_and_in_the_resumed_program() {
    let failed: [RefCell<BTreeSet<&str>>; 3] = Default::default();
    let calls = |who: usize, disk: &SimDisk| -> Checked {
        failed[who].borrow_mut().extend(each_call(disk).err());
        Ok(())
    };
    let test = CrashTest::new().power_cuts(false).max_runs(2000);
    let marks = |disk: &SimDisk| Ok(File::create(disk, "mark").map(drop)?);
    test.run::<()>(|disk, _| calls(0, disk), |disk, _| marks(disk));
    // A restart can meet the files of an earlier one, and then fails for that reason.
    let is_fresh = |disk: &SimDisk| disk.file_names("/") == ["mark"];
    test.run::<()>(|disk, _| marks(disk), |disk, _| if is_fresh(disk) { calls(1, disk) } else { Ok(()) });
    test.resume(true).run::<()>(
        |disk, _| if is_fresh(disk) { calls(2, disk) } else { marks(disk) },
        |disk, _| Ok(disk.list(root()).map(drop)?),
    );
    for failed in failed {
        assert_eq!(failed.borrow().len(), 18, "{failed:?}");
    }
}

/// How many bytes of a write of 9000 bytes at 100 the restarts find, in a file of `old_length`.
fn cuts(test: CrashTest, old_length: usize) -> Vec<usize> {
    let start = SimDisk::new(1);
    start.write_file("file", vec![0; old_length]).unwrap();
    let found = RefCell::new(BTreeSet::new());
    test.disk(&start).max_runs(1000).run::<()>(
        |disk, _| Ok(write_all_at(&*disk.open("file".as_ref(), OpenMode::ReadWrite)?, &[1; 9000], 100)?),
        |disk, _| {
            let bytes = read(disk, "file")?.unwrap();
            found.borrow_mut().insert(100 + bytes[100..].partition_point(|byte| *byte == 1));
            Ok(())
        },
    );
    Vec::from_iter(found.take())
}

#[test]
fn a_kill_stops_a_write_only_between_pages() {
    for old_length in [100, 10_000] {
        assert_eq!(
            cuts(CrashTest::new().power_cuts(false).faults(false), old_length),
            [100, 4096, 8192, 9100]
        );
    }
}

#[test]
fn a_failed_overwrite_changes_whole_sectors_and_a_failed_append_any_bytes() {
    let sectors = [100].into_iter().chain((512..9100).step_by(512)).chain([9100]);
    assert_eq!(cuts(CrashTest::new().power_cuts(false), 10_000), Vec::from_iter(sectors));
    let ends = cuts(CrashTest::new().power_cuts(false), 100);
    assert!(ends.starts_with(&[100, 101, 102, 103]) && ends.ends_with(&[9098, 9099, 9100]), "{ends:?}");
}

#[test]
fn a_power_cut_tries_the_edges_of_each_write_with_any_budget() {
    let found = RefCell::new(BTreeSet::new());
    CrashTest::new().faults(false).max_runs(100).run::<()>(
        |disk, _| Ok(create(disk, "file")?.write_all(&[1; 10 * 512])?),
        |disk, _| {
            let bytes = read(disk, "file")?.unwrap_or_default();
            found
                .borrow_mut()
                .insert(bytes.chunks(512).map(|sector| sector[0].to_string()).collect::<String>());
            Ok(())
        },
    );
    let cut = ["1", "111111111"];
    let torn = ["0111111111", "1111111110", "1000000000", "0000000001", "1000000001", "0000000000"];
    assert!(cut.iter().chain(&torn).all(|state| found.borrow().contains(*state)), "{found:?}");
}

#[test]
fn a_reservation_can_be_repeated_after_a_failed_sync() {
    CrashTest::new().run(
        |disk, promises| {
            let file = disk.open("file".as_ref(), OpenMode::CreateNew)?;
            disk.sync_dir(root())?;
            let reserve = || file.reserve(5000).and_then(|()| file.sync());
            reserve().or_else(|_| reserve())?;
            promises.push(5000);
            Ok(())
        },
        |disk, promised| {
            let length = read(disk, "file")?.unwrap_or_default().len();
            assert!(promised.iter().all(|promise| *promise == length));
            Ok(())
        },
    );
}
