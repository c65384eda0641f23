//! Recordings that are written by hand, for the orders of threads that a real run gives only by luck.

use std::path::Path;

use log_repair::{interpret_recording, passes_each_state};
use stonelog::internals::recorded::Model;

/// It begins with an empty file `f`, whose name is durable, in a process with the threads 1 and 2.
const START: &str = r#"1 openat(AT_FDCWD</d>, "f", O_RDWR|O_CREAT|O_CLOEXEC, 0666) = 3</d/f>
1 sync() = 0
1 clone3({flags=CLONE_VM|CLONE_FS|CLONE_FILES|CLONE_THREAD, exit_signal=0} => {parent_tid=[2]}, 88) = 2
"#;
const WRITE: &str = r#"1 write(3</d/f>, "\x61\x62", 2) = 2"#;
const SYNC: &str = "2 fsync(3</d/f>) = 0";
const PROMISE: &str = r#"1 write(1</out>, "ok\x0a", 3) = 3"#;

/// Whether `f` begins with `bytes` after a promise, in each state.
fn keeps(bytes: &[u8], lines: &[&str]) -> bool {
    let recording = interpret_recording(format!("{START}{}", lines.join("\n")).as_bytes()).unwrap();
    passes_each_state(&recording, Model::Strict, &mut |tree, promises| {
        let mut found = vec![0; bytes.len()];
        let file = tree.iter().find(|entry| entry.path == "f").and_then(|entry| entry.bytes.as_ref());
        promises == 0 || (file.unwrap().read_at(&mut found, 0) == found.len() && found == bytes)
    })
}

/// The two halves of a call that another thread interrupts.
fn halves(line: &str) -> [String; 2] {
    let (begin, result) = line.rsplit_once(") = ").unwrap();
    let (thread, name) = begin.split_once('(').unwrap().0.split_once(' ').unwrap();
    [format!("{begin} <unfinished ...>"), format!("{thread} <... {name} resumed>) = {result}")]
}

#[test]
fn a_sync_covers_the_writes_that_returned_before_it_began_and_counts_when_it_returns() {
    let [begin_sync, end_sync] = halves(SYNC);
    let [begin_write, end_write] = halves(WRITE);
    let [begin_promise, end_promise] = halves(PROMISE);
    assert!(keeps(b"ab", &[WRITE, SYNC, PROMISE]));
    assert!(keeps(b"ab", &[WRITE, &begin_sync, WRITE, &end_sync, PROMISE]));
    assert!(!keeps(b"abab", &[WRITE, &begin_sync, WRITE, &end_sync, PROMISE]));
    assert!(!keeps(b"ab", &[&begin_write, &begin_sync, &end_write, &end_sync, PROMISE]));
    assert!(!keeps(b"ab", &[WRITE, &begin_sync, PROMISE, &end_sync]));
    assert!(!keeps(b"ab", &[WRITE, &begin_promise, SYNC, &end_promise]));
    assert!(!keeps(b"ab", &[WRITE, "2 fsync(3</d/f>) = -1 EIO (Input/output error)", PROMISE]));
    assert!(!keeps(b"ab", &[WRITE, &begin_sync, PROMISE]));
}

#[test]
fn a_synchronous_write_covers_only_its_own_sectors() {
    let at = |position| {
        format!(r#"1 pwritev2(3</d/f>, [{{iov_base="c", iov_len=1}}], 1, {position}, RWF_DSYNC) = 1"#)
    };
    assert!(keeps(b"abc", &[WRITE, &at(2), PROMISE]));
    assert!(!keeps(b"ab", &[WRITE, &at(4096), PROMISE]));
}

#[test]
fn a_descriptor_can_be_reused_before_its_close_returns() {
    let [begin_close, end_close] = halves("2 close(3</d/f>) = 0");
    let reopen = r#"1 openat(AT_FDCWD</d>, "f", O_RDWR) = 3</d/f>"#;
    assert!(keeps(b"ab", &[&begin_close, reopen, &end_close, WRITE, SYNC, PROMISE]));
}

#[test]
fn exec_closes_a_descriptor_so_a_read_of_its_number_moves_no_position() {
    let child = ["1 vfork() = 7", r#"7 execve("/bin/cat", ["cat"], 0x1 /* 2 vars */) = 0"#];
    let read = "7 read(0x3, 0x7000, 0x10) = 0x10";
    assert!(keeps(b"ab", &[child[0], child[1], read, WRITE, SYNC, PROMISE]));
    assert!(!keeps(b"ab", &[child[0], read, WRITE, SYNC, PROMISE]));
}

#[test]
fn a_thread_takes_its_descriptors_through_exec() {
    let superseded = ["1 +++ superseded by execve in pid 2 +++", "1 <... execve resumed>) = -1 (errno 512)"];
    for note in ["unfinished", "pid changed to 1"] {
        let exec = format!(r#"2 execve("/bin/cat", ["cat"], 0x1 /* 2 vars */ <{note} ...>"#);
        let [write, sync] = [WRITE, "1 fsync(3</d/f>) = 0"].map(|line| line.replace("(3<", "(4<"));
        let (dup, read) = ("2 dup(3</d/f>) = 4</d/f>", "1 read(0x3, 0x7000, 0x10) = 0x10");
        assert!(keeps(b"ab", &[dup, &exec, superseded[0], superseded[1], read, &write, &sync, PROMISE]));
    }
}

#[test]
fn only_a_shared_map_that_still_exists_must_stay_read_only() {
    let map = "1 mmap(NULL, 12288, PROT_READ, MAP_SHARED, 3</d/f>, 0) = 0x10000";
    for (change, thread, address, is_refused) in [
        ("1 munmap(0x11000, 4096) = 0", 2, "0x11000", false),
        ("1 munmap(0x11000, 4096) = 0", 2, "0x12000", true),
        ("1 munmap(0x11000, 4096) = 0", 2, "0x13000", false),
        ("1 mmap(0x10000, 9, PROT_READ, MAP_PRIVATE|MAP_FIXED, 3</d/f>, 0) = 0x10000", 1, "0x10000", false),
        ("1 mremap(0x10000, 12288, 16384, MREMAP_MAYMOVE) = 0x50000", 1, "0x10000", false),
        ("1 mremap(0x10000, 12288, 16384, MREMAP_MAYMOVE) = 0x50000", 1, "0x53000", true),
        ("1 fork() = 7\n1 munmap(0x10000, 12288) = 0", 7, "0x10000", true),
        ("1 execve(\"cat\", [], 0x1) = 0", 1, "0x10000", false),
    ] {
        let trace =
            format!("{START}{map}\n{change}\n{thread} mprotect({address}, 4096, PROT_READ|PROT_WRITE) = 0");
        assert_eq!(interpret_recording(trace.as_bytes()).is_err(), is_refused, "{trace}");
    }
}

#[test]
fn what_is_not_understood_is_an_error() {
    for (line, words) in [
        ("1 write(3</d/f>, \"ab", "line 4 of the output of strace is not understood"),
        ("2 <... write resumed>) = 2", "line 4"),
        (r#"1 write(3</d/f>, "ab"..., 9) = 9"#, "only 2 of its 9 bytes"),
        (r#"1 write(8</d/f>, "ab", 2) = 2"#, "not known how the program has opened f"),
        ("1 fsync(8</d/f>) = 0", "not known how the program has opened f"),
        (r#"9 write(3</d/f>, "ab", 2) = 2"#, "start of its process"),
        (r#"1 unlink("absent") = 0"#, "does not fit the calls before it"),
        ("1 symlink(\"l\", \"l\") = 0\n1 mkdir(\"l/a\", 0777) = 0", "loop of symbolic links"),
        ("1 io_submit(0x1, 1, [{aio_data=0}]) = 1", "asynchronous I/O"),
        ("1 io_uring_enter(4<anon_inode:[io_uring]>, 1, 0, 0, NULL, 8) = 1", "asynchronous I/O"),
        ("1 ioctl(3</d/f>, BTRFS_IOC_CLONE or FICLONE, 4) = 0", "f gets as a reflink"),
        ("1 fallocate(3</d/f>, FALLOC_FL_INSERT_RANGE, 0, 4096) = 0", "moves bytes within f"),
        (r#"1 renameat2(AT_FDCWD</d>, "f", AT_FDCWD</d>, "g", RENAME_EXCHANGE) = 0"#, "exchanges f"),
    ] {
        let error = interpret_recording(format!("{START}{line}").as_bytes()).unwrap_err();
        assert!(error.contains(words), "{line}: {error}");
    }
}

#[test]
fn the_working_directory_moves_with_its_rename() {
    let lines = r#"1 mkdir("a", 0777) = 0
1 chdir("a") = 0
1 rename("/d/a", "/d/b") = 0
1 mkdir("c", 0777) = 0"#;
    assert!(interpret_recording(lines.as_bytes()).unwrap().find("b/c").is_some());
}

#[test]
fn a_file_without_a_name_is_no_change() {
    let trace = br#"1 open("/d", O_RDWR|O_TMPFILE, 0666) = 3</d/#1>(deleted)"#;
    assert_eq!(interpret_recording(trace).unwrap().end_of_changes(), None);
}

#[test]
fn each_seed_of_the_fuzzer_is_a_recording_and_no_part_of_one_panics() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/fuzz/seeds/recording");
    for entry in std::fs::read_dir(folder).unwrap() {
        let trace = std::fs::read(entry.unwrap().path()).unwrap();
        assert!(interpret_recording(&trace).unwrap().end_of_changes().is_some());
        for cut in 0..trace.len() {
            drop(interpret_recording(&[&trace[..cut], &trace[cut + 1..]].concat()));
        }
    }
}
