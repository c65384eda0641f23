//! Puts the link to a shared journal into the MANIFEST, and takes it out again.
//!
//! Invariant: the journal knows a member for as long as a MANIFEST with its link can exist. A log whose
//! journal does not know it counts as damaged.

use crate::engine::upkeep::{Guard, Upkeep};
use crate::engine::write::unsynced::WriteStage;
use crate::error::Result;
use crate::manifest::Edit;
use crate::manifest::file::Failure;
use crate::support::mutant::{self, Mutant};

impl Upkeep {
    /// Links the log to its journal, if its commits would gain from that.
    pub(crate) fn link_if_wanted(&self) -> Result<()> {
        let Some(member) = self.writer.member().filter(|member| member.wants_link()) else { return Ok(()) };
        let mut manifest = self.changing()?;
        if !member.join_if_wanted()? {
            return Ok(());
        }
        let linked = manifest.link(member.link());
        self.writer.tail().set_ballast(manifest.has_ballast());
        match &linked {
            Ok(()) => member.note_linked(),
            Err(Failure::Refused(_)) => member.note_unlinked(),
            // The link may be on the disk, so the journal must keep the member.
            Err(Failure::Unknown(_)) => {}
        }
        linked.map_err(|failure| self.writer.failed(failure))
    }

    /// Syncs the stores that the journal stands in for, if `edits` end a segment. A replay skips sealed
    /// stores, and a dropped one must not stay open.
    pub(super) fn sync_backlog_before(&self, edits: &[Edit]) -> Result<(), Failure> {
        let Some(member) = self.writer.member() else { return Ok(()) };
        let ends_a_segment = |edit: &Edit| matches!(edit, Edit::Seal { .. } | Edit::Drop { .. });
        if !edits.iter().any(ends_a_segment) {
            return Ok(());
        }
        member.sync_backlog().map_err(Failure::Unknown)
    }

    /// Leaves the journal before an epoch ends. The log joins it again with another number. Otherwise, an older
    /// copy of this directory would get the writes of the next epoch, and show records of both.
    pub(super) fn leave_journal(
        &self,
        manifest: &mut Guard<'_>,
        stage: &mut WriteStage,
    ) -> Result<(), Failure> {
        let Some(member) = self.writer.member().filter(|_| manifest.is_linked()) else { return Ok(()) };
        if mutant::on(Mutant::LinkOutlivesEpoch) {
            return Ok(());
        }
        // Even if the truncation fails, these writes must sync their own stores.
        stage.take_copies();
        member.sync_backlog().map_err(Failure::Unknown)?;
        manifest.unlink(Vec::new())?;
        member.note_unlinked();
        member.forget_missed_commits();
        Ok(())
    }

    /// Writes the last edits of a log. Afterwards, the log needs no journal.
    pub(super) fn edit_last(&self, manifest: &mut Guard<'_>, edits: Vec<Edit>) -> Result<()> {
        let Some(member) = self.writer.member().filter(|_| manifest.is_linked()) else {
            return self.edit(manifest, edits);
        };
        member.sync_backlog().map_err(|error| self.writer.poison_all(error))?;
        manifest.unlink(edits).map_err(|failure| self.writer.failed(failure))?;
        member.note_unlinked();
        Ok(())
    }
}
