//! Writes what a release shares, with that release's own library: a queue among clients, and a journal among
//! logs. `make` builds it, and runs it twice.
//!
//! The first run closes nothing. `recovery/tests/releases/shared.rs` reads the data.

use std::path::Path;
use std::time::Duration;

use stonelog::internals::JournalInternals;
use stonelog::{Journal, Options, PushOptions, QueueOptions, WhenFull};

const HOUR: Duration = Duration::from_secs(3600);

/// Each job names its state. The file `queue.millis` gets the time.
fn write_queue(directory: &Path) {
    let shared = QueueOptions::new().shared(true);
    let sized = shared.clone().max_bytes(1 << 20, WhenFull::Refuse);
    let owner = sized.max_attempts(3).backoff(HOUR, 2 * HOUR).time_limit(5 * HOUR).open(directory).unwrap();
    let client = shared.open(directory).unwrap();
    let take = || client.take(Duration::ZERO).unwrap().unwrap();

    owner.push_batch(["done", "set aside", "pausing", "postponed", "running", "borrowed"]).unwrap();
    take().ack().unwrap();
    take().set_aside("no such address").unwrap();
    take().fail("the shop is down").unwrap();
    take().retry_after(24 * HOUR).unwrap();
    std::mem::forget(take());
    std::mem::forget(owner.borrow_batch(1, 100, Duration::ZERO).unwrap());
    client.push_with("reminder", &PushOptions::new().delay(48 * HOUR)).unwrap();
    client.cancel([client.push("cancelled").unwrap()]).unwrap();
    client.push("waiting").unwrap();

    let millis = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    std::fs::write(directory.with_extension("millis"), millis.to_string()).unwrap();
    std::mem::forget([owner, client]);
}

fn write_logs(home: &Path) {
    let journal = Journal::open(home.join("journal")).unwrap();
    let options = Options::new().segment_bytes(1 << 16).journal(&journal);
    let logs = ["a", "b", "c"].map(|name| options.clone().open(home.join(name)).unwrap());
    for offset in 0..40 {
        for log in &logs {
            log.append(format!("{:.<48}", format!("record {offset}"))).unwrap();
        }
    }
    std::mem::forget((logs, options, journal));
}

/// The journal moves the records of the logs that stay closed to its file `PARTS`.
fn open_only_the_journal(home: &Path) {
    let journal = Journal::open(home.join("journal")).unwrap();
    journal.shrink().unwrap();
    journal.close().unwrap();
    assert!(home.join("journal/PARTS").exists());
}

fn main() {
    let home = Path::new(&std::env::args().nth(1).unwrap()).join("shared");
    if home.exists() {
        return open_only_the_journal(&home);
    }
    std::fs::create_dir_all(&home).unwrap();
    write_queue(&home.join("queue"));
    write_logs(&home);
    // The golden files cannot hold a socket.
    std::fs::remove_file(home.join("queue/sharing/socket")).unwrap();
}
