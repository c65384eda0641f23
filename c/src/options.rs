//! Collects options by their numbers. `settings` turns them into those of the library.
//!
//! Invariant: no option is ignored. A call fails if it leaves one unused, or if a setter has failed.

use std::collections::BTreeMap;
use std::ffi::{c_int, c_void};
use std::fmt::Display;
use std::time::Duration;

use crate::call::{call, free};
use crate::failure::{Error, Failure, Result};
use crate::numbers;
use crate::pointers::{Out, bytes, required};
use crate::units::duration;

macro_rules! named {
    ($($option:ident)*) => { &[$((numbers::$option, concat!("STONELOG_", stringify!($option)))),*] };
}

const NAMES: &[(c_int, &str)] = named! {
    OPT_CREATE_IF_MISSING OPT_LOCK_TIMEOUT_MS OPT_FILE_MODE OPT_READ_ONLY OPT_DURABILITY
    OPT_SYNC_INTERVAL_MS OPT_AUTO_REPAIR OPT_SEGMENT_BYTES OPT_MAX_RECORD_BYTES OPT_SAVE_SPACE
    OPT_BUFFERED_READS OPT_RETAIN_BYTES OPT_RETAIN_MS OPT_RETAIN_RECORDS OPT_RETAIN_HELD_BYTES
    OPT_RETAIN_HELD_MS OPT_SHARED OPT_MAX_BYTES OPT_WHEN_FULL OPT_FULL_TIMEOUT_MS OPT_MAX_ATTEMPTS
    OPT_TIME_LIMIT_MS OPT_MAX_TRACKED_JOBS OPT_BACKOFF_FIRST_MS OPT_BACKOFF_LONGEST_MS OPT_DELAY_MS
    OPT_PRIORITY OPT_KEY OPT_WRITE_THROUGH
};

fn name_of(option: c_int) -> Result<&'static str> {
    let known = NAMES.iter().find(|(number, _)| *number == option);
    known.map(|(_, name)| *name).ok_or_else(|| {
        let version = env!("CARGO_PKG_VERSION");
        Failure::invalid(format!(
            "Stonelog {version} has no option {option}. Pass a STONELOG_OPT_ name, or upgrade the library"
        ))
    })
}

pub fn invalid(option: c_int, why: impl Display) -> Failure {
    name_of(option).map_or_else(|unknown| unknown, |name| Failure::invalid(format!("{name} {why}")))
}

/// A call works on a copy, and takes out each option that it uses.
#[derive(Clone, Default)]
pub struct Options {
    numbers: BTreeMap<c_int, i64>,
    key: Option<Vec<u8>>,
    failed_setter: Option<Failure>,
}

impl Options {
    #[cfg(test)]
    pub fn of(numbers: &[(c_int, i64)]) -> Options {
        Options { numbers: numbers.iter().copied().collect(), ..Options::default() }
    }

    /// `user` names the call in an error.
    #[inline(never)] // for the stack
    pub fn read<T>(given: Option<&Options>, user: &str, read: fn(&mut Options) -> Result<T>) -> Result<T> {
        let mut rest = given.cloned().unwrap_or_default();
        if let Some(failure) = rest.failed_setter {
            return Err(failure);
        }
        let settings = read(&mut rest)?;
        match rest.numbers.into_keys().next().or(rest.key.map(|_| numbers::OPT_KEY)) {
            Some(unused) => Err(invalid(unused, format!("does not apply to {user}. Leave it out"))),
            None => Ok(settings),
        }
    }

    pub fn has(&self, option: c_int) -> bool {
        self.numbers.contains_key(&option)
    }

    pub fn take_key(&mut self) -> Option<Vec<u8>> {
        self.key.take()
    }

    /// `convert` returns `None` for a value that is not `expected`.
    pub fn take<T>(
        &mut self,
        option: c_int,
        expected: &str,
        convert: fn(i64) -> Option<T>,
    ) -> Result<Option<T>> {
        let Some(value) = self.numbers.remove(&option) else { return Ok(None) };
        convert(value).map(Some).ok_or_else(|| invalid(option, format!("is {value}. Pass {expected}")))
    }

    pub fn take_switch(&mut self, option: c_int) -> Result<Option<bool>> {
        self.take(option, "0 or 1", |value| matches!(value, 0 | 1).then_some(value == 1))
    }

    pub fn take_time(&mut self, option: c_int) -> Result<Option<Duration>> {
        self.take(option, "0 or more milliseconds, or STONELOG_FOREVER", duration)
    }

    pub fn take_u64(&mut self, option: c_int) -> Result<Option<u64>> {
        self.take(option, "a number that is not negative", |value| match value {
            numbers::UNLIMITED => Some(u64::MAX),
            _ => value.try_into().ok(),
        })
    }

    pub fn take_u32(&mut self, option: c_int) -> Result<Option<u32>> {
        self.take(option, "a number that fits a uint32_t", |value| match value {
            numbers::UNLIMITED => Some(u32::MAX),
            _ => value.try_into().ok(),
        })
    }

    fn change(&mut self, setter: impl FnOnce(&mut Options) -> Result<()>) -> Result<()> {
        setter(self).inspect_err(|failure| self.failed_setter = Some(failure.clone()))
    }
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_options_new(options: Out<Box<Options>>, error: Out<Box<Error>>) -> c_int {
    call(error, || options.create("options", || Ok(Options::default())))
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_options_set(
    options: Option<&mut Options>,
    option: c_int,
    value: i64,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        required(options, "options")?.change(|options| {
            name_of(option)?;
            if option == numbers::OPT_KEY {
                return Err(invalid(option, "takes bytes. Call stonelog_options_set_bytes"));
            }
            options.numbers.insert(option, value);
            Ok(())
        })
    })
}

#[unsafe(no_mangle)]
unsafe extern "C" fn stonelog_options_set_bytes(
    options: Option<&mut Options>,
    option: c_int,
    data: *const c_void,
    length: usize,
    error: Out<Box<Error>>,
) -> c_int {
    call(error, || {
        required(options, "options")?.change(|options| {
            if option != numbers::OPT_KEY {
                return Err(invalid(option, "takes a number. Call stonelog_options_set"));
            }
            // SAFETY: the caller passes `length` bytes.
            options.key = Some(unsafe { bytes(data, length) }?.to_vec());
            Ok(())
        })
    })
}

#[unsafe(no_mangle)]
extern "C" fn stonelog_options_free(options: Option<Box<Options>>) {
    free(options);
}
