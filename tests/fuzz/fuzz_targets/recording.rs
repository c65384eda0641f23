//! Any text is refused, or gives a recording that `log-repair crash-test` can search.
#![no_main]

use std::cell::Cell;

use stonelog::internals::recorded::{Check, TreeEntry};

/// Passes a few states.
struct Brief(Cell<u32>);

impl Check for Brief {
    fn passes(&self, tree: &[TreeEntry], _: usize) -> bool {
        // The command writes each entry below its own directory.
        let stays_inside = |path: &str| path.split('/').all(|name| !["", ".", ".."].contains(&name));
        assert!(tree.iter().all(|entry| stays_inside(&entry.path)), "{tree:?}");
        self.0.set(self.0.get() + 1);
        true
    }

    fn is_out_of_time(&self) -> bool {
        self.0.get() >= 8
    }
}

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    if let Ok(recording) = log_repair::interpret_recording(data) {
        let coverage = recording.search(0, &Brief(Cell::new(0))).unwrap();
        assert!(coverage.points_tried > 0 || recording.end_of_changes().is_none());
    }
});
