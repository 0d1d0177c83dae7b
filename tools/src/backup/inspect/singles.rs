//! Lists and verifies single backups.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    path::{Path, PathBuf},
    time::Instant,
};

use anyhow::{Context, ensure};
use axolotl_archive::TimelineId;
use axolotl_chain::HeldBlocks;
use axolotl_client::{output, table};
use axolotl_common::Epoch;
use axolotl_service::{backup_url::BackupUrl, password::Password};
use serde::Serialize;

use crate::backup::{
    VerifiedBackupReport,
    single::{Manifest, SingleBackupDir},
    singles::{self, FoundSingle, SnapshotFile},
};

/// A single backup as it is printed.
#[derive(Serialize)]
pub(super) struct SingleReport {
    path: PathBuf,
    #[serde(flatten)]
    manifest: Option<Manifest>,
    timeline: Option<Epoch>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    disowned: bool,
    #[serde(skip)]
    timeline_id: Option<TimelineId>,
    /// `None` unless the snapshot proves them.
    #[serde(skip)]
    held_blocks: Option<HeldBlocks>,
    #[serde(skip)]
    fault: Option<anyhow::Error>,
}

impl SingleReport {
    fn new(single: FoundSingle, snapshot: anyhow::Result<SnapshotFile>) -> Self {
        let timeline_id: Option<TimelineId> = match &snapshot {
            Ok(file) => Some(file.end().timelines.current().into()),
            Err(_) => single.claimed_end().map(|claimed| claimed.id),
        };
        let held_blocks = snapshot.as_ref().ok().map(|file| file.held_blocks.clone());

        Self {
            path: single.directory,
            manifest: single.manifest,
            timeline: timeline_id.map(|id| id.first_epoch),
            disowned: false,
            timeline_id,
            held_blocks,
            fault: snapshot.err(),
        }
    }

    fn cells(&self) -> [table::Cell; 5] {
        let or_unknown = |text: Option<String>| text.unwrap_or_else(|| "unknown".to_owned());
        let name = self.path.file_name().unwrap_or(self.path.as_os_str());
        let mut timeline = or_unknown(self.timeline.map(|number| number.to_string()));
        if self.disowned {
            timeline += " (disowned)";
        }

        let manifest = self.manifest.as_ref();
        let held = self.held_blocks.as_ref();
        [
            name.display().to_string(),
            timeline,
            or_unknown(held.map(|held| held.chain_end.height.to_string())),
            or_unknown(held.map(|held| held.oldest_block_height.to_string())),
            or_unknown(manifest.map(|manifest| manifest.started_at_rfc3339.clone())),
        ]
        .map(table::plain)
    }
}

/// The single backups at a location: chain by chain, the best last.
#[derive(Serialize)]
#[serde(transparent)]
pub(super) struct SinglesReport(Vec<SingleReport>);

impl SinglesReport {
    /// Reads the start of each backup's snapshot.
    pub(super) fn list(url: &BackupUrl) -> anyhow::Result<Self> {
        let mut chains = BTreeMap::<_, Vec<FoundSingle>>::new();
        for single in singles::find(url)? {
            chains
                .entry(single.genesis_hash())
                .or_default()
                .push(single);
        }

        let mut reports = Vec::new();
        for found in chains.into_values() {
            let opened = match singles::read_genesis(&found) {
                Ok((_, spec)) => singles::open_ranked(found, &spec),
                Err(error) => {
                    let failed = |single| (single, Err(anyhow::anyhow!("{error:#}")));
                    found.into_iter().map(failed).collect()
                }
            };
            for (single, snapshot) in opened {
                reports.push(SingleReport::new(single, snapshot));
            }
        }
        Ok(Self(reports))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the highest epoch of any backup, above which a restore numbers its timeline.
    pub(super) fn highest_epoch(&self) -> Epoch {
        let held = self
            .0
            .iter()
            .filter_map(|report| report.held_blocks.as_ref());
        let epochs = held.map(|held| held.chain_end.next_block_epoch);
        epochs.max().unwrap_or_default()
    }

    /// Reads every backup in full.
    pub(super) async fn verify(&mut self, password: Option<&Password>) {
        for report in self.0.iter_mut().filter(|report| report.fault.is_none()) {
            let verified = verify(&report.path, password).await;
            report.fault = verified
                .with_context(|| report.path.display().to_string())
                .err();
        }
    }

    pub(super) fn mark_disowned(&mut self, disowned: &BTreeSet<TimelineId>) {
        for report in &mut self.0 {
            report.disowned = report.timeline_id.is_some_and(|id| disowned.contains(&id));
        }
    }

    /// Returns the faults. Those of a disowned timeline are only printed as warnings.
    pub(super) fn faults(&self) -> Vec<String> {
        let mut faults = Vec::new();
        for report in &self.0 {
            match &report.fault {
                Some(fault) if report.disowned => output::note(&format!("warning: {fault:#}")),
                Some(fault) => faults.push(format!("{fault:#}")),
                None => {}
            }
        }
        faults
    }

    pub(super) fn table(&self) -> String {
        let rows: Vec<_> = self.0.iter().map(SingleReport::cells).collect();
        let headings = ["BACKUP", "TIMELINE", "HEIGHT", "OLDEST BLOCK", "TAKEN"];
        table::render(headings, &rows, false)
    }
}

/// Verifies one backup. Without the password, the registry's part is checked for damage only.
pub(super) async fn verify(
    path: &Path,
    password: Option<&Password>,
) -> anyhow::Result<VerifiedBackupReport> {
    let started = Instant::now();

    let backup = SingleBackupDir::at(path);
    let mut manifest = backup.manifest()?;
    let spec = backup.read_genesis(env::temp_dir()).await?;
    let (has_key, appointment) = backup.verify_registry(&spec, password)?;
    manifest.has_authority_key = has_key.or(manifest.has_authority_key);
    let contents = backup.verify_chain(&spec, appointment).await?;
    ensure!(
        manifest.describes(&spec, &contents),
        "{}: its manifest describes another backup; its files were mixed up",
        path.display()
    );

    Ok(VerifiedBackupReport {
        path: path.to_owned(),
        manifest,
        was_registry_backup_decrypted: password.is_some(),
        removed_backups: Vec::new(),
        elapsed_secs: started.elapsed().as_secs_f64(),
    })
}
