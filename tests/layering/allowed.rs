//! The rules for the folders of `src`, `cluster/src` and `server/src`.
//!
//! A pattern names source files: `disk/os/` is a folder, `plan.rs` is that file in any folder, and
//! `repair/plan.rs` is that file at any depth below `repair`.

/// The layers, from the top down. A folder may import only from lower rows, so the folders of one
/// row do not know each other.
pub(super) const LAYERS: &[&[&str]] = &[
    &["objects", "appender"],
    &["backup", "queue", "streams"],
    &["sharing"],
    &["log"],
    &["engine", "repair"],
    &["recovery"],
    &["manifest", "segment", "options"],
    &["error"],
    &["disk", "format"],
    &["support", "position", "change"],
];

/// The layers of `cluster/src`.
pub(super) const CLUSTER_LAYERS: &[&[&str]] = &[
    &["main"],
    &["archive"],
    &["offline", "kafka", "system", "sim"],
    &["api"],
    &["host"],
    &["heal"],
    &["replica"],
    &["config"],
    &["net"],
    &["files"],
    &["format"],
    &["support"],
];

/// The layers inside a folder of `cluster/src`.
pub(super) const CLUSTER_FOLDERS: &[(&str, &[&[&str]])] = &[
    (
        "replica",
        &[
            &["handover"],
            &["group"],
            &["proposer"],
            &["retention"],
            &["compaction"],
            &["consensus"],
            &["storage", "map"],
        ],
    ),
    (
        "host",
        &[
            &["core"],
            &["supervisor", "service"],
            &["lifecycle"],
            &["parking"],
            &["members"],
            &["placement"],
            &["catalogue", "deletion"],
            &["router"],
            &["leading"],
            &["logs"],
            &["tasks", "inbox"],
        ],
    ),
    ("archive", &[&["writing"], &["upkeep"], &["reading"], &["head"], &["journal"], &["bucket"], &["pace"]]),
];

/// The layers of `server/src`.
pub(super) const SERVER_LAYERS: &[&[&str]] = &[
    &["main"],
    &["commands"],
    &["net"],
    &["page"],
    &["api", "status"],
    &["broker"],
    &["archive"],
    &["transactions"],
    &["settings", "groups"],
    &["topics"],
    &["registry"],
    &["budgets"],
    &["security"],
    &["protocol"],
    &["support"],
];

/// The most files in a folder of the cluster or the server, beside its `mod.rs`.
pub(super) const MOST_FILES: usize = 13;

/// The names that only some files may use.
pub(super) const RESERVED: &[(&str, &[&str])] = &[
    ("std::fs", &["disk/os/"]),
    ("fs2", &["disk/os/"]),
    ("rustix", &["disk/os/"]),
    ("winapi_util", &["disk/os/"]),
    // A crash test can end an endless loop only with its process.
    ("std::process", &["disk/os/", "disk/sim/crash_test/endless.rs"]),
    ("std::net", &["disk/os/"]),
    ("RandomState", &[]),
    ("getrandom", &["disk/os/"]),
    // `mutant.rs` reads an environment variable, but only in test builds.
    ("std::env", &["disk/os/", "support/mutant.rs"]),
    // All but the first convert the times that a caller passes or gets. They do not read the clock.
    (
        "SystemTime",
        &[
            "disk/os/",
            "log/times.rs",
            "log/record.rs",
            "backup/choose.rs",
            "queue/list.rs",
            "streams/event.rs",
        ],
    ),
    // Only background work, metrics, time-outs and the wait before a commit depend on elapsed time.
    ("Instant", &["support/", "engine/threads.rs", "engine/commit_delay.rs"]),
    ("std::thread", &["support/sync.rs", "support/parking.rs"]),
    // Its channels park in a way that does not survive a fork on macOS. Use `Inbox`.
    ("mpsc", &[]),
    ("shuttle::", &["support/sync.rs"]),
    // shuttle never runs the fork handler. So the fork handler can use `arc_swap` directly.
    ("arc_swap", &["support/sync.rs", "disk/fork.rs"]),
    // The queue and the owner of a shared log have `Log::engine`.
    (".core()", &["log/", "backup/", "appender.rs"]),
    ("memmap2", &["disk/file.rs", "disk/map.rs", "disk/raw.rs"]),
];

/// These files do no I/O, do not read the clock, use no random numbers, and start no threads.
pub(super) const PURE: &[&str] = &[
    "format/",
    "carve.rs",
    "clock_jumps.rs",
    "manifest/edit.rs",
    "manifest/state.rs",
    "queue/stored/backlog.rs",
    "queue/stored/delayed.rs",
    "queue/stored/label.rs",
    "queue/stored/part.rs",
    "queue/stored/sorted.rs",
    "queue/stored/table.rs",
    "queue/stored/ready.rs",
    "queue/stored/record.rs",
    "queue/stored/reasons.rs",
    "queue/stored/receipts.rs",
    "queue/stored/restarts.rs",
    "queue/stored/state.rs",
    "queue/stored/status.rs",
    "queue/remote/unsynced.rs",
    "queue/writer/deadline.rs",
    "queue/writer/isolation.rs",
    "queue/writer/tally.rs",
    "queue/writer/timers.rs",
    "streams/encoding.rs",
    "streams/messages.rs",
    "streams/table.rs",
    "sharing/frames.rs",
    "sharing/health.rs",
    "recovery/plan.rs",
    "recovery/assessment.rs",
    "recovery/damage.rs",
    "recovery/verdict.rs",
    "recovery/findings.rs",
    "recovery/offsets.rs",
    "recovery/report.rs",
    "recovery/fate.rs",
    "recovery/part.rs",
    "repair/action.rs",
    "repair/cause.rs",
    "repair/end.rs",
    "repair/journal.rs",
    "repair/layout.rs",
    "repair/missing.rs",
    "repair/guess_offsets.rs",
    "repair/plan.rs",
    "repair/manifest.rs",
];
