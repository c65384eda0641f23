//! Records that Apache Kafka would delete early, because their timestamps are old.

use std::time::Duration;

use super::broker::{Broker, Event};
use super::{Command, Load, Run, run};

const HOUR_MILLIS: i64 = 3_600_000;
/// The last record has no timestamp, so it shows the time of sending.
const AGES: [Duration; 4] =
    [Duration::from_secs(10), Duration::from_mins(29), Duration::from_mins(31), Duration::from_hours(24)];

fn with_ages(command: Command, retention_millis: Option<i64>, events: &[Event]) -> Run {
    let mut broker = Broker::new(1);
    broker.retention_millis = retention_millis;
    broker.events.extend(events);
    run(command, Load { ages: &AGES, ..Load::plain(1, 5, 8) }, broker)
}

/// Whether each of the records with an age has kept its timestamp.
fn have_kept(run: &Run) -> [bool; 4] {
    [0, 1, 2, 3].map(|number| run.broker.timestamps[&number] < run.broker.timestamps[&4])
}

#[test]
fn a_job_gets_the_time_of_sending_after_half_of_the_retention() {
    let cases = [
        (Some(HOUR_MILLIS), [true, true, false, false]),
        (Some(-1), [true; 4]),
        (None, [true, false, false, false]),
    ];
    for (retention_millis, expected) in cases {
        let run = with_ages(Command::Forward, retention_millis, &[]);
        assert_eq!(have_kept(&run), expected, "{retention_millis:?}");
        assert_eq!(run.messages.contains("the time of sending"), expected.contains(&false));
    }
}

#[test]
fn a_job_that_gets_too_old_during_an_outage_gets_it_too() {
    let run = with_ages(Command::Forward, Some(HOUR_MILLIS), &[Event::Silence; 8]);
    assert_eq!(have_kept(&run), [true, false, false, false]);
}

#[test]
fn produce_stops_at_the_first_line_that_is_too_old() {
    let run = with_ages(Command::Produce, Some(HOUR_MILLIS), &[]);
    assert_eq!((run.told.failed_line, run.broker.logs), (Some(2), vec![vec![0, 1]]));
    assert_eq!(with_ages(Command::Produce, Some(-1), &[]).told.failed_line, None);
}
