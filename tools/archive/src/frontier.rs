//! The archive as a witness of the [frontier](axolotl_common::frontier): where it ends, and whether it contradicts a node.
//!
//! Anybody with the bucket's keys can make up a name, so only decrypted objects count.

use std::sync::Arc;

use axolotl_chain::{ChainEndSummary, TimelineAncestry};
use axolotl_common::{CommitCertificate, Epoch, Hash, Height, registry_api::BackupArchiveEnd};

use crate::{Archive, ArchiveError, Segment, TimelineId, catalog::BLOCKS};

/// Follows the end of an archive. After the first look, the work depends only on what others have written since.
pub struct FrontierWatch {
    archive: Arc<Archive>,
    newest: Option<ChainEndSummary>,
    /// The last report, and the registry's epoch that it was made for.
    report: Option<(Epoch, BackupArchiveEnd)>,
    /// Whether this process has archived blocks that no report includes.
    has_skipped: bool,
}

fn rank(position: &ChainEndSummary) -> (TimelineId, Height, Epoch) {
    (
        position.timelines.current().into(),
        position.height,
        position.epoch,
    )
}

impl FrontierWatch {
    /// Starts without knowledge of the archive.
    pub fn new(archive: Arc<Archive>) -> Self {
        Self {
            archive,
            newest: None,
            report: None,
            has_skipped: false,
        }
    }

    /// Returns the latest timeline that was found.
    pub fn timeline(&self) -> Option<TimelineId> {
        self.newest.as_ref().map(|newest| rank(newest).0)
    }

    /// Returns the timelines that lead to the latest one.
    pub fn line(&self) -> Option<&TimelineAncestry> {
        self.newest.as_ref().map(|newest| &newest.timelines)
    }

    /// Lets the next look skip everything up to a position that this process has archived.
    pub fn skip_to(&mut self, position: &ChainEndSummary) {
        self.has_skipped = true;
        self.note(position);
    }

    /// Includes the skipped blocks in the next report. An archiver on another machine outlives a revert of the site, and must then
    /// testify to what it wrote itself.
    pub fn rewind(&mut self) {
        if self.has_skipped {
            *self = Self::new(Arc::clone(&self.archive));
        }
    }

    fn note(&mut self, position: &ChainEndSummary) {
        if Some(rank(position)) > self.newest.as_ref().map(rank) {
            self.newest = Some(position.clone());
        }
    }

    /// Marks the latest timeline as given up, if it has this number. Returns whether it did.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn disown(&mut self, number: Epoch) -> Result<bool, ArchiveError> {
        let Some(timeline) = self.timeline().filter(|timeline| timeline.epoch == number) else {
            return Ok(false);
        };
        self.archive.disown(timeline)?;
        (self.newest, self.report) = (None, None);
        Ok(true)
    }

    /// Returns where the archive ends, apart from skipped blocks. `epoch` is the registry's.
    ///
    /// # Errors
    /// When the storage fails.
    pub fn look(&mut self, epoch: Epoch) -> Result<BackupArchiveEnd, ArchiveError> {
        let before = self.newest.clone();
        let found = self.find(epoch);
        // Otherwise the next look would skip what this one has found and not reported.
        let mut end = found.inspect_err(|_| self.newest = before)?;
        self.report = Some((epoch, end.clone()));
        if let Some(proof) = &*self.archive.fork() {
            (end.differs_from_nodes_at_height, end.certificate) =
                (Some(proof.height()), proof.certificate().cloned());
        }
        Ok(end)
    }

    fn find(&mut self, epoch: Epoch) -> Result<BackupArchiveEnd, ArchiveError> {
        let before = self.newest.as_ref().map(rank);
        if self.report.is_none() {
            for base in self.archive.bases(&mut Vec::new())?.live().bases {
                self.note(&base.holdings.chain_end);
            }
        }
        let last = self.read_newest_segment()?;
        let Some(newest) = self
            .newest
            .as_ref()
            .filter(|newest| Some(rank(newest)) != before)
        else {
            return Ok(self.report.clone().unwrap_or_default().1);
        };
        let last = last.filter(|last| last.epoch == newest.epoch);
        let is_later = |at: Epoch| at > epoch;
        let exposing = match &self.report {
            _ if last.is_some() && !is_later(newest.epoch) => BackupArchiveEnd {
                timeline: rank(newest).0.epoch,
                certificate: last.clone(),
                ..BackupArchiveEnd::default()
            },
            // The search lists the whole archive, and the end of an ended epoch does not change.
            Some((asked, end))
                if *asked == epoch && end.frontier.is_some_and(|known| is_later(known.epoch)) =>
            {
                end.clone()
            }
            _ => end_of_epoch(&self.archive, epoch)?,
        };
        Ok(BackupArchiveEnd {
            frontier: Some(newest.frontier()),
            frontier_validators: newest
                .validators
                .iter()
                .map(|member| member.public_key)
                .collect(),
            frontier_certificate: last,
            ..exposing
        })
    }

    /// Notes the last intact segment that ends at or above the newest position, and returns the certificate of its last block.
    fn read_newest_segment(&mut self) -> Result<Option<CommitCertificate>, ArchiveError> {
        // A base has no certificate, so the first look also reads the segment that ends with it.
        let above = u64::from(self.report.is_some());
        let mut after = self
            .newest
            .as_ref()
            .map(|newest| rank(newest).0.stem(Height(newest.height.0 + above)));
        let (mut later, mut accepted) = (Vec::new(), self.timeline());
        'listing: loop {
            for segment in self.archive.segments(after.clone().as_deref()) {
                let segment = segment?;
                if Some(segment.timeline) != accepted
                    && self.archive.is_disowned(segment.timeline)?
                {
                    after = Some(format!("{BLOCKS}/{}/z", segment.timeline));
                    continue 'listing;
                }
                accepted = Some(segment.timeline);
                later.push(segment);
            }
            break;
        }
        for segment in later.iter().rev() {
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

/// Returns the certificate that best exposes an old copy of a chain in this epoch: the last that its validators signed, or else
/// the first of their successors. Unless the chain is such a copy, the work does not grow with it.
fn end_of_epoch(archive: &Archive, epoch: Epoch) -> Result<BackupArchiveEnd, ArchiveError> {
    let bases = archive.bases(&mut Vec::new())?.live().bases;
    let bases = bases.iter().filter(|base| base.timeline().epoch <= epoch);
    let Some(base) = bases.max_by_key(|base| (base.timeline(), base.height())) else {
        return Ok(BackupArchiveEnd::default());
    };
    let position = &base.holdings.chain_end;
    let catalog = match position.epoch > epoch {
        true => archive.catalog(&mut Vec::new())?,
        false => archive.recent(&position.timelines)?,
    };
    let mut segments = catalog.live().segments;
    let timelines = segments.iter().map(|segment| segment.timeline.epoch);
    let timeline = timelines
        .filter(|timeline| *timeline <= epoch)
        .max()
        .unwrap_or_default();
    segments.retain(|segment| segment.timeline.epoch == timeline);
    segments.sort_by_key(|segment| segment.last);
    // A binary search that looks at the end first.
    let (mut own, mut later, mut place) = (None, None, segments.len().saturating_sub(1));
    while let Some(segment) = segments.get(place) {
        let (ours, theirs): (Vec<_>, Vec<_>) = archive
            .intact_segment(segment)?
            .into_iter()
            .flat_map(|(_, blocks)| blocks)
            .filter_map(|block| block.proof.certificate().cloned())
            .partition(|one| one.epoch <= epoch);
        if let Some(last) = ours.into_iter().next_back() {
            own = Some(last);
            segments.drain(..=place);
        } else if let Some(first) = theirs.into_iter().next() {
            later = Some(first);
            segments.truncate(place);
        } else {
            segments.remove(place);
        }
        place = segments.len() / 2;
    }
    Ok(BackupArchiveEnd {
        timeline,
        certificate: own.or(later),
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

/// Compares consecutive blocks from `first` on with those that a timeline has already. Returns the first intact segment that reaches
/// beyond them.
pub(crate) fn compare_blocks(
    archive: &Archive,
    timeline: TimelineId,
    first: Height,
    hashes: &[Hash],
) -> Result<Option<Segment>, ArchiveError> {
    let own = |height: Height| {
        hashes
            .get(usize::try_from(height.0.checked_sub(first.0)?).ok()?)
            .copied()
    };
    for name in archive
        .store
        .list(&format!("{BLOCKS}/{timeline}"), Some(&timeline.stem(first)))
    {
        let Some(segment) =
            Segment::parse(&name?).filter(|segment| own(segment.last) != Some(segment.hash))
        else {
            continue;
        };
        let Some((_, blocks)) = archive.intact_segment(&segment)? else {
            continue;
        };
        let mut proofs = blocks.into_iter().map(|block| block.proof);
        if let Some(proof) =
            proofs.find(|proof| own(proof.height()).is_some_and(|hash| Some(hash) != proof.block()))
        {
            return Err(ArchiveError::Forked(archive.fork().insert(proof).height()));
        }
        return Ok(Some(segment));
    }
    Ok(None)
}
