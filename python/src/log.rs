//! The log.
//!
//! Invariant: records arrive as `bytes`, which cannot change while the GIL is released.

use std::path::PathBuf;
use std::sync::Arc;

use pyo3::prelude::*;
use pyo3::pybacked::PyBackedBytes;
use stonelog::internals::LogInternals;
use stonelog::internals::manifest::edit::{MAX_META_BYTES, MAX_META_VALUE_BYTES};
use stonelog::{AutoRepair, Change, Durability, Error, Options, Oversized, Retention};

use crate::calls::{Deadline, blocking};
use crate::greenlets;
use crate::pending::Pending;
use crate::reading::{Consumer, Follower, Records};
use crate::records::Bytes;
use crate::slot::Slot;
use crate::snapshots::{Snapshot, SnapshotWriter};
use crate::units::{self, Micros, Offsets, Seconds, duration};
use crate::waiting::{on_own_thread, open_when_free, waiting};

/// The keyword arguments of `Log`, in a dictionary. `Appender` and `Streams` omit some.
#[derive(FromPyObject)]
#[pyo3(from_item_all)]
pub struct Settings {
    #[pyo3(default)]
    read_only: bool,
    create: bool,
    /// 0 means at each append, and infinity means only on request.
    #[pyo3(default)]
    sync_after: Seconds,
    #[pyo3(default)]
    write_through: bool,
    pub lock_timeout: Seconds,
    #[pyo3(default)]
    segment_bytes: Option<u64>,
    #[pyo3(default)]
    max_record_bytes: Option<u32>,
    file_mode: Option<u32>,
    #[pyo3(default)]
    max_bytes: Option<u64>,
    #[pyo3(default)]
    max_records: Option<u64>,
    #[pyo3(default)]
    max_age: Option<Seconds>,
    #[pyo3(default)]
    max_held_bytes: Option<u64>,
    #[pyo3(default)]
    max_held_age: Option<Seconds>,
    #[pyo3(default)]
    keep_after_snapshot: bool,
    #[pyo3(default)]
    repairs: bool,
    #[pyo3(default)]
    accepts_loss: bool,
}

#[derive(IntoPyObject)]
struct Repaired {
    lost: Vec<Offsets>,
    uncertain_from: Option<u64>,
    lost_values: bool,
    notes: Vec<String>,
    text: String,
}

pub fn auto_repair(repairs: bool, accepts_loss: bool) -> AutoRepair {
    match (repairs, accepts_loss) {
        (false, _) => AutoRepair::Never,
        (true, false) => AutoRepair::Lossless,
        (true, true) => AutoRepair::AcceptLoss,
    }
}

/// Calls a builder's method only if there is a value for it.
pub fn set<B, T>(builder: B, value: Option<T>, method: fn(B, T) -> B) -> B {
    match value {
        Some(value) => method(builder, value),
        None => builder,
    }
}

impl Settings {
    pub fn options(&self) -> Options {
        let durability = match self.sync_after {
            0.0 => Durability::Always,
            f64::INFINITY => Durability::Manual,
            seconds => Durability::Interval(duration(seconds)),
        };
        let auto_repair = auto_repair(self.repairs, self.accepts_loss);
        let mut options = Options::new().auto_repair(auto_repair);
        options = options.create_if_missing(self.create).durability(durability).retention(self.retention());
        options = options.write_through(self.write_through);
        options = set(options, self.segment_bytes, Options::segment_bytes);
        options = set(options, self.max_record_bytes, Options::max_record_bytes);
        set(options, self.file_mode, Options::file_mode)
    }

    fn retention(&self) -> Retention {
        let mut retention = Retention::new();
        retention = set(retention, self.max_bytes, Retention::max_bytes);
        retention = set(retention, self.max_records, Retention::max_records);
        retention = set(retention, self.max_age.map(duration), Retention::max_age);
        retention = set(retention, self.max_held_bytes, Retention::max_held_bytes);
        retention = set(retention, self.max_held_age.map(duration), Retention::max_held_age);
        if self.keep_after_snapshot { retention.keep_after_snapshot() } else { retention }
    }
}

/// A value of `None` removes its key.
type Values = Vec<(String, Option<PyBackedBytes>)>;

#[pyclass(frozen, module = "stonelog._native")]
pub struct Log {
    pub log: Arc<Slot<stonelog::Log>>,
    syncs_each_append: bool,
}

impl Log {
    /// An append without a sync is much faster than a switch to another greenlet.
    fn append_switches(&self, py: Python<'_>) -> PyResult<bool> {
        Ok(self.syncs_each_append && greenlets::can_switch(py)?)
    }

    fn change(&self, py: Python<'_>, mut change: Change, values: Values) -> PyResult<()> {
        self.log.call(py, move |log| {
            check_size(&values)?;
            for (key, value) in &values {
                change = match value {
                    Some(value) if log.is_own_value(key, value)? => return Err(reserved(key)),
                    Some(value) => change.put(key.as_str(), value.to_vec()),
                    None => change.remove(key.as_str()),
                };
            }
            log.change(change)
        })
    }
}

/// Refuses what no log could take before it is copied, because that copy may not fit into memory.
fn check_size(values: &Values) -> stonelog::Result<()> {
    let sizes = values.iter().filter_map(|(key, value)| Some((key.len(), value.as_ref()?.len())));
    let largest = sizes.clone().map(|(_, value)| value).max().unwrap_or(0);
    let total = sizes.map(|(key, value)| key + value).sum();
    let (what, bytes, limit) = if largest > MAX_META_VALUE_BYTES {
        (Oversized::Value, largest, MAX_META_VALUE_BYTES)
    } else if total > MAX_META_BYTES {
        (Oversized::AllValues, total, MAX_META_BYTES)
    } else {
        return Ok(());
    };
    Err(Error::TooLarge { what, bytes: bytes as u64, limit: limit as u64 })
}

/// Such a value would not be listed, and could act as a consumer that holds records for ever.
fn reserved(key: &str) -> Error {
    let why = format!(
        "the log would take this value of {key:?} for one of its own, such as a consumer. Choose another key"
    );
    Error::InvalidOption { option: "values", why }
}

/// The keys of the named values that are not the log's own.
fn keys_of_program(log: &stonelog::Log) -> stonelog::Result<Vec<String>> {
    let mut keys = Vec::new();
    for key in log.meta_keys("")? {
        if let Some(value) = log.meta(&key)?
            && !log.is_own_value(&key, &value)?
        {
            keys.push(key);
        }
    }
    Ok(keys)
}

#[pymethods]
impl Log {
    #[new]
    fn new(py: Python<'_>, directory: PathBuf, settings: Settings) -> PyResult<Log> {
        let options = settings.options();
        let open = move |slice| {
            let options = options.lock_timeout(slice);
            if settings.read_only { options.open_read_only(&directory) } else { options.open(&directory) }
        };
        let log = open_when_free(py, Deadline::after(duration(settings.lock_timeout)), open)?;
        Ok(Log {
            log: Slot::new(log, "the log is closed. Open it again"),
            syncs_each_append: settings.sync_after == 0.0,
        })
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let Some(log) = self.log.take_if_any() else { return Ok(()) };
        waiting(py, move || log.close())
    }

    fn repaired(&self, py: Python<'_>) -> PyResult<Option<Repaired>> {
        Ok(self.log.call(py, stonelog::Log::repaired)?.map(|repaired| Repaired {
            text: repaired.to_string(),
            lost: repaired.lost.into_iter().map(units::offsets).collect(),
            uncertain_from: repaired.uncertain_from,
            lost_values: repaired.lost_values,
            notes: repaired.notes,
        }))
    }

    fn acknowledge_repair(&self, py: Python<'_>) -> PyResult<()> {
        self.log.call(py, stonelog::Log::acknowledge_repair)
    }

    fn append(&self, py: Python<'_>, record: &[u8]) -> PyResult<u64> {
        if self.append_switches(py)? {
            let log = self.log.get()?;
            let record = record.to_vec();
            return on_own_thread(py, move || log.append(record));
        }
        self.log.call(py, |log| log.append(record))
    }

    fn append_batch(
        &self,
        py: Python<'_>,
        records: Vec<PyBackedBytes>,
        expected: Option<u64>,
    ) -> PyResult<Offsets> {
        let append = move |log: &stonelog::Log| match expected {
            Some(expected) => log.append_at(expected, &records),
            None => log.append_batch(&records),
        };
        if self.append_switches(py)? {
            let log = self.log.get()?;
            return on_own_thread(py, move || append(&log)).map(units::offsets);
        }
        self.log.call(py, append).map(units::offsets)
    }

    fn submit(
        &self,
        py: Python<'_>,
        records: Vec<PyBackedBytes>,
        expected: Option<u64>,
    ) -> PyResult<Pending> {
        let submit = self.log.call(py, |log| match expected {
            Some(expected) => Ok(log.submit_at(expected, &records)),
            None => Ok(log.submit_batch(&records)),
        })?;
        Ok(Pending::new(async move { submit.await?.await.map(units::offsets) }))
    }

    fn flush(&self, py: Python<'_>) -> PyResult<()> {
        let log = self.log.get()?;
        if self.append_switches(py)? {
            return on_own_thread(py, move || log.flush());
        }
        blocking(py, move || log.flush())
    }

    fn sync(&self, py: Python<'_>) -> PyResult<()> {
        let log = self.log.get()?;
        waiting(py, move || log.sync())
    }

    fn start_sync(&self, py: Python<'_>) -> PyResult<Pending> {
        self.log.call(py, stonelog::Log::start_sync).map(Pending::new)
    }

    fn refresh(&self, py: Python<'_>) -> PyResult<()> {
        self.log.call(py, stonelog::Log::refresh)
    }

    fn offsets(&self, py: Python<'_>) -> PyResult<Offsets> {
        self.log.call(py, |log| Ok(units::offsets(log.offsets())))
    }

    fn readable_from(&self, py: Python<'_>, offset: u64) -> PyResult<u64> {
        self.log.call(py, |log| Ok(log.readable_from(offset)))
    }

    fn read(&self, py: Python<'_>, offset: u64) -> PyResult<Bytes> {
        self.log.call(py, |log| log.read(offset)).map(Bytes)
    }

    fn records(
        &self,
        py: Python<'_>,
        start: Option<u64>,
        end: Option<u64>,
        reverse: bool,
    ) -> PyResult<Records> {
        use std::ops::Bound::{Excluded, Included, Unbounded};
        let range = (start.map_or(Unbounded, Included), end.map_or(Unbounded, Excluded));
        self.log.call(py, |log| Ok(Records::new(log.records(range), reverse)))
    }

    fn offset_at(&self, py: Python<'_>, time: Micros) -> PyResult<u64> {
        self.log.call(py, |log| log.offset_at(units::time(time)))
    }

    fn written_at(&self, py: Python<'_>, offset: u64) -> PyResult<Option<Micros>> {
        Ok(self.log.call(py, |log| log.written_at(offset))?.map(units::micros))
    }

    fn follow(&self, py: Python<'_>, start: Option<u64>) -> PyResult<Follower> {
        self.log.call(py, |log| Ok(Follower::new(log.follow(start.unwrap_or(log.offsets().start)))))
    }

    fn resume(&self, py: Python<'_>, position: &str) -> PyResult<Follower> {
        self.log.call(py, |log| Ok(Follower::new(log.resume(position.parse()?)?.follow())))
    }

    fn consumer(&self, py: Python<'_>, name: &str, outside: bool) -> PyResult<Consumer> {
        let open = if outside { stonelog::Log::outside_consumer } else { stonelog::Log::consumer };
        self.log.call(py, |log| open(log, name)).map(Consumer::new)
    }

    fn consumers(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        let consumers = self.log.call(py, stonelog::Log::consumers)?;
        Ok(consumers.into_iter().map(|consumer| consumer.name).collect())
    }

    fn put_values(&self, py: Python<'_>, values: Values) -> PyResult<()> {
        self.change(py, Change::values(), values)
    }

    fn truncate_front(&self, py: Python<'_>, offset: u64, values: Values) -> PyResult<()> {
        self.change(py, Change::truncate_front(offset), values)
    }

    fn truncate_back(&self, py: Python<'_>, end: u64, values: Values) -> PyResult<()> {
        self.change(py, Change::truncate_back(end), values)
    }

    fn retain(&self, py: Python<'_>) -> PyResult<Offsets> {
        self.log.call(py, stonelog::Log::retain).map(units::offsets)
    }

    fn value(&self, py: Python<'_>, key: &str) -> PyResult<Option<Vec<u8>>> {
        self.log.call(py, |log| log.meta(key))
    }

    fn keys(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        self.log.call(py, keys_of_program)
    }

    fn save_snapshot(&self, py: Python<'_>, offset: u64) -> PyResult<SnapshotWriter> {
        self.log.call(py, |log| log.save_snapshot(offset)).map(SnapshotWriter::new)
    }

    fn remove_snapshots(&self, py: Python<'_>) -> PyResult<()> {
        self.log.call(py, stonelog::Log::remove_snapshots)
    }

    fn load_snapshot(&self, py: Python<'_>) -> PyResult<(Option<Snapshot>, Records)> {
        let (snapshot, records) = self.log.call(py, stonelog::Log::load_snapshot)?;
        Ok((snapshot.map(Snapshot::new), Records::new(records, false)))
    }
}
