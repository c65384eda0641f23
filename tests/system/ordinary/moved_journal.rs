//! Somebody moves a shared journal while it is in use.

use std::fs;
use std::path::Path;

use stonelog::internals::JournalInternals;
use stonelog::{Error, Journal, Log, Options};

fn linked_log(data: &Path) -> (Journal, Log) {
    let journal = Journal::open(data.join("journal")).unwrap();
    journal.share_always();
    let log = Options::new().journal(&journal).open(data.join("log")).unwrap();
    // The version of a MANIFEST with a link.
    while fs::read(data.join("log/MANIFEST")).unwrap()[8] != 3 {
        log.append("before").unwrap();
    }
    (journal, log)
}

#[test]
fn a_journal_that_was_moved_away_begins_again_and_the_old_one_proves_nothing() {
    let data = tempfile::tempdir().unwrap();
    let path = |name: &str| data.path().join(name);
    let (journal, log) = linked_log(data.path());
    fs::rename(path("journal"), path("away")).unwrap();
    journal.shrink().unwrap();
    log.append("after").unwrap();
    assert_eq!(Log::open_read_only(path("log")).unwrap().offsets(), log.offsets());

    journal.close().unwrap();
    fs::remove_dir_all(path("journal")).unwrap();
    fs::rename(path("away"), path("journal")).unwrap();
    assert!(matches!(Log::open_read_only(path("log")), Err(Error::Damaged(_))));
}

#[test]
fn a_journal_that_has_moved_with_its_logs_goes_on() {
    let home = tempfile::tempdir().unwrap();
    let path = |name: &str| home.path().join(name);
    let (journal, log) = linked_log(&path("old"));
    fs::rename(path("old"), path("new")).unwrap();
    journal.shrink().unwrap();
    log.append("after").unwrap();
    assert_eq!(Log::open_read_only(path("new/log")).unwrap().offsets(), log.offsets());
    assert!(!path("old").exists());
}
