//! Creating topics. `../clients/test_admin.py` has the other requests about topics and configs.

use crate::raw::{Raw, string};
use crate::server::{Server, until};

/// Sends one `CreateTopics`. Each topic gets one partition and these configs. Returns the codes.
fn create(server: &Server, names: &[String], configs: &[(&str, &str)]) -> Vec<i16> {
    let array = |items: Vec<Vec<u8>>| [(items.len() as i32).to_be_bytes().to_vec(), items.concat()].concat();
    let configs = array(configs.iter().map(|(name, value)| [string(name), string(value)].concat()).collect());
    let topic = |name: &String| [&string(name)[..], &[0, 0, 0, 1, 0, 1, 0, 0, 0, 0], &configs].concat();
    let request = [array(names.iter().map(topic).collect()), vec![0, 1, 0, 0, 0]].concat();
    let answer = Raw::to(server).call(19, 2, &request).unwrap();
    let mut rest = &answer[8..];
    let code = |name: &String| {
        let [code, message] =
            [2, 4].map(|at| i16::from_be_bytes(*rest[at + name.len()..].first_chunk().unwrap()));
        rest = &rest[6 + name.len() + message.max(0) as usize..];
        code
    };
    names.iter().map(code).collect()
}

/// The syncs of the registry and of the catalogue.
fn shared_syncs(server: &Server) -> u32 {
    let page = until("the metrics come", || server.http("GET /metrics", ""));
    let counts = page.lines().filter(|line| line.starts_with("stonelog_sync_seconds_count"));
    let shared = counts.filter(|line| line.contains("/stonelogd\"") || line.contains("/_catalogue\""));
    shared.map(|line| line.rsplit(' ').next().unwrap().parse::<u32>().unwrap()).sum()
}

#[test]
fn the_topics_of_one_request_share_their_syncs() {
    let server = Server::alone(&[]);
    let (names, before): (Vec<_>, _) =
        ((0..32).map(|index| format!("t{index}")).collect(), shared_syncs(&server));
    let codes = create(&server, &names, &[]);
    // On a busy machine, the answer can come before the logs have started.
    assert!(codes.iter().all(|code| [0, 6, 7].contains(code)), "{codes:?}");
    until("all topics take records", || {
        names.iter().all(|name| Raw::to(&server).produce(name, 0).0 == 0).then_some(())
    });
    let syncs = shared_syncs(&server) - before;
    assert!((3..32).contains(&syncs), "{syncs}");
    assert_eq!(create(&server, &names[..2], &[("cleanup.policy", "compact")]), [36, 36]);
}
