//! A sole node, whose wall clock jumps.

use std::time::Duration;

use stonelog::disk::Disk;
use tokio::time::sleep;

use crate::Retention;
use crate::tests::simulation::scene::SECOND;
use crate::tests::simulation::world::World;
use crate::tests::simulation::{PLAN, Plan, seeded};

const MINUTE_MILLIS: u64 = 60_000;

#[test]
fn a_jump_ahead_ages_no_record_also_after_a_power_cut() {
    seeded(1, async {
        let mut world = World::new(Plan { nodes: 1, idle: true, ..PLAN });
        world.boot(1);
        let log = world.machine(1).log().await;
        let first_after = async |world: &mut World, minutes: u64| {
            let machine = world.machine(1);
            machine.disk.set_now_millis(machine.disk.now_millis() + minutes * MINUTE_MILLIS);
            sleep(SECOND).await;
            machine.log().await.latest().await.unwrap().start
        };
        log.set_retention(Some(Retention::new().max_age(Duration::from_hours(1)))).await.unwrap();
        log.append("before").await.unwrap();
        assert_eq!(first_after(&mut world, 20).await, 0);
        let disk = &world.machine(1).disk;
        disk.jump_to_millis(disk.now_millis() + 10_000 * MINUTE_MILLIS);
        assert_eq!(first_after(&mut world, 10).await, 0);
        log.append("after").await.unwrap();

        world.crash(1, true);
        world.boot(1);
        for (minutes, first) in [(25, 0), (10, 1), (20, 1), (10, 2)] {
            assert_eq!(first_after(&mut world, minutes).await, first);
        }
        world.crash(1, false);
    });
}
