//! Nodes start and crash while their settings declare topics.
//!
//! Invariant: the model never allows the declared retention for old records. So the judge sees any loss.

use tokio::time::sleep;

use super::cases::create;
use super::clients::admin::{Cleanup, RETENTION_BYTES};
use super::dice::{below, chance, millis};
use super::judge::Verdict;
use super::steps::{take, write};
use super::story::{Setup, Step};
use super::world::{World, address, seconds};
use super::{Variant, found, is_full, simulate};
use crate::topics::configs::Configs;
use crate::topics::declared::Declared;

const BY_SIZE: Cleanup = Cleanup { compacts: false, by_age: false, by_size: true };

async fn partitions(world: &World) -> Vec<String> {
    sleep(seconds(20)).await;
    world.client().metadata().await.unwrap().partitions.iter().map(|partition| partition.name()).collect()
}

/// The topic `a` exists, `b` is missing, and `c` has a log without a topic.
async fn story(world: &mut World) -> Verdict {
    found(world, 3, None).await?;
    create(world, &[], false).await;
    let node = world.nodes().remove(0);
    let orphan = async move { node.log("c-0").await.unwrap().append(b"old").await.unwrap() };
    world.tasks(1).unwrap().run(orphan).await.unwrap();
    let configs = Configs([("retention.bytes".to_string(), RETENTION_BYTES.to_string())].into());
    let declare =
        |name: &str| Declared { name: name.into(), partitions: 2, factor: Some(3), configs: configs.clone() };
    world.declared = ["a", "b", "c"].map(declare).into();
    ["b", "c"].into_iter().for_each(|name| world.model.borrow_mut().allow(name, BY_SIZE));
    for _ in 0..8 {
        let machine = 1 + below(3);
        world.crash(machine, chance(2));
        world.start(machine);
        sleep(millis(1, 500)).await;
    }
    assert_eq!(partitions(world).await, ["a-0", "b-0", "b-1"]);
    let warnings = world.warnings();
    assert!(
        warnings.contains("differs from the settings") && warnings.contains("log c-0 exists"),
        "{warnings}"
    );
    world.run(0, &format!("stonelogd delete-logs c-0 --server {}", address(1)), seconds(60)).await;
    assert_eq!(partitions(world).await, ["a-0", "b-0", "b-1", "c-0", "c-1"]);
    write(world).await;
    take(world, Step::Heal).await?;
    let mut client = world.client();
    client.metadata().await.unwrap();
    for (topic, cleanup) in [("a", Cleanup::default()), ("b", BY_SIZE), ("c", BY_SIZE)] {
        assert_eq!(client.cleanup(topic).await.unwrap(), cleanup, "{topic}");
    }
    Ok(())
}

#[test]
fn declared_topics_are_created_and_shorten_nothing() {
    for seed in 0..if is_full() { 50 } else { 1 } {
        let report = simulate(seed, &Setup::default(), &Variant::default(), |world| Box::pin(story(world)));
        assert_eq!(report.verdict, Ok(()), "seed {seed}: {}", report.history);
    }
}
