//! The disk that the commands read, and the source of their knowledge about locks.
//!
//! Both are the operating system's, except in the simulation that runs commands beside a writer.
//! Invariant: a simulation holds only for its own thread, so a command gets its disk before it
//! starts another thread.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use stonelog::disk::{Disk, OsDisk};

/// A simulated machine.
pub(crate) struct Simulation {
    pub(crate) disk: Arc<dyn Disk>,
    /// Returns the id of the process that has locked the log.
    pub(crate) lock_holder: Box<dyn Fn() -> Option<u32>>,
}

thread_local! {
    static SIMULATION: RefCell<Option<Rc<Simulation>>> = const { RefCell::new(None) };
}

impl Simulation {
    /// Runs `command` on this machine.
    pub(crate) fn run<T>(self, command: impl FnOnce() -> T) -> T {
        SIMULATION.set(Some(Rc::new(self)));
        let outcome = command();
        SIMULATION.set(None);
        outcome
    }
}

/// Returns `None` on a real machine.
pub(crate) fn simulation() -> Option<Rc<Simulation>> {
    SIMULATION.with_borrow(Clone::clone)
}

pub(crate) fn disk() -> Arc<dyn Disk> {
    match simulation() {
        Some(simulation) => simulation.disk.clone(),
        None => Arc::new(OsDisk),
    }
}
