//! Single cases: limits, a full disk, long rebuilds, and logs of other kinds.

use std::time::Duration;

use stonelog::disk::sim::{Fault, FaultError, Operation};
use stonelog::internals::{Importer, StoredEvent};
use stonelog::{Durability, Error, Expected, Options, Oversized, QueueOptions, Retention, Streams};
use testkit::DIRECTORY;
use testkit::common::{self, path};
use testkit::dice::Dice;

use super::model::Model;
use super::{damage_event, disk_of, machine_with, open, open_with, runs};
use crate::sharing::machine::{Machine, begin, poll};

/// Appends `count` events to `names` streams in turn, and lets the index settle.
fn fill(machine: &Machine, streams: &Streams, count: u64, names: u64) -> Model {
    let mut model = Model::default();
    let events =
        Vec::from_iter((0..count).map(|number| (format!("s{}", number % names), format!("<{number}>"))));
    for batch in events.chunks(count as usize / 10) {
        streams.append_all(batch.iter().map(|(stream, data)| (stream, Expected::Any, [data]))).unwrap();
    }
    events.iter().for_each(|(stream, data)| model.push(stream, data.as_bytes()));
    machine.pass(1000);
    model
}

fn closed(count: u64, names: u64) -> (Machine, Model) {
    let machine = Machine::new(1);
    let model = fill(&machine, &open(&machine).unwrap(), count, names);
    (machine, model)
}

#[test]
fn long_streams_and_many_names_span_pages_and_blocks() {
    let machine = Machine::new(1);
    let streams = open_with(&machine, 1 << 20).unwrap();
    fill(&machine, &streams, 12_000, 2).check(&streams, &mut Dice::new(1));
    assert!((1..6).contains(&runs(&disk_of(&machine)).len()));

    let names = Vec::from_iter((0..9000).map(|number| format!("n{number:04}")));
    streams.append_all(names.iter().map(|name| (name, 0, ["x"]))).unwrap();
    machine.pass(1000);
    assert!(streams.names("n").map(Result::unwrap).eq(names));
    assert_eq!(Vec::from_iter(streams.names("s").flatten()), ["s0", "s1"]);

    let mut events = streams.read("s1", 3..=200);
    let mut versions = [events.next(), events.next_back()].map(|it| it.unwrap().unwrap().version()).to_vec();
    versions.extend(events.map(|event| event.unwrap().version()));
    assert!(versions.into_iter().eq([3, 200].into_iter().chain(4..200)));
}

#[test]
fn a_flipped_bit_anywhere_in_a_run_costs_only_time() {
    let (machine, model) = closed(10, 3);
    let disk = disk_of(&machine);
    let [run, ..] = &runs(&disk)[..] else { panic!("there is no run") };
    for position in 0..disk.read_file(run).unwrap().len() as u64 {
        let machine = machine_with(disk.fork());
        disk_of(&machine).flip_bit(run, position, (position % 8) as u8).unwrap();
        model.check(&open(&machine).unwrap(), &mut Dice::new(position));
    }
}

#[test]
fn an_opening_keeps_the_runs() {
    let (machine, model) = closed(100, 7);
    let before = runs(&disk_of(&machine));
    model.check(&open(&machine).unwrap(), &mut Dice::new(1));
    assert!(!before.is_empty() && runs(&disk_of(&machine)) == before);
}

#[test]
fn a_call_outlasts_a_long_rebuild_but_not_a_frozen_owner() {
    for is_frozen in [false, true] {
        let (machine, _) = closed(200, 1);
        let disk = disk_of(&machine);
        runs(&disk).iter().for_each(|run| disk.remove_file(run).unwrap());
        let [_owner, client] = [(); 2].map(|()| open(&machine).unwrap());
        let start = machine.clock();
        let mut version = begin(client.version_async("s0"));
        let outcome = loop {
            machine.state().clock += 300;
            if is_frozen && machine.clock() == start + 3000 {
                machine.freeze(1, 60_000);
            }
            machine.turn();
            if let std::task::Poll::Ready(outcome) = poll(version.as_mut()) {
                break outcome;
            }
        };
        assert!(machine.clock() > start + 12_000);
        assert!(
            matches!((is_frozen, &outcome), (false, Ok(200)) | (true, Err(Error::Unanswered { .. }))),
            "{outcome:?}"
        );
    }
}

#[test]
fn appends_fail_while_no_run_can_be_written() {
    let machine = Machine::new(1);
    let streams = open_with(&machine, 16_384).unwrap();
    for version in 0..5 {
        streams.append("a", version, ["x"]).unwrap();
    }
    let disk = disk_of(&machine);
    for nth in 1..500 {
        disk.inject(Fault::Error { operation: Operation::CreateDir, nth, error: FaultError::StorageFull });
    }
    // That fills 16 tables of 8 events.
    for version in 5..128 {
        streams.append("a", version, ["x"]).unwrap();
    }
    common::no_space(streams.append("a", 128, ["x"]));
    assert_eq!(streams.read("a", ..).flatten().count(), 128);
    disk.clear_faults();
    assert_eq!(streams.append("a", 128, ["x"]).unwrap(), 128..129);
}

#[test]
fn damage_that_no_run_covers_stops_only_the_answers_that_it_could_change() {
    let machine = Machine::new(1);
    let streams = open(&machine).unwrap();
    for (stream, data) in
        [("early", "first"), ("hit", "second"), ("hit", "third"), ("late", &"x".repeat(4000))]
    {
        streams.append(stream, Expected::Any, [data]).unwrap();
    }
    streams.close().unwrap();
    let disk = disk_of(&machine);
    damage_event(&disk, b"second");
    runs(&disk).iter().for_each(|run| disk.remove_file(run).unwrap());
    for _ in 0..2 {
        let streams = open(&machine).unwrap();
        for stream in ["early", "absent"] {
            assert_eq!(common::damage(streams.version(stream)).offsets, Some(1..2));
            common::damage(streams.append(stream, Expected::Any, ["x"]));
        }
        common::damage(streams.names("").next().unwrap());
        assert_eq!(streams.read("early", ..=1).flatten().count(), 1);
        assert!(matches!(Vec::from_iter(streams.read("hit", ..))[..], [Err(Error::Damaged(_)), Ok(_)]));
        streams.append("late", Expected::Any, ["x"]).unwrap();
    }
}

#[test]
fn a_repeated_version_hides_the_earlier_events_in_any_layer() {
    for segment_bytes in [4096, 8192, 1 << 20] {
        let machine = Machine::new(1);
        let mut importer = Importer::begin(&common::options(&disk_of(&machine)), DIRECTORY, 0).unwrap();
        for (offset, version) in (0..).zip([1, 2, 3, 4, 5, 2, 3, 4, 7, 3, 6, 7]) {
            let event = StoredEvent { append_id: offset, nanos: 0, version, stream: "a", data: b"" };
            importer.push(offset, true, &event.encode().unwrap()).unwrap();
        }
        importer.finish(0).unwrap();
        assert!(common::options(&disk_of(&machine)).open(DIRECTORY).is_err());
        let streams = open_with(&machine, segment_bytes).unwrap();
        for _ in 0..2 {
            let read = streams.read("a", ..).map(|item| match item {
                Err(Error::LostEvents { versions, .. }) => Err(versions),
                event => Ok(event.unwrap().offset()),
            });
            assert_eq!(Vec::from_iter(read), [Ok(0), Ok(5), Ok(9), Err(4..6), Ok(10), Ok(11)]);
            machine.pass(1000);
        }
    }
}

#[test]
fn an_append_over_several_streams_is_checked_as_a_whole() {
    let machine = Machine::new(1);
    let streams = open(&machine).unwrap();
    let parts = [("a", 0, vec!["1"]), ("b", 0, vec!["2", "3"]), ("a", 1, vec!["4"]), ("guard", 0, vec![])];
    assert_eq!(streams.append_all(parts).unwrap(), 0..4);
    let error = streams.append_all([("a", 2, vec!["5"]), ("b", 1, vec![])]).unwrap_err();
    assert!(
        error.to_string().contains(r#"the stream "b" has version 2, but the append expected 1"#),
        "{error}"
    );
    assert_eq!(Vec::from_iter(streams.names("").flatten()), ["a", "b"]);
    assert!(streams.read_all(..).flatten().map(|it| it.ends_batch()).eq([false, false, false, true]));
}

#[test]
fn input_beyond_a_limit_is_refused() {
    let machine = Machine::new(1);
    let streams =
        Options::new().max_record_bytes(1 << 20).disk(machine.spawn()).open_streams(DIRECTORY).unwrap();
    let what_of = |error| match error {
        Some(Error::TooLarge { what, .. }) => what,
        other => panic!("{other:?}"),
    };
    let name = "é".repeat(128);
    let data = vec![0; (1 << 20) + 1];
    assert_eq!(what_of(streams.append(&name, 0, ["x"]).err()), Oversized::StreamName);
    assert_eq!(what_of(streams.version(&name).err()), Oversized::StreamName);
    assert_eq!(what_of(streams.read(&name, ..).next_back().unwrap().err()), Oversized::StreamName);
    assert_eq!(what_of(streams.names(&name).next().unwrap().err()), Oversized::StreamName);
    assert_eq!(what_of(streams.append("a", 0, [&data]).err()), Oversized::Event);
    assert_eq!(what_of(streams.append("a", 0, vec![&data[1..]; 10_000]).err()), Oversized::Append);
    assert!(streams.append("", 0, ["x"]).unwrap_err().to_string().contains("its name is empty"));
    assert_eq!(streams.append(&"n".repeat(255), 0, [&data[1..]]).unwrap(), 0..1);

    let weaker = [
        Options::new().durability(Durability::Manual),
        Options::new().retention(Retention::new().max_records(5)),
        Options::new().write_through(true),
        Options::new().verify_reads(false),
    ];
    for options in weaker {
        assert!(matches!(
            options.disk(machine.spawn()).open_streams(DIRECTORY),
            Err(Error::InvalidOption { .. })
        ));
    }
}

#[test]
fn a_follower_refuses_a_position_of_other_events() {
    let [one, other] = [1, 2].map(Machine::new);
    let [streams, strangers] = [&one, &other].map(|machine| open(machine).unwrap());
    let foreign = streams.resume(strangers.follow(0).position()).wait(Duration::ZERO);
    assert!(matches!(foreign, Err(Error::PositionMismatch { .. })), "{foreign:?}");
    assert!(matches!(streams.follow(1).wait(Duration::ZERO), Err(Error::OutOfRange { offset: 1, .. })));

    let mut follower = streams.follow(0);
    let next = begin(follower.next());
    one.pass(60_000);
    streams.close().unwrap();
    assert!(one.finish(next).is_none());
}

#[test]
fn streams_do_not_mix_with_a_log_or_a_queue() {
    let says = |error: Option<Error>, words| {
        assert!(error.as_ref().unwrap().to_string().contains(words), "{error:?}")
    };
    let machine = Machine::new(1);
    open(&machine).unwrap().close().unwrap();
    let disk = disk_of(&machine);
    assert_eq!(disk.read_file(path("MANIFEST")).unwrap()[8..12], 6u32.to_le_bytes());
    says(common::options(&disk).open(DIRECTORY).err(), "has streams");
    says(Options::new().disk(machine.spawn()).open_appender(DIRECTORY).err(), "has streams");
    says(machine.try_open(QueueOptions::new()).err(), "has streams");

    let machine = Machine::new(1);
    common::open(&disk_of(&machine)).append("plain").unwrap();
    let before = common::files(&disk_of(&machine));
    says(open(&machine).err(), "not streams");
    assert_eq!(common::files(&disk_of(&machine)), before);

    let machine = Machine::new(1);
    machine.open().close().unwrap();
    says(open(&machine).err(), "not streams");
}
