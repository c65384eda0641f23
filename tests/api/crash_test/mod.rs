//! Tests `CrashTest` as users see it, and `File`, with which they test their own files.

mod directories;
mod endless;
mod failures;
mod faults;
mod file;
mod manual;
mod programs;
mod samples;
mod search;
