//! The archive as a witness of the [frontier](axolotl_common::frontier): where it ends, and whether
//! it contradicts a node.
//!
//! Anybody with the bucket's keys can make up a name, so only decrypted objects count.

use std::sync::Arc;

use axolotl_chain::{ChainEndSummary, TimelineAncestry};
use axolotl_common::{CommitCertificate, Epoch, Hash, Height, registry_api::BackupArchiveEnd};

use crate::{Archive, ArchiveError, Segment, TimelineId, catalog::BLOCKS};

/// Follows the end of an archive. After the first [`Self::poll_end`], the cost depends only on what
/// other processes have written since.
pub struct ArchiveEndWatcher {
    archive: Arc<Archive>,
    newest_archived_block: Option<ChainEndSummary>,
    /// The last report, and the registry's epoch that it was made for.
    last_report: Option<(Epoch, BackupArchiveEnd)>,
    /// Whether this process has archived blocks that no report includes.
    has_unreported_blocks: bool,
    /// The last blocks of the single backups beside the archive.
    ends_of_single_backups: Vec<ChainEndSummary>,
}

/// Returns [`ChainEndSummary::rank`], with timelines of one number in the order of their objects.
fn rank(position: &ChainEndSummary) -> (TimelineId, (Epoch, Height, Epoch)) {
    (position.timelines.current().into(), position.rank())
}

impl ArchiveEndWatcher {
    /// Starts without knowledge of the archive.
    pub fn new(archive: Arc<Archive>) -> Self {
        Self {
            archive,
            newest_archived_block: None,
            last_report: None,
            has_unreported_blocks: false,
            ends_of_single_backups: Vec::new(),
        }
    }

    /// Counts the timelines of the single backups beside the archive, as a restore does. Call this
    /// before the first [`Self::poll_end`].
    pub fn include_single_backups(&mut self, ends: Vec<ChainEndSummary>) {
        self.ends_of_single_backups = ends;
    }

    /// Returns the latest timeline that was found.
    pub fn timeline(&self) -> Option<TimelineId> {
        self.newest_archived_block
            .as_ref()
            .map(|newest| rank(newest).0)
    }

    /// Returns the timelines that lead to the latest one.
    pub fn ancestry(&self) -> Option<&TimelineAncestry> {
        self.newest_archived_block
            .as_ref()
            .map(|newest| &newest.timelines)
    }

    /// Lets the next look skip everything up to a position that this process has archived.
    pub fn skip_to(&mut self, position: &ChainEndSummary) {
        self.has_unreported_blocks = true;
        self.note(position);
    }

    /// Includes the skipped blocks in the next report. An archiver on another machine survives
    /// when the site is reverted to an earlier state, and must then report its own blocks too.
    pub fn rewind(&mut self) {
        if self.has_unreported_blocks {
            self.newest_archived_block = None;
            self.last_report = None;
            self.has_unreported_blocks = false;
        }
    }

    fn note(&mut self, position: &ChainEndSummary) {
        if Some(rank(position)) > self.newest_archived_block.as_ref().map(rank) {
            self.newest_archived_block = Some(position.clone());
        }
    }

    /// Marks the latest timeline as given up, if it has this number. Returns whether it did.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn disown(&mut self, number: Epoch) -> Result<bool, ArchiveError> {
        let Some(timeline) = self
            .timeline()
            .filter(|timeline| timeline.first_epoch == number)
        else {
            return Ok(false);
        };
        self.archive.disown(timeline)?;
        self.newest_archived_block = None;
        self.last_report = None;
        Ok(true)
    }

    /// Returns where the archive ends, apart from skipped blocks. `epoch` is the registry's epoch.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn poll_end(&mut self, epoch: Epoch) -> Result<BackupArchiveEnd, ArchiveError> {
        let before = self.newest_archived_block.clone();
        let found = self.find(epoch);
        // Roll back on failure, or the next call would skip blocks that were never reported.
        let mut end = found.inspect_err(|_| self.newest_archived_block = before)?;
        self.last_report = Some((epoch, end.clone()));

        if let Some(proof) = &*self.archive.fork() {
            end.differs_from_nodes_at_height = Some(proof.height());
            end.certificate_nearest_registry_epoch = proof.certificate().cloned();
        }
        Ok(end)
    }

    fn find(&mut self, epoch: Epoch) -> Result<BackupArchiveEnd, ArchiveError> {
        let before = self.newest_archived_block.as_ref().map(rank);
        if self.last_report.is_none() {
            let live = self.archive.bases(&mut Vec::new())?.live();
            for base in &live.base_snapshots {
                self.note(&base.held_blocks.chain_end);
            }

            // On a timeline that the archive has, its segments are the better evidence.
            let archived_timeline = self.timeline();
            for end in self.ends_of_single_backups.clone() {
                let (timeline, _) = rank(&end);
                if Some(timeline) > archived_timeline
                    && !live.disowned_timelines.contains(&timeline)
                {
                    self.note(&end);
                }
            }
        }
        let last_certificate = self.read_newest_segment()?;

        // Repeat the last report if nothing newer was found.
        let Some(newest) = self
            .newest_archived_block
            .as_ref()
            .filter(|newest| Some(rank(newest)) != before)
        else {
            return Ok(self.last_report.clone().unwrap_or_default().1);
        };

        // Choose the certificate that would expose a chain that was reverted to an earlier state.
        let last_certificate =
            last_certificate.filter(|certificate| certificate.epoch == newest.next_block_epoch);
        let is_later = |other: Epoch| other > epoch;
        let evidence = match &self.last_report {
            _ if last_certificate.is_some() && !is_later(newest.next_block_epoch) => {
                BackupArchiveEnd {
                    certificate_timeline_start_epoch: rank(newest).0.first_epoch,
                    certificate_nearest_registry_epoch: last_certificate.clone(),
                    ..BackupArchiveEnd::default()
                }
            }
            // Reuse the last result: the search lists the whole archive, and the end of a finished
            // epoch does not change.
            Some((reported_epoch, end))
                if *reported_epoch == epoch
                    && end
                        .frontier
                        .is_some_and(|frontier| is_later(frontier.epoch)) =>
            {
                end.clone()
            }
            _ => end_of_epoch(&self.archive, epoch)?,
        };

        Ok(BackupArchiveEnd {
            frontier: Some(newest.frontier()),
            timelines: Some(newest.timelines.clone()),
            frontier_validators: newest
                .next_block_validators
                .iter()
                .map(|member| member.public_key)
                .collect(),
            frontier_certificate: last_certificate,
            ..evidence
        })
    }

    /// Notes the last intact segment that ends at or above the newest position, and returns the
    /// certificate of its last block.
    fn read_newest_segment(&mut self) -> Result<Option<CommitCertificate>, ArchiveError> {
        // A base has no certificate, so the first look also reads the segment that ends with it.
        let height_offset = u64::from(self.last_report.is_some());
        let mut after = self
            .newest_archived_block
            .as_ref()
            .map(|newest| rank(newest).0.stem(Height(newest.height.0 + height_offset)));

        let mut candidates = Vec::new();
        let mut live_timeline = self.timeline();
        'listing: loop {
            for segment in self.archive.segments(after.clone().as_deref()) {
                let segment = segment?;
                if Some(segment.timeline) != live_timeline
                    && self.archive.is_disowned(segment.timeline)?
                {
                    // Restart the listing past this timeline: "z" sorts after all its segments.
                    after = Some(format!("{BLOCKS}/{}/z", segment.timeline));
                    continue 'listing;
                }
                live_timeline = Some(segment.timeline);
                candidates.push(segment);
            }
            break;
        }

        for segment in candidates.iter().rev() {
            if let Some((position, blocks)) = self.archive.intact_segment(segment)? {
                self.note(&position);
                return Ok(blocks
                    .last()
                    .and_then(|block| block.proof.certificate().cloned()));
            }
        }
        Ok(None)
    }
}

/// Returns the certificate that best shows whether a chain in `epoch` is an old copy, that is, was
/// reverted to an earlier state. This is the last certificate of that epoch's validators, or else
/// the first of their successors.
///
/// The cost grows with the length of the chain only if the chain is an old copy.
fn end_of_epoch(archive: &Archive, epoch: Epoch) -> Result<BackupArchiveEnd, ArchiveError> {
    let bases = archive.bases(&mut Vec::new())?.live().base_snapshots;
    let bases = bases
        .iter()
        .filter(|base| base.timeline().first_epoch <= epoch);
    let Some(base) = bases.max_by_key(|base| (base.timeline(), base.height())) else {
        return Ok(BackupArchiveEnd::default());
    };

    let position = &base.held_blocks.chain_end;
    let catalog = if position.next_block_epoch > epoch {
        archive.catalog(&mut Vec::new())?
    } else {
        archive.recent_catalog(&position.timelines)?
    };

    // Keep only the segments of the latest timeline that started in `epoch` or before.
    let mut segments = catalog.live().segments;
    let timelines = segments.iter().map(|segment| segment.timeline.first_epoch);
    let timeline = timelines
        .filter(|timeline| *timeline <= epoch)
        .max()
        .unwrap_or_default();
    segments.retain(|segment| segment.timeline.first_epoch == timeline);
    segments.sort_by_key(|segment| segment.last_height);

    // Binary search for the end of `epoch`, starting with the last segment.
    let mut last_up_to_epoch = None;
    let mut first_after_epoch = None;
    let mut index = segments.len().saturating_sub(1);
    while let Some(segment) = segments.get(index) {
        let (up_to_epoch, after_epoch): (Vec<_>, Vec<_>) = archive
            .intact_segment(segment)?
            .into_iter()
            .flat_map(|(_, blocks)| blocks)
            .filter_map(|block| block.proof.certificate().cloned())
            .partition(|certificate| certificate.epoch <= epoch);

        if let Some(last) = up_to_epoch.into_iter().next_back() {
            last_up_to_epoch = Some(last);
            segments.drain(..=index);
        } else if let Some(first) = after_epoch.into_iter().next() {
            first_after_epoch = Some(first);
            segments.truncate(index);
        } else {
            // The segment is lost, or has no certificate.
            segments.remove(index);
        }
        index = segments.len() / 2;
    }

    Ok(BackupArchiveEnd {
        certificate_timeline_start_epoch: timeline,
        certificate_nearest_registry_epoch: last_up_to_epoch.or(first_after_epoch),
        ..BackupArchiveEnd::default()
    })
}

/// Compares the last block of a node or disk with the archived one at its height, if there is one.
///
/// # Errors
/// [`ArchiveError::Forked`] if they differ.
pub fn compare(archive: &Archive, position: &ChainEndSummary) -> Result<(), ArchiveError> {
    let timeline = position.timelines.at(position.height).into();
    compare_blocks(archive, timeline, position.height, &[position.hash]).map(drop)
}

/// Compares consecutive blocks from `first` on with those that a timeline has already. Returns the
/// first intact segment that reaches beyond them.
pub(crate) fn compare_blocks(
    archive: &Archive,
    timeline: TimelineId,
    first: Height,
    hashes: &[Hash],
) -> Result<Option<Segment>, ArchiveError> {
    let expected_hash = |height: Height| {
        hashes
            .get(usize::try_from(height.0.checked_sub(first.0)?).ok()?)
            .copied()
    };

    for name in archive
        .store
        .list(&format!("{BLOCKS}/{timeline}"), Some(&timeline.stem(first)))
    {
        // A segment with the expected hash in its name agrees, and need not be read.
        let Some(segment) = Segment::parse(&name?)
            .filter(|segment| expected_hash(segment.last_height) != Some(segment.last_block_hash))
        else {
            continue;
        };
        let Some((_, blocks)) = archive.intact_segment(&segment)? else {
            continue;
        };

        let conflicting_proof = blocks.into_iter().map(|block| block.proof).find(|proof| {
            expected_hash(proof.height()).is_some_and(|hash| Some(hash) != proof.block())
        });
        if let Some(proof) = conflicting_proof {
            return Err(ArchiveError::Forked(archive.fork().insert(proof).height()));
        }
        return Ok(Some(segment));
    }
    Ok(None)
}
