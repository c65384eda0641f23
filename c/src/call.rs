//! The frame around each function: it turns the outcome into a code and an error object.
//!
//! Invariant: a panic ends here. It would abort the program if it reached C.

use std::ffi::c_int;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crate::failure::{Error, Failure, Result};
use crate::numbers::{NONE, OK, STOPPED};
use crate::pointers::Out;
use crate::units::duration;

#[inline]
pub fn call(error: Out<Box<Error>>, work: impl FnOnce() -> Result<()>) -> c_int {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(Ok(())) => OK,
        Ok(Err(failure)) => report(failure, error),
        Err(panic) => report(Failure::of_panic(panic), error),
    }
}

#[cold]
fn report(failure: Failure, output: Out<Box<Error>>) -> c_int {
    match failure {
        Failure::NothingThere => NONE,
        Failure::Stopped => STOPPED,
        Failure::Error(error) => {
            let code = error.code;
            output.set(error);
            code
        }
    }
}

pub fn free<T>(handle: Option<Box<T>>) {
    // The panic hook has already made a warning of it.
    let _ = catch_unwind(AssertUnwindSafe(|| drop(handle)));
}

pub fn timeout(millis: i64) -> Result<Duration> {
    duration(millis).ok_or_else(|| {
        Failure::invalid(format!("timeout_ms is {millis}. Pass 0 or more milliseconds, or STONELOG_FOREVER"))
    })
}

#[cfg(test)]
mod tests {
    use std::mem::MaybeUninit;

    use super::*;
    use crate::numbers::ERR_INTERNAL;

    #[test]
    fn a_panic_becomes_an_error_with_its_whole_text() {
        let mut error = MaybeUninit::uninit();
        assert_eq!(call(Out::to(&mut error), || panic!("a\0b")), ERR_INTERNAL);
        // SAFETY: a negative result has stored the error.
        let message = unsafe { error.assume_init() }.message.into_string().unwrap();
        assert!(message.starts_with("Stonelog has a bug: a\\0b. "), "{message}");
    }

    #[test]
    fn a_panic_does_not_leave_free() {
        struct Panics;
        impl Drop for Panics {
            fn drop(&mut self) {
                panic!("in a destructor");
            }
        }
        assert!(catch_unwind(|| free(Some(Box::new(Panics)))).is_ok());
    }
}
