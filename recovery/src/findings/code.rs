//! A finding is a fact that `check` reports about a log. This module defines a code for each kind
//! of finding, such as `E-SEG-MISSING`. Each code has a `meaning` text, an `effect` text, and a
//! default `Certainty`.
//!
//! Scripts rely on the codes, so a code never changes its meaning. The first letter shows the
//! severity: for example, `E` means damage.

use stonelog::internals::scan::Defect;

/// How serious a finding is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Severity {
    /// Acknowledged data is damaged or missing. The exit code is 4.
    Damage,
    /// A problem that does not affect acknowledged data. Stonelog usually fixes it automatically.
    Warning,
    /// Information.
    Note,
}

/// The confidence level of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Certainty {
    /// No other explanation is possible.
    Certain,
    /// The finding is probably right, but one other explanation is possible. The field `because`
    /// gives that explanation.
    Likely,
    /// The finding may be wrong. Run `check` again before you take any action.
    Possible,
}

impl Certainty {
    pub(crate) const fn word(self) -> &'static str {
        match self {
            Certainty::Certain => "certain",
            Certainty::Likely => "likely",
            Certainty::Possible => "possible",
        }
    }
}

macro_rules! codes {
    ($($variant:ident $text:literal $meaning:literal $effect:literal $certainty:ident $because:literal,)*) => {
        /// The kind of a finding.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Code {
            $(#[doc = $meaning] $variant,)*
        }

        impl Code {
            pub(crate) const ALL: &'static [Code] = &[$(Code::$variant,)*];

            /// The code as printed text.
            pub(crate) const fn text(self) -> &'static str {
                match self {
                    $(Code::$variant => $text,)*
                }
            }

            /// The one-line description for `--help`.
            pub(crate) const fn meaning(self) -> &'static str {
                match self {
                    $(Code::$variant => $meaning,)*
                }
            }

            /// The default text for the `effect` line of the report. If a finding has record
            /// offsets, the report lists the unreadable records instead.
            pub(crate) const fn effect(self) -> &'static str {
                match self {
                    $(Code::$variant => $effect,)*
                }
            }

            /// Returns the default `Certainty` for this kind of finding, and an explanation.
            pub(crate) const fn certainty(self) -> (Certainty, &'static str) {
                match self {
                    $(Code::$variant => (Certainty::$certainty, $because),)*
                }
            }
        }
    };
}

codes! {
    Manifest "E-MANIFEST" "the MANIFEST is damaged"
        "no record can be read until the MANIFEST is repaired"
        Certain "a crash cannot damage MANIFEST entries that were already on disk",
    ManifestMissing "E-MANIFEST-MISSING" "store files exist, but the MANIFEST is missing"
        "no record can be read until the MANIFEST is repaired"
        Certain "a crash cannot remove the MANIFEST",
    ManifestEdit "E-MANIFEST-EDIT" "the MANIFEST is outdated: its latest entries are missing"
        "the log cannot be opened until the MANIFEST is repaired"
        Likely "it is also possible that a store was copied here from a newer backup",
    SegmentMissing "E-SEG-MISSING" "a store of the log is missing"
        "the number of lost records is unknown"
        Certain "a crash cannot remove a store",
    SegmentShort "E-SEG-SHORT" "a store is too short"
        "any unreadable records are listed separately"
        Certain "the MANIFEST says how long this store must be",
    Head "E-HEAD" "the first 512 bytes of a store are damaged, or belong to another store"
        "this error does not cause data loss by itself. Unreadable records are reported separately"
        Certain "these bytes are not a valid header for this store",
    Base "E-BASE" "bytes 512..1024 of a store are damaged"
        "no record is lost"
        Certain "these bytes have a wrong checksum, or contradict the MANIFEST",
    FrameChecksum "E-FRAME-CRC" "the checksum of a record does not match"
        "the records at this position cannot be read"
        Certain "a crash cannot damage a record that was already on disk",
    FrameHeader "E-FRAME-HEADER" "the header of a record is damaged"
        "the records at this position cannot be read"
        Certain "a crash cannot damage a record that was already on disk",
    FrameZeros "E-FRAME-ZEROS" "there are zeros where a record should be"
        "the records at this position cannot be read"
        Certain "a crash cannot damage a record that was already on disk",
    FrameOrdinal "E-FRAME-ORDINAL" "a record has the wrong ordinal"
        "the records at this position cannot be read"
        Certain "a crash cannot damage a record that was already on disk",
    Gap "E-GAP" "some acknowledged records were not found in any store"
        "the records at this position cannot be read"
        Certain "later records were durable, so these were durable too. The check read every store",
    TailMoved "E-TAIL-MOVED" "the newest records were moved to another file or byte position"
        "the log would be opened without these records"
        Likely "it is also possible that these records were appended to a copy of this log",
    Journal "E-JOURNAL" "the log was not closed, and its shared journal is missing or damaged"
        "any number of the newest records can be missing"
        Certain "the MANIFEST names the journal, and a crash cannot remove it",
    Unreadable "E-UNREADABLE" "the disk cannot read some bytes"
        "no known record is in these bytes"
        Likely "the read may succeed later, or on another machine",
    Declared "E-DAMAGED" "the MANIFEST lists damage that is not repaired yet"
        "these records cannot be read"
        Likely "the damage was found earlier, but not by this check",
    Snapshot "E-SNAPSHOT" "a snapshot is damaged, and the records before it are gone"
        "Log::load_snapshot returns an error"
        Certain "a crash cannot damage a snapshot that the MANIFEST lists",
    SnapshotCutOff "E-SNAPSHOT-CUT" "the records that follow the newest snapshot are gone"
        "Log::load_snapshot returns an error"
        Certain "the MANIFEST lists the snapshot, and says that the log begins after it",
    SnapshotSpare "W-SNAPSHOT" "a snapshot is damaged, but the program can do without it"
        "Log::load_snapshot uses the other snapshot, or the records"
        Certain "a crash cannot damage a snapshot that the MANIFEST lists",
    QueueJobs "E-QUEUE-JOBS" "a queue lacks the records of some of its jobs"
        "these jobs do not run, and count as lost"
        Certain "the queue's other records account for each job that was pushed",
    QueueForeign "W-QUEUE-FOREIGN" "a queue has records that no queue has written"
        "the queue skips these records, and deletes them with their segment"
        Certain "their checksums are valid, but they lack the header of a queue",
    TailTorn "W-TAIL-TORN" "a crash interrupted the last write"
        "no acknowledged record is missing"
        Likely "it is also possible that the disk damaged the last records",
    TailStray "W-TAIL-STRAY" "there are bytes after the end of the log"
        "no record is missing"
        Certain "the MANIFEST says where the log ends",
    ManifestTorn "W-MANIFEST-TORN" "a crash interrupted the last write to the MANIFEST"
        "no acknowledged change is missing"
        Likely "it is also possible that the disk damaged the last entry",
    Index "W-INDEX" "an index does not match its store"
        "no record is affected"
        Certain "the check compared the index with the store",
    IndexMissing "W-INDEX-MISSING" "an index is missing"
        "no record is affected"
        Certain "every complete segment must have an index",
    Unnamed "W-UNNAMED" "a Stonelog file exists, but the MANIFEST does not list it"
        "the log cannot use the file"
        Certain "the MANIFEST does not list the file",
    Unclean "N-UNCLEAN" "the log was not closed"
        "none. Acknowledged records survive a crash"
        Certain "the MANIFEST does not end with a 'log closed' entry",
    Linked "N-JOURNAL" "the log shares a journal with other logs"
        "the check has read the newest records through that journal"
        Certain "the file JOURNAL exists",
    InUse "N-IN-USE" "a program has the log open for writing"
        "this result may already be outdated"
        Likely "the program may have closed the log after the check",
    Changed "N-CHANGED" "the log changed during the check"
        "this result may already be outdated"
        Certain "the check read the log twice, and got different results",
    Unfinished "N-UNFINISHED" "a crash interrupted the creation of the log"
        "there are no records yet"
        Likely "it is also possible that somebody deleted the log's files",
    Lost "N-LOST" "a repair marked some records as lost"
        "reading these records returns Error::Lost"
        Certain "the MANIFEST lists these records as lost",
    Quarantine "N-QUARANTINE" "Stonelog moved files out of the log, into quarantine/"
        "the files are not part of the log"
        Certain "the files exist",
    Repaired "N-REPAIRED" "the original files were saved, so that you can undo a repair"
        "the saved files are not part of the log"
        Certain "the files exist",
    Strange "N-STRANGE" "a file does not belong to Stonelog"
        "the log ignores the file"
        Certain "Stonelog never uses this file name",
}

impl Code {
    pub(crate) fn severity(self) -> Severity {
        match self.text().as_bytes().first() {
            Some(b'E') => Severity::Damage,
            Some(b'W') => Severity::Warning,
            _ => Severity::Note,
        }
    }

    /// The code for a damaged frame.
    pub(crate) const fn of_defect(defect: Defect) -> Code {
        match defect {
            Defect::Nothing => Code::FrameZeros,
            Defect::NoHeader | Defect::LengthBeyondEnd => Code::FrameHeader,
            Defect::Checksum => Code::FrameChecksum,
            Defect::WrongOrdinal => Code::FrameOrdinal,
            Defect::Unreadable => Code::Unreadable,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codes_are_unique_and_begin_with_their_severity() {
        let texts: std::collections::BTreeSet<_> = Code::ALL.iter().map(|code| code.text()).collect();
        assert_eq!(texts.len(), Code::ALL.len());
        for code in Code::ALL {
            assert!(["E-", "W-", "N-"].iter().any(|letter| code.text().starts_with(letter)), "{code:?}");
        }
        assert_eq!(Code::TailTorn.severity(), Severity::Warning);
        assert_eq!(Code::FrameChecksum.severity(), Severity::Damage);
        assert_eq!(Code::Unclean.severity(), Severity::Note);
    }

    /// `check` cannot be certain that a write was interrupted. Damage to the last acknowledged
    /// records would look exactly the same. See docs/library/GUARANTEES.md.
    #[test]
    fn a_torn_write_is_never_certain() {
        for code in [Code::TailTorn, Code::ManifestTorn] {
            assert_eq!(code.certainty().0, Certainty::Likely);
        }
    }

    #[test]
    fn every_defect_is_damage() {
        use Defect::{Checksum, LengthBeyondEnd, NoHeader, Nothing, Unreadable, WrongOrdinal};
        for defect in [Nothing, NoHeader, LengthBeyondEnd, Checksum, WrongOrdinal, Unreadable] {
            assert_eq!(Code::of_defect(defect).severity(), Severity::Damage);
        }
    }
}
