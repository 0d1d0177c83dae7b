//! The old history in `axolotl backup list` and `verify`.

use std::fmt;

use axolotl_archive::{Archive, ArchiveError, OldHistory};
use axolotl_client::output;
use axolotl_common::{BlockRanges, Height, Origin, registry_api::OldHistoryGap};
use axolotl_ledger::ChainSpec;
use axolotl_registry::backup::Contents;
use axolotl_settings::SettingSources;
use serde::Serialize;

use super::settings::is_given_up;
use crate::{backup::single::CLEAR, registry::backup::load_copy};

/// What an archive has of the chain that its chain continues.
#[derive(Serialize)]
pub(in crate::backup) struct OldHistoryReport {
    stored: BlockRanges,
    missing: BlockRanges,
    given_up: bool,
    #[serde(skip)]
    damaged_parts: Vec<ArchiveError>,
}

impl OldHistoryReport {
    /// Describes the old history, if the chain has one. With `spec`, every block is proven;
    /// otherwise only names are read.
    pub(in crate::backup) fn of(
        archive: &Archive,
        spec: Option<&ChainSpec>,
        registry: Option<&Contents>,
        sources: &SettingSources,
    ) -> Result<Option<Self>, ArchiveError> {
        let origin = spec.map(ChainSpec::origin).or_else(|| origin_in(registry?));
        let Some(last) = origin.and_then(|origin| origin.height().0.checked_sub(1)) else {
            return Ok(None);
        };

        let mut damaged_parts = Vec::new();
        let listed = spec.map(|spec| OldHistory::list(archive, spec));
        let stored = if let Some(mut history) = listed.transpose()?.flatten() {
            let spinner = output::spinner("verifying the old history").with_finish(CLEAR);
            damaged_parts = history.verify(archive, &mut |height| {
                spinner.set_message(format!("verifying the old history up to block {height}"));
            })?;
            history.stored()
        } else {
            let parts = archive.old_history_parts(Height(0));
            let ranges = parts.map(|part| part.map(|part| [part.first_height, part.last_height]));
            BlockRanges::from(ranges.collect::<Result<Vec<_>, _>>()?)
        };

        let saved = registry.and_then(|registry| registry.settings.as_ref());
        Ok(Some(Self {
            missing: BlockRanges::of(Height(0), Height(last)).without(&stored),
            stored,
            given_up: is_given_up(sources, saved),
            damaged_parts,
        }))
    }

    /// Returns what is wrong with it.
    pub(in crate::backup) fn faults(&self) -> Vec<String> {
        let mut faults = Vec::from_iter(self.damaged_parts.iter().map(|error| {
            format!(
                "{error}; a running archiver replaces it. Otherwise delete it, and take a backup"
            )
        }));
        if faults.is_empty() && !self.missing.is_empty() && !self.given_up {
            faults.push(format!(
                "the archive lacks {} of the old history. {}",
                self.missing,
                OldHistoryGap::ADVICE
            ));
        }
        faults
    }
}

/// Returns the origin in the registry's store. The genesis itself may take minutes to read.
fn origin_in(registry: &Contents) -> Option<Origin> {
    let scratch = tempfile::tempdir().ok()?;
    let stored = load_copy(&registry.store, &scratch.path().join("store")).ok()?;
    Origin::of_document(&stored.genesis?.document)
}

impl fmt::Display for OldHistoryReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.stored.is_empty() {
            f.write_str("Old history: none")?;
        } else {
            write!(f, "Old history: {}", self.stored)?;
        }

        if self.missing.is_empty() {
            return Ok(());
        }
        let state = if self.given_up { "given up" } else { "MISSING" };
        write!(f, "; {state}: {}", self.missing)
    }
}
