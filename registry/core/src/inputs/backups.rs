//! Backups and archives: what the archiver reports, and what operators decide about archives.

use axolotl_common::registry_api::{ArchiverReport, BackupSuccess, DisownTimelineRequest};

use super::RegistryCore;
use crate::{
    features::backups,
    kernel::{frontier, frontier_sources::archives::BackupArchiveReports},
    types::{
        call::CallError,
        effect::{ClockReadings, InputOutcome},
        refusal::CallRefusal,
    },
};

/// The calls about backups and archives. [`RegistryCore::backups`] returns this handle.
#[derive(Debug)]
pub struct BackupInputs<'a> {
    pub(super) core: &'a mut RegistryCore,
}

impl BackupInputs<'_> {
    /// `POST /backup/success`.
    pub fn report_success(&mut self, at: ClockReadings, report: BackupSuccess) -> InputOutcome<()> {
        self.core
            .turn(at, |core, out| core.cluster.backups.succeeded(report, out))
    }

    /// `POST /backup/failure`.
    pub fn report_failure(&mut self, state_only: bool, cause: String) {
        // A shutdown interrupts a running snapshot, which is no failure of the backup.
        if !self.core.cluster.kernel.managed_nodes.is_shut_down() {
            self.core.cluster.backups.failed(state_only, cause);
        }
    }

    /// `POST /backup/progress`: records how far the archive has come. Before the genesis there is
    /// no chain that the archive could lag behind.
    pub fn report_archive_progress(
        &mut self,
        at: ClockReadings,
        progress: ArchiverReport,
    ) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            backups::note_progress(&mut core.cluster, progress, out);
        })
    }

    /// `POST /backup/disown`: gives up a timeline of the archive, so that restores skip it.
    pub fn disown(
        &mut self,
        at: ClockReadings,
        request: &DisownTimelineRequest,
    ) -> InputOutcome<Result<(), CallError>> {
        self.core.turn(at, |core, _| {
            Ok(frontier::disown(&mut core.cluster.kernel, request)
                .map_err(CallRefusal::Recovery)?)
        })
    }

    /// `DELETE /backup/archives`.
    pub fn forget_archives(&mut self, at: ClockReadings) -> InputOutcome<()> {
        self.core.turn(at, |core, out| {
            core.cluster.kernel.backup_archive_reports = BackupArchiveReports::default();
            core.cluster.backups.forget_archives(out);
        })
    }
}
