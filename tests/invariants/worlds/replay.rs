//! Replays one simulated run (a world). The input is the text that a failed test has printed. This
//! module also checks that each world is deterministic.

use stonelog::disk::sim::SimDisk;
use stonelog::internals::SimInternals;

use testkit::model::Model;
use testkit::op::Dice;
use testkit::op::{FaultKind, Op};
use testkit::run::{Setup, run};
use testkit::world::World;

/// Runs the world in `STONELOG_WORLD`.
#[test]
#[ignore = "needs the text of a world in STONELOG_WORLD"]
fn replay() {
    let text = std::env::var("STONELOG_WORLD").expect("set STONELOG_WORLD");
    let world: World = text.parse().unwrap();
    println!("replaying {world}");
    if let Err(why) = world.replay() {
        panic!("{why}");
    }
}

/// Runs worlds that failed in the past.
#[test]
fn previously_failing_worlds_pass() {
    let failed = [
        // A read failed while the log rebuilt an index. Because of this, the log reported an intact
        // record as damaged.
        "seed=39109 durability=interval segment=4096 ops=append:0,append:4200,fill:3,submit:0,fault:read:1,append:0,\
         fault:read:2,front:2 crash=",
        // To reserve space, the log wrote zeros at a wrong position. (This bug was added on
        // purpose.)
        "seed=0 durability=always segment=4096 ops=submit:33000,sync crash=",
        // A full segment was not sealed yet. Because of this, old records did not expire.
        "seed=0 durability=manual segment=4096 ops=append:1500,append:1500,retain crash=",
        // The test dropped a killed log, which then replaced an index of its successor.
        "seed=51669 durability=interval segment=65536 writes=mapped ops=batch:2:0,install,append:0,sync,cut:28183,\
         append:0,append:0,front:3,sync,append:0,append:0,append:0,reset:0,reset:0,append:0,sync,meta:0:0,append:0,\
         meta:0:0,fill:0,append:0,sync,append:1,meta:0:0,reopen,submit:4200,kill crash=",
        // Closing reported a lazy value that was lost before the disk healed. The test did not expect that.
        "seed=30630 durability=always segment=4096 sector=4096 in-order sync-names no-fallocate ops=fault:write:7,seal,\
         batch:4:181,fill:16,fault:write:3,append:0,lazy:1:177,submit:1411,retain,front:4,append:99,append:281,\
         append:1500,heal,meta:1:233,batch:4:89,front:0,reopen crash=",
        // A power cut tore the first MANIFEST, which then looked like another program's file.
        "seed=586 durability=manual segment=4096 journal sector=1 unwritten=stale ops= crash=19m:seeded:4",
        // Two power cuts during the creation left a word in LOCK, which then looked like another program's.
        "seed=52789 durability=manual segment=65536 journal sector=1 unwritten=stale \
         ops=kill,batch:5:140,append:4200,meta:0:130 crash=14:tear:1,29:seeded:2",
        // The test dropped a ticket when it looked for poison, so closing repeated a snapshot's error.
        "seed=2685 durability=manual segment=1048576 sector=4096 in-order unwritten=stale ops=snapshot:2:1,heal,\
         install,append:235,front:1,reopen,snapshot:2:1,front:6,append:63,backvalue:2:31,append:4200,fault:busy:4,\
         meta:1:157,fault:eintr:1,append:73,append:0,snapshot:1:0,heal,reopen crash=",
        // The commit of a submitted record fails between two calls. A seal succeeds without that record,
        // and an append gets its offset.
        "seed=10442 durability=always segment=1048576 unwritten=never ops=append:0,cut:36048,snapshot:6:0,reopen,\
         snapshot:6:0,fault:write:3,submit:33000,seal,append:1604 crash=",
        "seed=38157 durability=always segment=1048576 journal sector=1 in-order ops=back:1,submit:201,batch:3:292,\
         submit:0,fault:enospc:1,append:241 crash=",
        // A store in the journal's backlog gets a sync of its own, and then cannot be opened again.
        "seed=46601 durability=always segment=65536 journal in-order sync-names ops=append:4200,append:189,heal,\
         append:213,kill,lazy:0:68,append:157,append:0,append:277,snapshot:4:0,batch:2:366,lazy:1:1,append:216,\
         meta:2:179,snapshot:7:1,append:93,batch:5:180,back:3,front:8,meta:0:159,batch:3:291,submit:237,front:3,\
         back:8,fault:busy:4,append:4200,append:33000,install crash=",
        // A reset fails, and undoes the lazy value that it has taken along.
        "seed=13786 durability=always segment=4096 journal sector=4096 in-order no-fallocate unwritten=stale \
         ops=install,sync,snapshot:3:0,front:1,batch:5:190,append:57,fill:15,append:278,meta:2:249,submit:114,\
         lazy:1:198,batch:2:390,batch:4:135,heal,heal,fault:busy:1,reset:0,submit:152,meta:0:146 crash=",
        // The first write of a segment is rolled back, so the next commit has a base sector but no frame.
        "seed=17648 durability=always segment=4096 journal sector=4096 in-order sync-names no-fallocate \
         unwritten=never ops=batch:3:62,batch:3:279,append:4200,front:8,front:5,small:7,reset:7,lazy:0:54,\
         submit:215,snapshot:6:0,heal,heal,heal,batch:2:44,meta:1:21,snapshot:0:0,append:4200,fault:write:5,\
         append:4 crash=",
    ];
    for text in failed {
        let world: World = text.parse().unwrap();
        let mut replayed = 0;
        for world in with_later_steps(&world) {
            match world.replay() {
                Ok(()) => replayed += 1,
                Err(why) if why.contains(" came to mutation ") => {}
                Err(why) => panic!("{why}\n  replay: {}", world.command()),
            }
        }
        assert!(replayed > 0, "no run comes to the crash of {text}");
    }
}

/// Each write that the engine has gained since a world was found has moved its crash and its write faults.
/// So this also returns the world with those a few steps later.
fn with_later_steps(world: &World) -> Vec<World> {
    let shifted = |steps: u8| {
        let mut world = world.clone();
        for op in &mut world.ops {
            if let Op::Fault(FaultKind::Write | FaultKind::Full, nth) = op {
                *nth += steps;
            }
        }
        world.crashes.iter_mut().for_each(|crash| crash.mutation += u64::from(steps));
        world
    };
    let mut worlds: Vec<World> = (0..6).map(shifted).collect();
    worlds.dedup();
    worlds
}

#[test]
fn a_world_round_trips_through_text() {
    for text in [
        "seed=3 durability=manual segment=4096 ops=append:30,batch:3:40,submit:0,sync,front:9,back:4 crash=",
        "seed=0 durability=interval segment=8192 sector=4096 in-order sync-names no-fallocate unwritten=stale ops=backvalue:4:7,meta:1:2,reopen,kill,\
         cut:77,fault:sync:2,fault:enospc:1,fill:3,heal crash=12m:tear:3,15:process,99:seeded:4,7:nothing",
    ] {
        let world: World = text.parse().unwrap();
        assert_eq!(world.to_string(), text);
    }
}

/// The same seed gives the same I/O, step by step.
#[test]
fn a_world_is_deterministic() {
    let trace = |seed: u64| {
        let setup: World = format!("seed={seed} durability=manual").parse().unwrap();
        let setup = Setup { seed, ..setup.setup };
        let disk = SimDisk::new(seed);
        disk.record_trace(true);
        let _ = run(&setup, &disk, &Dice::new(seed).ops(30), &mut Model::default());
        disk.trace()
    };
    for seed in 0..6 {
        let (first, second) = (trace(seed), trace(seed));
        assert!(first.len() > 50);
        assert_eq!(first, second, "world {seed}");
    }
}
