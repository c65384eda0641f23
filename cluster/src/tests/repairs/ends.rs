//! A log that has lost its end looks like one that never got further. No command may take it for that.

use super::*;

#[tokio::test]
async fn without_a_witness_and_a_manifest_nothing_proves_the_end() {
    let [sim, _] = filled(0).await;
    cut_at(&sim, 195);
    sim.remove_file("/node/state/orders.witness").unwrap();
    sim.remove_file("/node/logs/orders/MANIFEST").unwrap();
    let report = repair(&sim, &accept());
    assert!(report.is_damaged && report.to_string().contains("Nothing proves the end"), "{report}");
    assert!(report.to_string().contains("--next-offset orders=N"), "{report}");

    let named = RepairOptions { next_offset: vec![("orders".to_string(), RECORDS)], ..accept() };
    assert!(repair(&sim, &named).is_changed);
    let node = Node::start(config(&sim)).await.unwrap();
    assert_eq!(gaps(&orders(&node).await, 0..RECORDS).await, [(190, RECORDS)]);
}

#[tokio::test]
async fn the_backup_of_a_log_without_its_end_is_not_whole() {
    let [sim, _] = filled(0).await;
    cut_at(&sim, 195);
    let error = offline::backup(&disk(&sim), "/node", "/backup").unwrap_err().to_string();
    assert!(error.contains("log orders"), "{error}");
    assert!(verify(&sim, "/backup").unwrap_err().contains("orders"));
    assert!(matches!(offline::restore(&disk(&sim), "/backup", "/new", None), Err(Error::Refused(_))));

    offline::restore_shares(&disk(&sim), [("/backup", None)], "/new", &["orders", NEIGHBOUR]).unwrap();
    assert!(repair(&sim, &RepairOptions { directory: "/new".into(), ..accept() }).is_changed);
    let node = Node::start(Config { directory: "/new".into(), ..config(&sim) }).await.unwrap();
    let log = orders(&node).await;
    assert_eq!(gaps(&log, 0..190).await, []);
    assert!(log.append("new").await.unwrap() >= RECORDS);
}

#[tokio::test]
async fn an_earlier_copy_does_not_make_the_newest_backup_whole() {
    let [sim, _] = filled(0).await;
    offline::backup(&disk(&sim), "/node", "/backup").unwrap();
    verify(&sim, "/backup").unwrap();
    cut_at(&sim, 195);
    offline::backup(&disk(&sim), "/node", "/backup").unwrap_err();
    assert!(verify(&sim, "/backup").unwrap_err().contains("orders"));

    offline::restore(&disk(&sim), "/backup", "/new", None).unwrap();
    offline::start_alone(&disk(&sim), "/new").unwrap();
    let node = Node::start(Config { directory: "/new".into(), ..config(&sim) }).await.unwrap();
    assert_eq!(gaps(&orders(&node).await, 0..RECORDS).await, []);
}

also_with_journal! {
    without_a_witness_and_a_manifest_nothing_proves_the_end,
    the_backup_of_a_log_without_its_end_is_not_whole,
    an_earlier_copy_does_not_make_the_newest_backup_whole,
}
