//! Finds the heights of an archive that are intact, but from which `axolotl restore` refuses to
//! restart. It applies the restore's own [limits](crate::snapshot::restart::limits).

use anyhow::Context;
use axolotl_archive::{ArchivedTimeline, RestoreRoute};
use axolotl_chain::ChainEndSummary;
use axolotl_client::output;
use axolotl_common::{Epoch, Height};
use axolotl_registry::backup::Contents;

use super::stored::ListedArchive;
use crate::{
    registry::backup::load_copy,
    snapshot::restart::limits::{RestartRefusal, restart_epoch},
};

/// Returns the highest epoch that a restore from this archive would see. `registry` is its backup
/// of the registry, which may have signed records that no block carries.
pub(super) fn highest_epoch(listed: &ListedArchive, registry: Option<&Contents>) -> Epoch {
    let highest_signed = |registry: &Contents| {
        let scratch = tempfile::tempdir().context("creating a directory in TMPDIR")?;
        let stored = load_copy(&registry.store, &scratch.path().join("store"))?;
        anyhow::Ok(stored.epoch_records.into_keys().max())
    };

    // Only warn on failure: listing must work where nothing can be written, as in a container.
    let signed = registry
        .map_or(Ok(None), highest_signed)
        .unwrap_or_else(|error| {
            output::note(&format!(
                "warning: cannot read the registry's epochs: {error:#}"
            ));
            None
        });
    listed.highest_epoch().max(signed.unwrap_or_default())
}

/// Finds a timeline's highest block from which the chain cannot restart, and returns the refusal.
///
/// Epochs and governance only move forward, so every lower block is refused too.
pub(super) fn last_refusal(
    listed: &ListedArchive,
    branch: &ArchivedTimeline,
    highest: Epoch,
) -> anyhow::Result<Option<RestartRefusal>> {
    let Some(newest) = &branch.newest_readable_block else {
        return Ok(None);
    };

    let latest = listed
        .timelines
        .iter()
        .filter(|other| !other.is_disowned)
        .filter(|other| other.id.first_epoch > branch.id.first_epoch)
        .filter_map(|other| other.newest_readable_block.as_ref())
        .next_back();
    let stages = listed.catalog.routes_between_bases(&newest.timelines);

    let refusal_at = |height: Height| {
        let position = position_at(listed, &stages, height)?;
        anyhow::Ok(restart_epoch(&position, latest.unwrap_or(newest), highest).err())
    };
    let Some(lowest) = stages.first().map(|stage| stage.base_snapshot.height()) else {
        return Ok(None);
    };
    let Some(mut refusal) = refusal_at(lowest)? else {
        return Ok(None);
    };

    // Bisect between the highest refused and the lowest accepted block. Each step reads a segment.
    let mut lowest_accepted = newest.height.next();
    while refusal.height().next() < lowest_accepted {
        let middle = Height(refusal.height().0.midpoint(lowest_accepted.0));
        match refusal_at(middle)? {
            Some(higher) => refusal = higher,
            None => lowest_accepted = middle,
        }
    }
    Ok(Some(refusal))
}

/// Returns the height, epoch and governance of the chain at a block that is not below its first
/// base.
///
/// The archive has whole positions only at bases and at the ends of segments. In between, this
/// assumes the governance of the base, and so may refuse a few blocks that a restore accepts.
fn position_at(
    listed: &ListedArchive,
    stages: &[RestoreRoute],
    height: Height,
) -> anyhow::Result<ChainEndSummary> {
    let stage = stages
        .iter()
        .rfind(|stage| stage.base_snapshot.height() <= height);
    let stage = stage.context("the block is below every base snapshot")?;
    let mut position = stage.base_snapshot.held_blocks.chain_end.clone();

    let leg = stage
        .segments_with_last_height
        .iter()
        .find(|(_, last)| height <= *last);
    if let Some((segment, _)) = leg.filter(|_| height > position.height)
        && let Some((end, blocks)) = listed.archive.intact_segment(segment)?
    {
        // A position has the epoch of the next block.
        let next = blocks
            .iter()
            .filter_map(|block| block.proof.certificate())
            .find(|certificate| certificate.height == height.next());
        match next {
            Some(certificate) if certificate.epoch != end.next_block_epoch => {
                position.next_block_epoch = certificate.epoch;
            }
            _ => position = end,
        }
    }

    position.height = height;
    Ok(position)
}
