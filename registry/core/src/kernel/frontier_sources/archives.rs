//! Tracks where the site's archives end. If the whole site is an old copy, only an archive can show
//! that the chain went further.
//!
//! An old store cannot verify a later epoch, so nothing here is stored. The archivers repeat their
//! reports instead.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{
    CommitCertificate, Epoch, Frontier, FrontierGap, Hash, Height, PublicKey, TimelineAncestry,
    abandonment::BranchPoint, registry_api::BackupArchiveEnd,
};

use crate::{Now, kernel::membership::chain::TrackedChain, mutant};

/// Limit on the remembered archives. Each has an archiver of its own, and a site has one or two.
pub(crate) const MAX_ARCHIVES: usize = 8;
/// How long after its start the registry lets nodes wait for the archiver's first report. The wait
/// is bounded, because producing blocks must not depend on the archive.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// The archivers' last reports, and the operator's request to disown an archived timeline.
#[derive(Clone, Debug, Default)]
pub(crate) struct BackupArchiveReports {
    /// The last report about each archive, by the hash of its location. A report need not name one.
    ends_by_location_hash: BTreeMap<Option<Hash>, BackupArchiveEnd>,
    /// Whether this registry runs an archiver for a chain that already exists.
    expects_archiver_report: bool,
    /// The operator's last request to disown a timeline. It is kept while an archive still ends on
    /// that timeline.
    timeline_disown_request: Option<(Epoch, TimelineDisownProgress)>,
}

/// The state of an operator's request to disown a timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TimelineDisownProgress {
    /// The archivers are asked to mark the timeline as disowned.
    Requested,
    /// An archiver has seen the timeline grow, so another site still runs it. The request is not
    /// retried, because it would then succeed as soon as that site pauses.
    Refused,
}

impl BackupArchiveReports {
    /// Creates the state without any report. `expects_report` says whether this registry runs an
    /// archiver for a chain that already exists.
    pub(crate) fn new(expects_report: bool) -> Self {
        Self {
            expects_archiver_report: expects_report,
            ..Self::default()
        }
    }

    /// Returns whether any archiver has reported since this registry's start.
    pub(crate) fn has_report(&self) -> bool {
        !self.ends_by_location_hash.is_empty()
    }

    /// Returns whether this registry runs an archiver, and no archiver has reported yet.
    pub(crate) fn lacks_first_report(&self) -> bool {
        self.expects_archiver_report && !self.has_report()
    }

    /// Returns whether starting nodes should still wait for the archiver's first report.
    pub(crate) fn awaits_first_report(&self, now: Now) -> bool {
        self.lacks_first_report() && now < ARCHIVE_TIMEOUT
    }

    /// Records where the archive at a location ends.
    pub(crate) fn report(&mut self, location_hash: Option<Hash>, end: BackupArchiveEnd) {
        if self.ends_by_location_hash.len() < MAX_ARCHIVES
            || self.ends_by_location_hash.contains_key(&location_hash)
        {
            self.ends_by_location_hash.insert(location_hash, end);
        }

        // The operator's request to disown (give up) a timeline is complete once no archive ends on
        // that timeline.
        self.timeline_disown_request = self
            .timeline_disown_request
            .filter(|(timeline, _)| self.any_ends_on(*timeline));
    }

    /// Records the operator's request to disown a timeline, if an archiver has that timeline.
    pub(crate) fn disown(&mut self, timeline: Epoch) {
        if self.any_ends_on(timeline) {
            self.timeline_disown_request = Some((timeline, TimelineDisownProgress::Requested));
        }
    }

    /// Refuses the request to disown a timeline, because an archiver has seen that timeline grow.
    pub(crate) fn refuse_disown(&mut self, timeline: Epoch) {
        if self.timeline_to_disown() == Some(timeline) {
            self.timeline_disown_request = Some((timeline, TimelineDisownProgress::Refused));
        }
    }

    /// Returns the timeline that the archivers are to mark as disowned.
    pub(crate) fn timeline_to_disown(&self) -> Option<Epoch> {
        let (timeline, progress) = self.timeline_disown_request?;
        (progress == TimelineDisownProgress::Requested).then_some(timeline)
    }

    /// Returns the timeline that was not disowned because it still grew.
    pub(crate) fn growing_timeline(&self) -> Option<Epoch> {
        let (timeline, progress) = self.timeline_disown_request?;
        (progress == TimelineDisownProgress::Refused).then_some(timeline)
    }

    fn any_ends_on(&self, timeline: Epoch) -> bool {
        self.ends_by_location_hash
            .values()
            .filter_map(|end| end.frontier)
            .any(|frontier| frontier.timeline_start_epoch == Some(timeline))
    }

    /// Returns an archive that shows that the store's epoch has ended.
    pub(crate) fn ahead_of(&self, chain: &TrackedChain) -> Option<&BackupArchiveEnd> {
        self.ends_by_location_hash.values().find(|end| {
            has_passed(end, chain, chain.validators_in_force.epoch())
                && !mutant!(LaterArchiveIgnored)
        })
    }

    /// Returns the lowest point at which an archive proves that the chain has left the branch of a
    /// node in `epoch`.
    pub(crate) fn branch_point(&self, chain: &TrackedChain, epoch: Epoch) -> Option<BranchPoint> {
        // If only the store is behind, the node is on the later timeline already.
        self.ends_by_location_hash
            .values()
            .filter_map(|end| proven_branch_point(end, chain))
            .filter(|point| epoch < point.epoch && !mutant!(BranchPointWithheld))
            .min_by_key(|point| point.base)
    }

    /// Returns the height at which the nodes and an archive have different blocks.
    pub(crate) fn fork_height(&self) -> Option<Height> {
        self.ends_by_location_hash
            .values()
            .find_map(|end| end.differs_from_nodes_at_height)
    }

    /// Returns the archived certificates that the registry passes on to a validator without
    /// verifying or storing them: those of a later epoch, and those of the other side of a fork.
    pub(crate) fn unverified_certificates(
        &self,
        chain: &TrackedChain,
        key: &PublicKey,
    ) -> impl Iterator<Item = &CommitCertificate> {
        // The store may be too old to know the validator, so the archive's validators count too.
        let ends = self
            .ends_by_location_hash
            .values()
            .filter(|end| chain.has_named(key) || end.frontier_validators.contains(key));

        ends.flat_map(|end| {
            let is_of_later_epoch = |certificate: &&CommitCertificate| {
                certificate.epoch > chain.validators_in_force.epoch()
            };

            let near_store_epoch =
                end.certificate_nearest_registry_epoch
                    .as_ref()
                    .filter(|certificate| {
                        let is_on_same_timeline =
                            end.certificate_timeline_start_epoch == chain.timeline();
                        end.differs_from_nodes_at_height.is_some()
                            || (is_of_later_epoch(certificate) && is_on_same_timeline)
                    });
            let at_frontier = end
                .frontier_certificate
                .as_ref()
                .filter(is_of_later_epoch)
                .filter(|_| !mutant!(ArchivedHeadWithheld));
            near_store_epoch.into_iter().chain(at_frontier)
        })
    }
}

/// Returns whether an archive shows that `epoch` of this site has ended, or that its timeline was
/// abandoned.
pub(crate) fn has_passed(end: &BackupArchiveEnd, chain: &TrackedChain, epoch: Epoch) -> bool {
    let Some(archived) = end.frontier else {
        return false;
    };

    // The store does not know the timeline of an epoch above its own.
    let site_position = Frontier {
        timeline_start_epoch: (epoch <= chain.validators_in_force.epoch())
            .then(|| chain.timeline()),
        ..Frontier::new(epoch, Height(0))
    };
    let is_archive_ahead = matches!(
        archived.compare(&site_position),
        FrontierGap::Epoch | FrontierGap::Timeline
    );

    // If the store has the record of the archive's epoch, and that epoch has decided no block yet,
    // this site is itself changing to that epoch. The old validators may still be needed to
    // complete the change, so their epoch does not count as ended.
    let is_own_change_under_way =
        end.frontier_certificate.is_none() && chain.epoch_records.contains_key(&archived.epoch);
    is_archive_ahead && !is_own_change_under_way
}

/// Returns where an archive's timeline has left this site's, if it is later and has a certified
/// block. Without one, it is only a record that the authority has signed.
fn proven_branch_point(end: &BackupArchiveEnd, chain: &TrackedChain) -> Option<BranchPoint> {
    let archived_timelines = end.timelines.as_ref()?;
    let timeline = archived_timelines.current();
    if timeline.first_epoch <= chain.timeline() {
        return None;
    }

    // An adopted block is final by the record, and not by votes.
    let first_certified_height = if timeline.adopted_block_hash.is_some() {
        timeline.first_height.next()
    } else {
        timeline.first_height
    };
    if end.frontier?.height < first_certified_height && !mutant!(UncertifiedTimelineProves) {
        return None;
    }

    let mut own_timelines = TimelineAncestry::default();
    for signed in chain.epoch_records.values() {
        own_timelines.note_record(&chain.genesis_document.chain(), &signed.record);
    }
    Some(BranchPoint {
        epoch: timeline.first_epoch,
        base: own_timelines.last_shared_height(archived_timelines)?,
    })
}
