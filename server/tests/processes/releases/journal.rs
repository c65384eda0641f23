//! After a power cut, the journal of every release gives back the records that the stores lack.
//!
//! `tests/releases/make-journal` writes the data.

use std::path::Path;

use super::data::{record, since, unpack};
use super::topics::{partition, read};
use crate::raw::Raw;
use crate::server::{Server, stonelogd, until};

const RECORDS: i64 = 40;

fn run(home: &Path, line: &str, code: i32) {
    let done = stonelogd().args(line.split(' ')).current_dir(home).output().unwrap();
    assert_eq!(done.status.code(), Some(code), "{line}: {done:?}");
}

async fn has_everything(data: &Path) {
    // The golden offsets get older every day.
    let mut server =
        Server::new(1, &["--data", data.to_str().unwrap(), "--offsets-retention-days", "1000000"]);
    server.start();
    server.answers("/health?strict", 200);
    for topic in ["orders", "payments", "refunds"] {
        let found = read(&partition(&server, topic).await, 0..RECORDS).await;
        let values = found.into_iter().map(|(offset, record)| (offset, record.value));
        assert!(values.eq((0..RECORDS).map(|offset| (offset, Some(record(offset as u64).into())))));
        assert_eq!(Raw::to(&server).produce(topic, 0), (0, RECORDS));
    }
    assert_eq!(until("the offset is known", || Raw::to(&server).committed("orders")), RECORDS);
}

#[tokio::test]
async fn a_node_that_needs_its_journal_goes_on_in_place_and_after_a_restore() {
    for release in since("754884cf") {
        let home = unpack(&format!("{release}-journal"), "server");
        let home = home.path();
        std::fs::rename(home.join("data/journal"), home.join("away")).unwrap();
        run(home, "repair", 4);
        std::fs::rename(home.join("away"), home.join("data/journal")).unwrap();
        for line in ["repair", "backup saved", "verify saved", "restore saved --data restored"] {
            run(home, line, 0);
        }
        has_everything(&home.join("data")).await;
        has_everything(&home.join("restored")).await;
    }
}
