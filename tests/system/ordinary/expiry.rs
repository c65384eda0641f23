//! With real threads and clocks, `max_age` needs no call of the program.

use std::path::Path;
use std::time::Duration;

use stonelog::{Durability, Log, Options, Retention};
use testkit::waits::until;

const SECRET: &[u8] = b"a secret";

fn for_a_second() -> Options {
    Options::new().retention(Retention::new().max_age(Duration::from_secs(1)))
}

fn await_expiry(directory: &Path, end: u64) {
    let is_empty = || Log::open_read_only(directory).is_ok_and(|log| log.offsets() == (end..end));
    until("the records have expired", is_empty);
    let has_secret = |bytes: Vec<u8>| bytes.windows(SECRET.len()).any(|part| part == SECRET);
    let files = || std::fs::read_dir(directory).unwrap().filter_map(|it| std::fs::read(it.ok()?.path()).ok());
    until("their bytes are gone", || !files().any(has_secret));
}

#[test]
fn the_record_of_an_idle_log_expires_even_if_it_was_never_synced() {
    let directory = tempfile::tempdir().unwrap();
    let log = for_a_second().durability(Durability::Manual).open(directory.path()).unwrap();
    for end in 1..=2 {
        log.append(SECRET).unwrap();
        await_expiry(directory.path(), end);
    }
}

#[test]
#[cfg(unix)]
fn an_idle_appender_takes_over_the_timer() {
    let directory = tempfile::tempdir().unwrap();
    let [owner, _idle] = [(); 2].map(|()| for_a_second().open_appender(directory.path()).unwrap());
    owner.append(SECRET).unwrap();
    owner.close().unwrap();
    await_expiry(directory.path(), 1);
}
