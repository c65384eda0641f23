//! Gives the file `WATERMARK` the end of each sync.
//!
//! Invariant: before a caller hears that records are durable, that file proves them, or a shared journal
//! does. The journal keeps its proof for as long as their store is in the log's backlog.

use crate::engine::write::Writer;
use crate::engine::write::unsynced::WriteStage;
use crate::manifest::watermark::Durable;
use crate::support::mutant::{self, Mutant};

impl Writer {
    /// Call this after a sync of the stores that has covered `records`.
    pub(super) fn prove_synced(&self, records: Option<Durable>) {
        if let (Some(watermark), Some(records)) = (&self.watermark, records)
            && !mutant::on(Mutant::WatermarkWithoutRecords)
        {
            watermark.note_records(records);
        }
    }

    /// Like [`Writer::prove_synced`], for all written records. The caller must have synced them.
    pub(crate) fn prove_written(&self, stage: &WriteStage) {
        self.prove_synced(stage.written_records(self.shared.ends.next()));
    }

    /// Call this when only the shared journal has synced `records`. A write for each commit would slow many
    /// logs down, so the sync of the backlog writes the file.
    pub(super) fn prove_shared(&self, records: Option<Durable>) {
        let (Some(watermark), Some(member), Some(records)) = (&self.watermark, self.member(), records) else {
            return;
        };
        watermark.remember_records(records);
        // A checkpoint may have taken the backlog before this commit was done.
        if member.backlog.is_empty() {
            watermark.catch_up();
        }
    }
}
