//! The system limits the number of memory maps and the address space of a process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use stonelog::disk::OsDisk;
use stonelog::{Durability, Log, Options, ReadMode};

use testkit::alone::alone;
use testkit::waits::until_other_threads_sleep;

const RECORD: usize = 8 << 10;

fn options() -> Options {
    Options::new().segment_bytes(1 << 20).durability(Durability::Manual).read_mode(ReadMode::Mapped)
}

fn filled(place: &std::path::Path, segments: u64) -> Log {
    let log = options().open(place.join("log")).unwrap();
    for offset in 0..segments * 128 {
        log.append(vec![offset as u8; RECORD]).unwrap();
    }
    log.sync().unwrap();
    log.close().unwrap();
    drop(log);
    options().open(place.join("log")).unwrap()
}

/// Limits the address space, like `ulimit -v`. The process can use `more` bytes in addition to its
/// present size.
fn limit_address_space(more: u64) {
    let status = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = status.split(' ').next().unwrap().parse().unwrap();
    let maximum = getrlimit(Resource::As).maximum;
    setrlimit(Resource::As, Rlimit { current: Some(pages * 4096 + more), maximum }).unwrap();
}

fn read_some(log: &Log, state: &mut u64) {
    for _ in 0..2000 {
        *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let offset = (*state >> 33) % log.offsets().end;
        assert_eq!(log.read(offset).unwrap()[..], [offset as u8; RECORD]);
    }
    for record in log.records(..) {
        let record = record.unwrap();
        assert_eq!(record[..], [record.offset() as u8; RECORD]);
    }
}

/// Returns how many stores of the log are mapped in this process.
fn store_maps() -> usize {
    std::fs::read_to_string("/proc/self/maps").unwrap().matches(".store").count()
}

#[test]
fn the_log_works_under_an_address_space_limit() {
    alone(|place| {
        let log = filled(place, 48);
        // Wait until the threads of the log have started, because starting them needs memory.
        until_other_threads_sleep();
        limit_address_space(24 << 20);
        let mut state = 1;
        read_some(&log, &mut state);
        assert!((1..30).contains(&store_maps()), "{}", store_maps());
        // The log still accepts records.
        log.append(b"more").unwrap();
        log.sync().unwrap();
    });
}

#[test]
fn memory_maps_are_limited_and_held_records_stay_mapped() {
    alone(|place| {
        OsDisk::set_max_maps(16);
        let log = filled(place, 48);
        let held: Vec<_> = (0..6).map(|segment| log.read(segment * 128).unwrap()).collect();
        let mut state = 1;
        read_some(&log, &mut state);
        assert!((1..=32).contains(&store_maps()), "{}", store_maps());
        log.truncate_front(log.offsets().end - 1).unwrap();
        log.close().unwrap();
        drop(log);
        for record in held {
            assert_eq!(record[..], [record.offset() as u8; RECORD]);
        }
    });
}

/// If there is too little memory for a batch, the append returns an error. The process continues.
#[test]
fn a_large_batch_without_memory_is_refused() {
    alone(|place| {
        let log = options().open(place.join("log")).unwrap();
        log.append(b"first").unwrap();
        // The allocator may have reserved some memory for this thread. The batch needs more memory
        // than that.
        let batch = vec![vec![7u8; 4 << 20]; 17];
        limit_address_space(512 << 10);
        let error = log.append_batch(&batch).unwrap_err();
        assert!(error.to_string().contains("no memory left"), "{error}");
        log.append(b"second").unwrap();
        limit_address_space(128 << 20);
        assert_eq!(log.append_batch(&batch).unwrap(), 2..19);
    });
}

/// The sizes of the writable maps of stores.
fn windows() -> Vec<u64> {
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
    let size = |line: &str| {
        let (start, end) = line.split(' ').next().unwrap().split_once('-').unwrap();
        u64::from_str_radix(end, 16).unwrap() - u64::from_str_radix(start, 16).unwrap()
    };
    maps.lines().filter(|line| line.contains(" rw-s ") && line.ends_with(".store")).map(size).collect()
}

#[test]
fn a_window_fits_its_segment_and_is_freed_like_other_maps() {
    alone(|_| {
        // Not every filesystem gives a writable map, but tmpfs does.
        let Ok(place) = tempfile::tempdir_in("/dev/shm") else {
            return testkit::skip("tmpfs", "there is no /dev/shm");
        };
        let sealed = filled(place.path(), 12);
        let open_busy = |number: u32| {
            let log = options().write_through(true).open(place.path().join(number.to_string())).unwrap();
            let is_copy = |_: &u32| {
                let before = log.stats().writes;
                log.append([1; RECORD]).unwrap();
                log.stats().writes == before
            };
            assert!((0..1000).any(|attempt| is_copy(&attempt)), "log {number} never copies");
            log
        };
        let mut logs: Vec<Log> = (0..12).map(open_busy).collect();
        assert!(windows().len() > 8 && windows().iter().all(|bytes| *bytes <= 1 << 20), "{:?}", windows());

        // A new map first brings the others down to the limit.
        OsDisk::set_max_maps(4);
        logs.extend((12..16).map(open_busy));
        assert!(windows().len() <= 5, "a new window has freed no idle ones: {:?}", windows());
        read_some(&sealed, &mut 1);
        assert!(windows().len() < 5, "the reads have freed no idle windows");
        logs.iter().for_each(|log| _ = log.append("more").unwrap());
    });
}
