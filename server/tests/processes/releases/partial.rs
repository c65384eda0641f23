//! The files that a backup keeps of a damaged copy still give their records back.
//!
//! `tests/releases/make-partial` writes the data.

use rskafka::client::ClientBuilder;

use super::data::{record, unpack};
use super::topics::read;
use crate::server::{Server, stonelogd};

#[tokio::test]
async fn a_partial_copy_is_restored_only_on_request_and_then_repaired() {
    let home = unpack("388f363f-partial", "server");
    let run = |line: &str, code| {
        let done = stonelogd().args(line.split(' ')).current_dir(&home).output().unwrap();
        assert_eq!(done.status.code(), Some(code), "{line}: {done:?}");
    };
    run("restore backup --data new", 1);
    run("restore backup --data new --lost orders-0", 1);
    run("repair --data new --apply --accept-loss", 1);
    let data = home.path().join("new").display().to_string();
    let mut server = Server::new(1, &["--data", &data, "--retention-ms", "-1"]);
    server.start();
    server.wait();
    let client = ClientBuilder::new(vec![server.address.clone()]).build().await.unwrap();
    let found = read(&crate::records::leader_of(&client, "orders").await, 0..5).await;
    let values = found.into_iter().map(|(offset, record)| (offset, record.value));
    assert!(values.eq((0..5).map(|offset| (offset, Some(record(offset as u64).into())))));
}
