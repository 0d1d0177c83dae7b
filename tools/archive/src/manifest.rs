//! The manifests of the bases, which also record how far the packs reach.
//!
//! A listing cannot show that the oldest pack is missing: the history merely seems to begin later.
//! So the newest base of a timeline records the blocks that are packed, and each new base inherits
//! that record. Packs never expire, so a record stays true, even while a release that writes no
//! records continues the archive. Only [`forget_lost_packs`] removes blocks from a record.

use axolotl_chain::TimelineAncestry;
use axolotl_common::BlockRanges;
use serde::{Deserialize, Serialize};

use crate::{Archive, ArchiveCatalog, ArchiveError, Base};

/// The content of `bases/ID.json.age`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Manifest {
    /// All that a manifest of a release up to 0.6 holds.
    #[serde(flatten)]
    pub base_snapshot: Base,
    /// The blocks of the base's chain that packs have held, and so must still hold.
    #[serde(rename = "packed", skip_serializing_if = "BlockRanges::is_empty")]
    pub blocks_required_in_packs: BlockRanges,
}

impl Manifest {
    /// Returns the timelines of its chain.
    pub fn line(&self) -> &TimelineAncestry {
        &self.base_snapshot.held_blocks.chain_end.timelines
    }

    pub(crate) fn parse(json: &[u8]) -> serde_json::Result<Self> {
        #[derive(Deserialize)]
        struct Record {
            #[serde(rename = "packed", default)]
            blocks_required_in_packs: BlockRanges,
        }

        Ok(Self {
            base_snapshot: serde_json::from_slice(json)?,
            blocks_required_in_packs: serde_json::from_slice::<Record>(json)?
                .blocks_required_in_packs,
        })
    }
}

/// Records the packs of `catalog` in the newest base of the chain on `line`, unless its manifest
/// already covers them.
///
/// # Errors
/// When the storage fails.
pub fn record_packs(
    archive: &Archive,
    line: &TimelineAncestry,
    catalog: &mut ArchiveCatalog,
) -> Result<(), ArchiveError> {
    if catalog.updated_manifest(line).is_none() {
        return Ok(());
    }

    // List the bases again, because `catalog` may be hours old. A base that has expired in the
    // meantime must not get a new manifest.
    let current = archive.bases(&mut Vec::new())?;
    catalog.base_snapshots = current.base_snapshots;
    catalog.manifests = current.manifests;

    if let Some(manifest) = catalog.updated_manifest(line) {
        archive.put_manifest(&manifest)?;
        catalog.note_manifest(manifest);
    }
    Ok(())
}

/// Accepts the loss of missing packs, by removing their blocks from every manifest. Returns those
/// blocks.
///
/// # Errors
/// When the storage fails.
pub fn forget_lost_packs(archive: &Archive) -> Result<BlockRanges, ArchiveError> {
    let catalog = archive.merged_catalog()?;
    let mut forgotten = BlockRanges::default();
    for manifest in &catalog.manifests {
        let lost = manifest
            .blocks_required_in_packs
            .without(&catalog.packed(manifest.line()));
        if lost.is_empty() {
            continue;
        }

        archive.put_manifest(&Manifest {
            base_snapshot: manifest.base_snapshot.clone(),
            blocks_required_in_packs: manifest.blocks_required_in_packs.without(&lost),
        })?;
        forgotten = forgotten.union(&lost);
    }
    Ok(forgotten)
}
