//! Tests the stored bytes: the documented format, golden logs, and damaged or forged files.

mod format;
mod golden;
mod golden_queue;
mod hostile;
mod regressions;
