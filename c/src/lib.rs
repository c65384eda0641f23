//! Stonelog for C. `include/stonelog.h` documents each function, and what its caller must ensure.
//!
//! A handle is a `Box`. It arrives as a shared reference if threads may share it, and else as a mutable one.
//! Invariants: a function checks all its pointers before it has any effect. It runs inside `call` or `free`,
//! so no panic reaches C.
#![cfg(unix)]
#![expect(unsafe_code, reason = "C passes raw pointers")]
#![warn(clippy::undocumented_unsafe_blocks, clippy::unwrap_used, clippy::expect_used)]

mod call;
mod consumer;
mod failure;
mod job;
mod lending;
mod listing;
mod log;
mod numbers;
mod options;
mod pointers;
mod process;
mod queue;
mod reader;
mod recovery;
mod settings;
mod units;
mod warnings;
mod wording;

use std::ffi::c_char;

#[unsafe(no_mangle)]
extern "C" fn stonelog_version() -> *const c_char {
    concat!(env!("CARGO_PKG_VERSION"), "\0").as_ptr().cast()
}

/// The compiler cannot see the threads of C, so this checks what the header promises.
const _: () = {
    const fn moves<T: Send>() {}
    const fn is_shared<T: Send + Sync>() {}
    moves::<(reader::Reader, job::Job, listing::List, stonelog::Record)>();
    is_shared::<(log::Log, queue::Queue, consumer::Consumer, options::Options, failure::Error)>();
};
