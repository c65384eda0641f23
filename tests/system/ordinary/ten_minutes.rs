//! Long runs on several filesystems. docs/internals/TESTING.md describes these runs under "long runs".
//!
//! `tests/system/kill` contains another long run, with random kills.

use std::time::Duration;

use super::busy::busy;
use super::filesystem::{Filesystem, on};
use super::full_disk::fills_and_empties;

/// The duration of a run: ten minutes, or `STONELOG_MINUTES`.
fn time() -> Duration {
    let minutes = std::env::var("STONELOG_MINUTES").ok().and_then(|minutes| minutes.parse().ok());
    Duration::from_secs(minutes.unwrap_or(10) * 60)
}

/// Creates one `#[ignore]` test for each line of the macro's input.
macro_rules! long_runs {
    ($($test:ident on $filesystem:ident, $megabytes:literal MB: $run:expr;)*) => {$(
        #[test]
        #[ignore = "takes ten minutes"]
        fn $test() {
            on(Filesystem::$filesystem, $megabytes, |place| $run(place, time()));
        }
    )*};
}

long_runs! {
    sixty_four_appenders_on_ext3 on Ext3, 64 MB: busy;
    sixty_four_appenders_on_ext4 on Ext4, 64 MB: busy;
    sixty_four_appenders_on_xfs on Xfs, 320 MB: busy;
    sixty_four_appenders_on_btrfs on Btrfs, 320 MB: busy;
    a_disk_fills_and_empties_on_ext3 on Ext3, 64 MB: |place, time| fills_and_empties(place, time, false);
    a_disk_fills_and_empties_on_ext4 on Ext4, 64 MB: |place, time| fills_and_empties(place, time, false);
    a_disk_fills_and_empties_on_xfs on Xfs, 320 MB: |place, time| fills_and_empties(place, time, false);
    a_disk_fills_and_empties_on_btrfs on Btrfs, 320 MB: |place, time| fills_and_empties(place, time, true);
}
