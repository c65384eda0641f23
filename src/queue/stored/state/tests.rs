//! Tests of the state alone.
//!
//! Invariant: a replay from a listing in parts gives the jobs of the writer, whatever happens between the parts.

use proptest::prelude::*;

use super::super::status::{Delay, Holder};
use super::*;

const DAY: u64 = 24 * 60 * 60 * 1000;
const NOW: u64 = 20_000 * DAY + 250;

fn empty() -> State {
    let mut state = State::default();
    state.finish_replay();
    state
}

fn job(id: u64, stage: Stage, label: Label<'_>) -> Event<'_> {
    let header =
        JobHeader { id, pushed_millis: NOW, status: Status { stage, ..Status::NEW }, is_copy: false };
    Event::Job { header, label, payload: b"" }
}

fn delayed(id: u64, millis: u64, priority: i8) -> Event<'static> {
    job(id, Stage::Delayed(Delay::lasting(NOW, millis)), Label { priority, key: b"" })
}

#[test]
fn a_long_delay_keeps_its_end_whatever_the_clock_does() {
    let mut state = empty();
    state.apply_all(&[delayed(0, 30 * DAY, 0), delayed(1, 30 * DAY + 1, 0)], 0);
    let end = NOW + 30 * DAY + 1;
    for (clock_millis, delayed) in
        [(NOW, 2), (0, 2), (31 * DAY, 1), (end + DAY, 0), (NOW, 1), (end - 1, 1), (end, 0)]
    {
        state.end_delays(clock_millis);
        assert_eq!(state.delayed_jobs(), delayed, "at {clock_millis}");
    }
}

#[test]
fn many_delays_end_in_steps_that_no_count_and_no_priority_shows() {
    let many = DELAYS_IN_A_STEP as u64 + 10;
    let mut state = empty();
    (0..many).for_each(|id| state.apply(&delayed(id, 5, 0), id));
    state.apply_all(&[delayed(many, 6, 1), delayed(many + 1, 7, 2)], many);
    state.end_delays(NOW + 6);
    for (wanted, ready) in [(500, DELAYS_IN_A_STEP - 1), (many, DELAYS_IN_A_STEP + 10)] {
        state.end_delays_for(wanted);
        assert_eq!(state.ready().level(0).unwrap().untried().count(), ready);
        assert_eq!(state.ready().highest_priority(i8::MAX), Some(1));
        assert_eq!((state.delayed_jobs(), state.first_due_millis()), (1, Some(NOW + 5)));
        assert!(matches!(state.tracked(many - 1).unwrap().status.stage, Stage::Due(_)));
    }
}

/// The records of one call on up to three jobs.
fn call(state: &State, action: u8, choice: u64) -> Vec<Event<'static>> {
    let next_id = state.totals.next_id;
    let new = next_id..=next_id + choice % 3;
    let exists = |id: &u64| state.tracked(*id).is_some() || state.backlog.run_with(*id).is_some();
    let old = (choice % (next_id + 1)..).take(3).filter(exists);
    let status =
        |id, stage| Event::Status(Tracked { id, offset: id, status: Status { stage, ..Status::NEW } });
    let running = Stage::Running(Holder { client: 1, take: 0, is_borrowed: false });
    match action {
        0 => new.map(|id| job(id, Stage::Waiting, Label::default())).collect(),
        1 => new.map(|id| job(id, Stage::Waiting, Label { priority: 3, key: b"key" })).collect(),
        2 => new.map(|id| delayed(id, choice * DAY, -1)).collect(),
        3 => old.map(|id| status(id, running)).collect(),
        4 => old
            .flat_map(|id| [status(id, Stage::Failed), Event::Reason { id, attempts: 0, text: "no" }])
            .collect(),
        5 => old.map(|id| status(id, Stage::Waiting)).collect(),
        _ => old.map(|id| Event::End { ids: id..id + 1, outcome: Outcome::Finished, job_bytes: 0 }).collect(),
    }
}

fn answers(state: &State) -> impl PartialEq + std::fmt::Debug {
    let ready = |priority| Some(Vec::from_iter(state.ready().level(priority)?.untried()));
    (
        Vec::from_iter(state.backlog.runs().flat_map(|run| run.ids.clone())),
        Vec::from_iter(state.table.iter_from(0).copied()),
        Vec::from_iter(state.tracked_before(40)),
        Vec::from_iter(state.reasons.before(u64::MAX)),
        [-1, 0, 3].map(ready),
        state.ids_with_hash_of(b"key"),
        (state.delayed_jobs(), state.next_delay_end(), state.jobs_of_client(1), state.totals.next_id),
    )
}

proptest! {
    #![proptest_config(crate::property::config(256, None))]

    #[test]
    fn a_listing_between_calls_gives_the_same_state(calls in prop::collection::vec((0..7u8, 0..90u64), 60)) {
        let mut writer = empty();
        let mut replayed = State::default();
        let mut unlisted = 0..0;
        for ((action, choice), step) in calls.into_iter().zip(0..) {
            if step == 30 {
                unlisted = 0..writer.totals.next_id;
                replayed = State::default();
            }
            if !unlisted.is_empty() {
                let enough_bytes = if step < 59 { choice / 2 + 1 } else { u64::MAX };
                let (items, ids) = part::encode(writer.items_from(unlisted.start), unlisted.clone(), enough_bytes);
                replayed.apply_part(&ids, &items).unwrap();
                unlisted.start = ids.end;
            }
            let events = call(&writer, action, choice);
            writer.apply_all(&events, step * 6);
            events.iter().zip(step * 6..).for_each(|(event, offset)| replayed.apply(event, offset));
        }
        replayed.finish_replay();
        prop_assert_eq!(answers(&replayed), answers(&writer));
    }
}
