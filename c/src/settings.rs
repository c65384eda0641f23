//! Turns the options of C into those of a log, a queue or a push. All functions are pure.
//!
//! Invariant: an omitted option calls no setter, because a shared queue then keeps its stored value.

use std::ffi::c_int;
use std::time::Duration;

use stonelog::{AutoRepair, Durability, PushOptions, QueueOptions, ReadMode, Retention, WhenFull};

use crate::failure::Result;
use crate::numbers::*;
use crate::options::{Options, invalid};

trait Builder: Sized {
    fn with<T>(self, setter: fn(Self, T) -> Self, value: Option<T>) -> Self {
        value.into_iter().fold(self, setter)
    }
}

impl Builder for stonelog::Options {}
impl Builder for Retention {}
impl Builder for QueueOptions {}
impl Builder for PushOptions {}

pub struct LogSettings {
    pub options: stonelog::Options,
    pub is_read_only: bool,
}

pub fn of_log(given: &mut Options) -> Result<LogSettings> {
    use stonelog::Options as LogOptions;
    let read_mode = |is_buffered| if is_buffered { ReadMode::Buffered } else { ReadMode::Mapped };
    let options = LogOptions::new()
        .with(LogOptions::create_if_missing, given.take_switch(OPT_CREATE_IF_MISSING)?)
        .with(LogOptions::lock_timeout, given.take_time(OPT_LOCK_TIMEOUT_MS)?)
        .with(LogOptions::file_mode, file_mode(given)?)
        .with(LogOptions::durability, durability(given)?)
        .with(LogOptions::write_through, given.take_switch(OPT_WRITE_THROUGH)?)
        .with(LogOptions::auto_repair, auto_repair(given)?)
        .with(LogOptions::segment_bytes, given.take_u64(OPT_SEGMENT_BYTES)?)
        .with(LogOptions::max_record_bytes, given.take_u32(OPT_MAX_RECORD_BYTES)?)
        .with(LogOptions::save_space, given.take_switch(OPT_SAVE_SPACE)?)
        .with(LogOptions::read_mode, given.take_switch(OPT_BUFFERED_READS)?.map(read_mode))
        .retention(retention(given)?);
    Ok(LogSettings { options, is_read_only: given.take_switch(OPT_READ_ONLY)?.unwrap_or(false) })
}

pub fn of_queue(given: &mut Options) -> Result<QueueOptions> {
    Ok(QueueOptions::new()
        .with(QueueOptions::create_if_missing, given.take_switch(OPT_CREATE_IF_MISSING)?)
        .with(QueueOptions::lock_timeout, given.take_time(OPT_LOCK_TIMEOUT_MS)?)
        .with(QueueOptions::file_mode, file_mode(given)?)
        .with(QueueOptions::durability, durability_of_queue(given)?)
        .with(QueueOptions::auto_repair, auto_repair(given)?)
        .with(QueueOptions::shared, given.take_switch(OPT_SHARED)?)
        .with(QueueOptions::max_attempts, given.take_u32(OPT_MAX_ATTEMPTS)?)
        .with(QueueOptions::time_limit, given.take_time(OPT_TIME_LIMIT_MS)?)
        .with(QueueOptions::max_tracked_jobs, given.take_u64(OPT_MAX_TRACKED_JOBS)?)
        .with(|options, (bytes, when_full)| options.max_bytes(bytes, when_full), size(given)?)
        .with(|options, (first, longest)| options.backoff(first, longest), backoff(given)?))
}

pub fn of_push(given: &mut Options) -> Result<PushOptions> {
    let priority = given.take(OPT_PRIORITY, "a number from -128 to 127", |value| value.try_into().ok())?;
    Ok(PushOptions::new()
        .with(PushOptions::delay, given.take_time(OPT_DELAY_MS)?)
        .with(PushOptions::priority, priority)
        .with(PushOptions::key, given.take_key()))
}

fn needs<T>(option: c_int, other: &str) -> Result<T> {
    Err(invalid(option, format!("needs {other}. Set that too")))
}

fn file_mode(given: &mut Options) -> Result<Option<u32>> {
    let permissions = |value| u32::try_from(value).ok().filter(|mode| *mode <= 0o777);
    given.take(OPT_FILE_MODE, "permissions in octal, such as 0640", permissions)
}

fn durability(given: &mut Options) -> Result<Option<Durability>> {
    let durability = given.take(OPT_DURABILITY, "a STONELOG_DURABILITY_ name", |value| match value {
        DURABILITY_ALWAYS => Some(Durability::Always),
        DURABILITY_INTERVAL => Some(Durability::Interval(Duration::ZERO)),
        DURABILITY_MANUAL => Some(Durability::Manual),
        _ => None,
    })?;
    match (durability, given.take_time(OPT_SYNC_INTERVAL_MS)?) {
        (Some(Durability::Interval(_)), Some(interval)) => Ok(Some(Durability::Interval(interval))),
        (Some(Durability::Interval(_)), None) => needs(OPT_DURABILITY, "STONELOG_OPT_SYNC_INTERVAL_MS"),
        (_, Some(_)) => needs(OPT_SYNC_INTERVAL_MS, "STONELOG_DURABILITY_INTERVAL"),
        (durability, None) => Ok(durability),
    }
}

fn durability_of_queue(given: &mut Options) -> Result<Option<Durability>> {
    match durability(given)? {
        Some(Durability::Manual) => Err(invalid(
            OPT_DURABILITY,
            "is STONELOG_DURABILITY_MANUAL, which a queue does not have. Pass STONELOG_DURABILITY_INTERVAL",
        )),
        Some(Durability::Interval(Duration::ZERO | Duration::MAX)) => Err(invalid(
            OPT_SYNC_INTERVAL_MS,
            "of a queue is 0 or STONELOG_FOREVER. Pass 1 or more milliseconds, or STONELOG_DURABILITY_ALWAYS",
        )),
        durability => Ok(durability),
    }
}

fn auto_repair(given: &mut Options) -> Result<Option<AutoRepair>> {
    given.take(OPT_AUTO_REPAIR, "a STONELOG_REPAIR_ name", |value| match value {
        REPAIR_NEVER => Some(AutoRepair::Never),
        REPAIR_LOSSLESS => Some(AutoRepair::Lossless),
        REPAIR_ACCEPT_LOSS => Some(AutoRepair::AcceptLoss),
        _ => None,
    })
}

fn retention(given: &mut Options) -> Result<Retention> {
    let is_limit = |number: &u64| *number != u64::MAX;
    let ends = |time: &Duration| *time != Duration::MAX;
    Ok(Retention::new()
        .with(Retention::max_bytes, given.take_u64(OPT_RETAIN_BYTES)?.filter(is_limit))
        .with(Retention::max_age, given.take_time(OPT_RETAIN_MS)?.filter(ends))
        .with(Retention::max_records, given.take_u64(OPT_RETAIN_RECORDS)?.filter(is_limit))
        .with(Retention::max_held_bytes, given.take_u64(OPT_RETAIN_HELD_BYTES)?.filter(is_limit))
        .with(Retention::max_held_age, given.take_time(OPT_RETAIN_HELD_MS)?.filter(ends)))
}

fn size(given: &mut Options) -> Result<Option<(u64, WhenFull)>> {
    const WAIT: WhenFull = WhenFull::Wait(Duration::MAX);
    let Some(bytes) = given.take_u64(OPT_MAX_BYTES)? else {
        let dependent = [OPT_WHEN_FULL, OPT_FULL_TIMEOUT_MS].into_iter().find(|option| given.has(*option));
        return dependent.map_or(Ok(None), |option| needs(option, "STONELOG_OPT_MAX_BYTES"));
    };
    let when_full = given.take(OPT_WHEN_FULL, "a STONELOG_FULL_ name", |value| match value {
        FULL_WAIT => Some(WAIT),
        FULL_REFUSE => Some(WhenFull::Refuse),
        FULL_DROP_OLDEST => Some(WhenFull::DropOldest),
        _ => None,
    })?;
    match (when_full.unwrap_or(WAIT), given.take_time(OPT_FULL_TIMEOUT_MS)?) {
        (WhenFull::Wait(_), Some(timeout)) => Ok(Some((bytes, WhenFull::Wait(timeout)))),
        (_, Some(_)) => needs(OPT_FULL_TIMEOUT_MS, "STONELOG_FULL_WAIT"),
        (when_full, None) => Ok(Some((bytes, when_full))),
    }
}

fn backoff(given: &mut Options) -> Result<Option<(Duration, Duration)>> {
    match (given.take_time(OPT_BACKOFF_FIRST_MS)?, given.take_time(OPT_BACKOFF_LONGEST_MS)?) {
        (Some(_), None) => needs(OPT_BACKOFF_FIRST_MS, "STONELOG_OPT_BACKOFF_LONGEST_MS"),
        (None, Some(_)) => needs(OPT_BACKOFF_LONGEST_MS, "STONELOG_OPT_BACKOFF_FIRST_MS"),
        (first, longest) => Ok(first.zip(longest)),
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::*;

    const MS: Duration = Duration::from_millis(1);

    fn check<T: Debug>(read: fn(&mut Options) -> Result<T>, given: &[(c_int, i64)], expected: T) {
        let read = Options::read(Some(&Options::of(given)), "a test", read).ok();
        assert_eq!(format!("{read:?}"), format!("{:?}", Some(expected)));
    }

    #[test]
    fn each_option_of_a_log_reaches_its_setter() {
        let new = stonelog::Options::new;
        let retaining = |retention| new().retention(retention);
        let interval = [(OPT_DURABILITY, DURABILITY_INTERVAL), (OPT_SYNC_INTERVAL_MS, 7)];
        for (given, expected) in [
            (&[][..], new()),
            (&[(OPT_CREATE_IF_MISSING, 0)], new().create_if_missing(false)),
            (&[(OPT_LOCK_TIMEOUT_MS, FOREVER)], new().lock_timeout(Duration::MAX)),
            (&[(OPT_FILE_MODE, 0o640)], new().file_mode(0o640)),
            (&[(OPT_DURABILITY, DURABILITY_ALWAYS)], new()),
            (&[(OPT_DURABILITY, DURABILITY_MANUAL)], new().durability(Durability::Manual)),
            (&interval, new().durability(Durability::Interval(7 * MS))),
            (&[(OPT_WRITE_THROUGH, 1)], new().write_through(true)),
            (&[(OPT_AUTO_REPAIR, REPAIR_NEVER)], new()),
            (&[(OPT_AUTO_REPAIR, REPAIR_LOSSLESS)], new().auto_repair(AutoRepair::Lossless)),
            (&[(OPT_AUTO_REPAIR, REPAIR_ACCEPT_LOSS)], new().auto_repair(AutoRepair::AcceptLoss)),
            (&[(OPT_SEGMENT_BYTES, 7)], new().segment_bytes(7)),
            (&[(OPT_MAX_RECORD_BYTES, 7)], new().max_record_bytes(7)),
            (&[(OPT_SAVE_SPACE, 1)], new().save_space(true)),
            (&[(OPT_BUFFERED_READS, 1)], new()),
            (&[(OPT_BUFFERED_READS, 0)], new().read_mode(ReadMode::Mapped)),
            (&[(OPT_RETAIN_BYTES, 7)], retaining(Retention::new().max_bytes(7))),
            (&[(OPT_RETAIN_MS, 7)], retaining(Retention::new().max_age(7 * MS))),
            (&[(OPT_RETAIN_RECORDS, 7)], retaining(Retention::new().max_records(7))),
            (&[(OPT_RETAIN_HELD_BYTES, 7)], retaining(Retention::new().max_held_bytes(7))),
            (&[(OPT_RETAIN_HELD_MS, 7)], retaining(Retention::new().max_held_age(7 * MS))),
            (&[(OPT_RETAIN_BYTES, UNLIMITED), (OPT_RETAIN_MS, FOREVER)], new()),
        ] {
            check(|given| Ok(of_log(given)?.options), given, expected);
        }
    }

    #[test]
    fn each_option_of_a_queue_reaches_its_setter() {
        let new = QueueOptions::new;
        let size = (OPT_MAX_BYTES, 9);
        let interval = [(OPT_DURABILITY, DURABILITY_INTERVAL), (OPT_SYNC_INTERVAL_MS, 7)];
        for (given, expected) in [
            (&[][..], new()),
            (&[(OPT_CREATE_IF_MISSING, 0)], new().create_if_missing(false)),
            (&[(OPT_LOCK_TIMEOUT_MS, 7)], new().lock_timeout(7 * MS)),
            (&[(OPT_FILE_MODE, 0o640)], new().file_mode(0o640)),
            (&[(OPT_DURABILITY, DURABILITY_ALWAYS)], new()),
            (&interval, new().durability(Durability::Interval(7 * MS))),
            (&[(OPT_SHARED, 1)], new().shared(true)),
            (&[(OPT_AUTO_REPAIR, REPAIR_NEVER)], new().auto_repair(AutoRepair::Never)),
            (&[(OPT_MAX_BYTES, UNLIMITED)], new().max_bytes(u64::MAX, WhenFull::Wait(Duration::MAX))),
            (&[size, (OPT_FULL_TIMEOUT_MS, 7)], new().max_bytes(9, WhenFull::Wait(7 * MS))),
            (&[size, (OPT_WHEN_FULL, FULL_REFUSE)], new().max_bytes(9, WhenFull::Refuse)),
            (&[size, (OPT_WHEN_FULL, FULL_DROP_OLDEST)], new().max_bytes(9, WhenFull::DropOldest)),
            (&[(OPT_MAX_ATTEMPTS, UNLIMITED)], new().max_attempts(u32::MAX)),
            (&[(OPT_TIME_LIMIT_MS, 7)], new().time_limit(7 * MS)),
            (&[(OPT_MAX_TRACKED_JOBS, 700)], new().max_tracked_jobs(700)),
            (&[(OPT_BACKOFF_FIRST_MS, 7), (OPT_BACKOFF_LONGEST_MS, 9)], new().backoff(7 * MS, 9 * MS)),
        ] {
            check(of_queue, given, expected);
        }
    }
}
