//! A read-only log that nobody uses keeps no deleted file.

use std::time::{Duration, Instant};

use stonelog::{Log, Options};

use super::filesystem::{Filesystem, on};

const MIB: u64 = 1 << 20;

#[test]
fn an_idle_read_only_log_lets_deleted_files_go() {
    on(Filesystem::Tmpfs, 64, |place| {
        let used = || fs2::total_space(place).unwrap() - fs2::available_space(place).unwrap();
        let log = Options::new().segment_bytes(MIB).open(place).unwrap();
        for _ in 0..32 * 16 {
            log.append([7; 64 << 10]).unwrap();
        }
        let reader = Log::open_read_only(place).unwrap();
        assert!(reader.records(..).map(Result::unwrap).count() > 31 * 16);
        log.truncate_front(log.offsets().end).unwrap();
        // The limit is only there to end a failed test.
        let deadline = Instant::now() + Duration::from_secs(60);
        while used() > 8 * MIB {
            assert!(Instant::now() < deadline, "{} MiB are still in use", used() / MIB);
            std::thread::sleep(Duration::from_millis(20));
        }
        reader.refresh().unwrap();
        assert_eq!(reader.offsets(), log.offsets());
    });
}
