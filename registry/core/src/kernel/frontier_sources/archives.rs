//! Where the site's archives end. If the whole site is an old copy, they are the only witnesses.
//!
//! A later epoch cannot be verified with an old store, so nothing here is stored. Archivers repeat their reports.

use std::{collections::BTreeMap, time::Duration};

use axolotl_common::{
    CommitCertificate, Epoch, Frontier, FrontierGap, Hash, Height, PublicKey,
    registry_api::ArchiveEnd,
};

use crate::{Now, kernel::membership::chain::TrackedChain, mutant};

/// Most archives that are remembered. Each has an archiver of its own, and a site has one or two.
pub(crate) const MAX_ARCHIVES: usize = 8;
/// How long after its start the registry lets nodes wait for the archive, which must not become necessary for blocks.
const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(10);

/// See the [module](self).
#[derive(Clone, Debug, Default)]
pub(crate) struct Archives {
    /// The last report about each place. An archiver of release 0.5 names none.
    ends: BTreeMap<Option<Hash>, ArchiveEnd>,
    is_expected: bool,
    /// The operator's last request to disown a timeline, until no archive ends on that one.
    disowning: Option<(Epoch, Disowning)>,
}

/// How far a request to disown a timeline has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Disowning {
    /// The archivers are to mark the timeline.
    Requested,
    /// An archiver has seen it grow. The request has ended, or it would take effect at the other
    /// site's next pause.
    Refused,
}

impl Archives {
    /// `is_expected` says whether this registry runs an archiver for a chain that exists.
    pub(crate) fn new(is_expected: bool) -> Self {
        Self {
            is_expected,
            ..Self::default()
        }
    }

    /// Whether this registry's archiver has not reported yet.
    pub(crate) fn is_unread(&self) -> bool {
        self.is_expected && self.ends.is_empty()
    }

    /// Whether the archiver is about to say how far the archive reaches.
    pub(crate) fn is_awaited(&self, now: Now) -> bool {
        self.is_unread() && now < ARCHIVE_TIMEOUT
    }

    pub(crate) fn report(&mut self, place: Option<Hash>, end: ArchiveEnd) {
        if self.ends.len() < MAX_ARCHIVES || self.ends.contains_key(&place) {
            self.ends.insert(place, end);
        }
        self.disowning = self
            .disowning
            .filter(|(timeline, _)| self.ends_on(*timeline));
    }

    pub(crate) fn disown(&mut self, timeline: Epoch) {
        self.disowning = Some((timeline, Disowning::Requested));
    }

    /// Ends the request to disown a timeline that still grows.
    pub(crate) fn refuse_disown(&mut self, timeline: Epoch) {
        if self.disowned() == Some(timeline) {
            self.disowning = Some((timeline, Disowning::Refused));
        }
    }

    /// Returns the timeline that the archivers are to mark as disowned.
    pub(crate) fn disowned(&self) -> Option<Epoch> {
        let (timeline, stage) = self.disowning?;
        (stage == Disowning::Requested).then_some(timeline)
    }

    /// Returns the timeline that was not disowned because it still grew.
    pub(crate) fn growing(&self) -> Option<Epoch> {
        let (timeline, stage) = self.disowning?;
        (stage == Disowning::Refused).then_some(timeline)
    }

    fn ends_on(&self, timeline: Epoch) -> bool {
        self.ends
            .values()
            .any(|end| end.frontier.is_some_and(|at| at.timeline == Some(timeline)))
    }

    /// Returns an archive that has passed the store's epoch.
    pub(crate) fn ahead_of(&self, chain: &TrackedChain) -> Option<&ArchiveEnd> {
        self.ends.values().find(|end| {
            has_passed(end, chain, chain.validators.epoch()) && !mutant!(LaterArchiveIgnored)
        })
    }

    /// Returns the height at which the nodes and an archive have different blocks.
    pub(crate) fn fork(&self) -> Option<Height> {
        self.ends.values().find_map(|end| end.fork)
    }

    /// Returns the certificates for a validator that the store cannot take: those of a later epoch, or of the other side of a fork.
    /// The store may be too old to know that validator.
    pub(crate) fn unverified(
        &self,
        chain: &TrackedChain,
        key: &PublicKey,
    ) -> impl Iterator<Item = &CommitCertificate> {
        let ends = self
            .ends
            .values()
            .filter(|end| chain.has_named(key) || end.validators.contains(key));
        ends.flat_map(|end| {
            let is_later = |one: &&CommitCertificate| one.epoch > chain.validators.epoch();
            let first = end.certificate.as_ref().filter(|one| {
                end.fork.is_some() || (is_later(one) && end.timeline == chain.timeline())
            });
            first.into_iter().chain(
                end.frontier_certificate
                    .as_ref()
                    .filter(is_later)
                    .filter(|_| !mutant!(ArchivedHeadWithheld)),
            )
        })
    }
}

/// Whether an archive shows that an epoch of this site has ended.
pub(crate) fn has_passed(end: &ArchiveEnd, chain: &TrackedChain, epoch: Epoch) -> bool {
    let copy = Frontier {
        timeline: (epoch <= chain.validators.epoch()).then(|| chain.timeline()),
        ..Frontier::new(epoch, Height(0))
    };
    end.frontier.is_some_and(|archived| {
        // This store's own change is under way. The old validators may still be needed to complete it.
        let is_pending =
            end.frontier_certificate.is_none() && chain.records.contains_key(&archived.epoch);
        matches!(
            archived.compare(&copy),
            FrontierGap::Epoch | FrontierGap::Timeline
        ) && !is_pending
    })
}
