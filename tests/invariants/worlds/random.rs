//! Tests long random runs, called worlds. `proptest` chooses the operations, faults, full disks,
//! kills and power cuts of each world. The worlds use all durability modes and all kinds of
//! devices. If a world fails, proptest reduces this world to a short list of operations.

use proptest::prelude::*;
use proptest::sample::Index;
use stonelog::Durability;
use stonelog::disk::sim::{Capabilities, Loss, SimDisk, UnwrittenBytes};
use stonelog::internals::SimInternals;

use testkit::model::Model;
use testkit::one_fault::check_each_fault;
use testkit::op::{FaultKind, Op};
use testkit::property;
use testkit::run::{Setup, Writes, observe};
use testkit::world::{Crash, Fate, World, losses, promised, recover_and_check};

fn length() -> impl Strategy<Value = u16> {
    // For records of more than 32 KiB, the log reserves space by writing zeros.
    prop_oneof![12 => 0..300u16, 3 => Just(0u16), 3 => 1200..2000u16, 3 => Just(4200u16), 1 => Just(33_000u16)]
}

fn fault_kind() -> impl Strategy<Value = FaultKind> {
    prop::sample::select(vec![
        FaultKind::Read,
        FaultKind::Write,
        FaultKind::ShortWrite,
        FaultKind::Sync,
        FaultKind::FalseSync,
        FaultKind::SyncDir,
        FaultKind::Rename,
        FaultKind::Interrupted,
        FaultKind::Full,
        FaultKind::Busy,
        FaultKind::Busy,
    ])
}

fn op() -> impl Strategy<Value = Op> {
    prop_oneof![
        8 => length().prop_map(Op::Append),
        3 => (2..6u8, 0..400u16).prop_map(|(count, length)| Op::Batch(count, length)),
        5 => length().prop_map(Op::Submit),
        2 => Just(Op::Sync),
        2 => (0..9u8).prop_map(Op::TruncateFront),
        1 => (0..10u8).prop_map(Op::Reset),
        1 => Just(Op::Retain),
        2 => (0..9u8).prop_map(Op::TruncateBack),
        1 => (0..9u8, 0..250u8).prop_map(|(eighths, value)| Op::BackWithValue(eighths, value)),
        2 => (0..3u8, 0..250u8).prop_map(|(key, value)| Op::PutMeta(key, value)),
        1 => (0..3u8, 0..250u8).prop_map(|(key, value)| Op::PutLazy(key, value)),
        3 => (0..9u8, any::<bool>()).prop_map(|(eighths, truncates)| Op::Snapshot(eighths, truncates)),
        1 => Just(Op::Install),
        1 => Just(Op::Seal),
        2 => Just(Op::Reopen),
        1 => Just(Op::Kill),
        1 => any::<u16>().prop_map(Op::PowerCut),
        2 => (fault_kind(), 1..8u8).prop_map(|(kind, nth)| Op::Fault(kind, nth)),
        1 => prop_oneof![3 => (0..40u8).prop_map(Op::Fill), 1 => (0..40u8).prop_map(Op::SmallDisk)],
        2 => Just(Op::Heal),
    ]
}

fn setup() -> impl Strategy<Value = Setup> {
    let durability = prop::sample::select(vec![Durability::Always, Durability::Manual, Setup::interval()]);
    let segment = prop::sample::select(vec![4096u64, 8192, 65536, 1 << 20]);
    let sector = prop::sample::select(vec![512u64, 1, 4096]);
    let unwritten =
        prop::sample::select(vec![UnwrittenBytes::Zeros, UnwrittenBytes::Never, UnwrittenBytes::Stale]);
    (0..u64::from(u16::MAX), durability, segment, sector, any::<(bool, bool, bool)>(), unwritten).prop_map(
        |(
            seed,
            durability,
            segment_bytes,
            sector_bytes,
            (in_order, persists, fallocate),
            unwritten_bytes,
        )| {
            let mut capabilities = Capabilities::default();
            capabilities.sector_bytes = sector_bytes;
            capabilities.directory_operations_in_order = in_order;
            capabilities.file_sync_persists_entry = persists;
            capabilities.fallocate = fallocate;
            capabilities.unwritten_bytes = unwritten_bytes;
            Setup {
                seed,
                durability,
                writes: Writes::Buffered,
                segment_bytes,
                capabilities,
                has_journal: false,
            }
        },
    )
}

/// A log that writes through, or only flushes.
fn flushing_setup() -> impl Strategy<Value = Setup> {
    let durability = prop::sample::select(vec![Durability::Manual, Setup::interval()]);
    let writes = prop::sample::select(vec![Writes::Buffered, Writes::Through, Writes::Mapped]);
    (setup(), durability, writes, prop::bool::weighted(0.25)).prop_map(
        |(mut setup, durability, writes, shares)| {
            // Such a log would not map.
            setup.capabilities.fallocate |= writes == Writes::Mapped;
            Setup { durability, writes, has_journal: shares && writes != Writes::Mapped, ..setup }
        },
    )
}

fn flushing_op() -> impl Strategy<Value = Op> {
    prop_oneof![12 => op(), 4 => length().prop_map(Op::Append), 3 => Just(Op::Flush), 1 => Just(Op::Kill)]
}

/// Two random choices. The first choice is the time of a crash. The second choice is the data that
/// survives the crash.
type Blow = (Index, Index);

fn fates(pending: usize) -> Vec<Fate> {
    let power = losses(pending, 6).into_iter().map(Fate::Power);
    // Add `Fate::Process` twice, so that it is chosen often enough.
    power.chain(std::iter::repeat_n(Fate::Process, 2)).collect()
}

/// Runs a world, and crashes the simulated machine in the last third of the run. Then crashes the
/// recoveries too.
fn live_and_die(setup: Setup, ops: &[Op], blows: &[Blow]) -> Result<(), String> {
    let mut world = World { setup, ops: ops.to_vec(), crashes: Vec::new() };
    let mut model = Model::default();
    let mut moments = Vec::new();
    observe(&setup, &setup.disk(), ops, &mut model, 0, &mut |model, new| {
        moments.extend(new.into_iter().map(|moment| (moment, model.clone())));
        Ok(())
    })
    .map_err(|why| told(&world, &why))?;
    let Some(((when, how), again)) = blows.split_first() else { return Ok(()) };
    let (moment, model) = when.get(&moments);
    let crash = Crash::at(moment, *how.get(&fates(moment.disk.pending())));
    world.crashes.push(crash);
    let mut disk = crash.strike(moment);
    let mut expected = None;
    for (when, how) in again {
        let model = promised(model, &world.crashes);
        let recovered = recover_and_check(&setup, &disk.fork(), &model, expected.as_ref(), true)
            .map_err(|why| told(&world, &why))?;
        if matches!(crash.fate, Fate::Power(_)) {
            expected = expected.or(Some(recovered.found));
        }
        if recovered.moments.is_empty() {
            break;
        }
        let moment = when.get(&recovered.moments);
        let crash = Crash::at(moment, *how.get(&fates(moment.disk.pending())));
        world.crashes.push(crash);
        disk = crash.strike(moment);
    }
    recover_and_check(&setup, &disk, &promised(model, &world.crashes), expected.as_ref(), false)
        .map(drop)
        .map_err(|why| told(&world, &why))
}

/// The operations after which the file `WATERMARK` must be current.
fn undisturbed_op() -> impl Strategy<Value = Op> {
    let disturbs = |op: &Op| matches!(op, Op::PowerCut(_) | Op::Fault(..) | Op::Fill(_) | Op::SmallDisk(_));
    flushing_op().prop_map(move |op| if disturbs(&op) { Op::Sync } else { op })
}

/// Runs a world, kills it at one moment, and then damages each file in turn.
fn live_and_rot(setup: Setup, ops: &[Op], when: Index) -> Result<(), String> {
    let mut world = World { setup, ops: ops.to_vec(), crashes: Vec::new() };
    let mut moments = Vec::new();
    observe(&setup, &setup.disk(), ops, &mut Model::default(), 0, &mut |model, new| {
        // A kill cannot tear the one small write of that file.
        let whole = new.into_iter().filter(|moment| !moment.mid_write);
        moments.extend(whole.map(|moment| (moment, model.clone())));
        Ok(())
    })
    .map_err(|why| told(&world, &why))?;
    let (moment, model) = when.get(&moments);
    let kill = Crash::at(moment, Fate::Process);
    world.crashes.push(kill);
    check_each_fault(&setup, &kill.strike(moment), model).map_err(|why| told(&world, &why))
}

fn told(world: &World, why: &str) -> String {
    format!("{why}\n  replay: {}", world.command())
}

proptest! {
    #![proptest_config(ProptestConfig {
        max_shrink_iters: 20_000,
        ..property::config(188, Some(
            concat!(env!("CARGO_MANIFEST_DIR"), "/../proptest-regressions/worlds.txt")))
    })]

    #[test]
    fn random_worlds(
        setup in setup(),
        ops in prop::collection::vec(op(), 0..60),
        blows in prop::collection::vec(any::<(Index, Index)>(), 1..4),
    ) {
        if let Err(why) = live_and_die(setup, &ops, &blows) {
            return Err(TestCaseError::fail(why));
        }
    }

    #[test]
    fn random_worlds_that_flush(
        setup in flushing_setup(),
        ops in prop::collection::vec(flushing_op(), 0..60),
        blows in prop::collection::vec(any::<(Index, Index)>(), 1..4),
    ) {
        if let Err(why) = live_and_die(setup, &ops, &blows) {
            return Err(TestCaseError::fail(why));
        }
    }

    #[test]
    fn random_worlds_with_damage_after_a_kill(
        setup in prop_oneof![setup(), flushing_setup(), setup().prop_map(|it| Setup { has_journal: true, ..it })],
        ops in prop::collection::vec(undisturbed_op(), 0..30),
        when in any::<Index>(),
    ) {
        if let Err(why) = live_and_rot(setup, &ops, when) {
            return Err(TestCaseError::fail(why));
        }
    }

    #[test]
    fn random_worlds_with_a_journal(
        setup in setup(),
        ops in prop::collection::vec(op(), 0..60),
        blows in prop::collection::vec(any::<(Index, Index)>(), 1..4),
    ) {
        if let Err(why) = live_and_die(Setup { has_journal: true, ..setup }, &ops, &blows) {
            return Err(TestCaseError::fail(why));
        }
    }
}

#[test]
fn one_failed_read_does_not_make_a_journal_give_up_its_logs() {
    if testkit::skips_slow_test() {
        return;
    }
    for nth in 1..=4 {
        let text = format!(
            "seed=14222 durability=manual segment=8192 journal no-fallocate \
             ops=append:0,append:0,fault:read:{nth},backvalue:0:0,append:0,kill crash="
        );
        let World { setup, ops, .. } = text.parse().unwrap();
        let outcome =
            observe(&setup, &setup.disk(), &ops, &mut Model::default(), 0, &mut |model, moments| {
                for moment in moments {
                    let disk = Crash::at(&moment, Fate::Process).strike(&moment);
                    recover_and_check(&setup, &disk, model, None, false)?;
                }
                Ok(())
            });
        assert_eq!(outcome.err(), None, "read {nth}");
    }
}

/// Crashes one fixed world at every possible crash point. Checks that [`World::replay`] gives the
/// same result as [`live_and_die`].
#[test]
fn replaying_a_world_matches_the_original_run() {
    let text = "seed=7 durability=manual segment=4096 ops=append:1500,append:1500,submit:20,append:1500,\
                back:4,append:90,submit:30 crash=";
    let lived: World = text.parse().unwrap();
    let mut model = Model::default();
    let mut crashes = Vec::new();
    observe(&lived.setup, &lived.setup.disk(), &lived.ops, &mut model, 0, &mut |_, moments| {
        crashes.extend(moments.iter().map(|moment| {
            let crash = Crash::at(moment, Fate::Power(Loss::Seeded(moment.mutation)));
            (crash, crash.strike(moment).digest())
        }));
        Ok(())
    })
    .unwrap();
    assert!(crashes.len() > 60, "{}", crashes.len());
    for (crash, digest) in crashes {
        let world = World { crashes: vec![crash], ..lived.clone() };
        let again: World = world.to_string().parse().unwrap();
        assert_eq!(again, world);
        let look = |disk: &SimDisk| assert_eq!(disk.digest(), digest, "{world}");
        again.replay_from(look).unwrap_or_else(|why| panic!("{why}\n  replay: {}", world.command()));
    }
}
