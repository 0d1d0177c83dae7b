//! Keeps the highest known commit certificate of each epoch.
//!
//! A node on an old copy of its disk can verify only a certificate of its own epoch. So besides the
//! highest certificate of the chain, the registry keeps the last one of every ended epoch, the
//! epoch's *end*. A heartbeat rarely happens to carry exactly that certificate, so the registry
//! asks the nodes for it. That also fills in the ends that an old or restored store lacks.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use axolotl_common::{
    CommitCertificate, Epoch, Frontier, FrontierGap, FrontierProofs, PublicKey,
    membership::RecordKind,
};

use crate::{
    Now,
    kernel::membership::chain::TrackedChain,
    mutant,
    types::{
        effect::EffectCollector,
        stored::{EpochEnd, HighestCertificate, StoreWrite},
    },
};

/// Shortest time between two writes of the highest certificate. It is below the heartbeat interval,
/// so that on a chain with one validator the certificate of every heartbeat is stored.
const WRITE_INTERVAL: Duration = Duration::from_secs(4);

/// Why a node's head is not a block of the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeadContradiction {
    /// The block is above the base of a forced or restart record, so an operator gave it up.
    Abandoned,
    /// The block has a valid certificate, which old copies or retired keys must have signed.
    Fork,
}

/// The highest certificate of the chain, and the end of each earlier epoch.
#[derive(Clone, Debug)]
pub(crate) struct EpochCertificates {
    highest_certificate: Option<HighestCertificate>,
    /// Whether the store holds the current value of `highest_certificate`.
    is_highest_certificate_stored: bool,
    /// The earliest time at which `highest_certificate` may be written again.
    next_certificate_write_at: Now,
    epoch_end_certificates: BTreeMap<Epoch, EpochEnd>,
    /// Ended epochs whose last certificate is unconfirmed, each with the nodes that have answered.
    responders_by_unconfirmed_end: BTreeMap<Epoch, BTreeSet<PublicKey>>,
    /// Every ended epoch below this one has been examined for an unconfirmed end.
    epoch_ends_examined_below: Epoch,
    /// Trusted nodes whose last heartbeat contradicts the chain.
    head_contradictions: BTreeMap<PublicKey, HeadContradiction>,
}

impl EpochCertificates {
    pub(crate) fn restored(
        highest: Option<HighestCertificate>,
        epoch_ends: BTreeMap<Epoch, EpochEnd>,
    ) -> Self {
        Self {
            highest_certificate: highest,
            is_highest_certificate_stored: true,
            next_certificate_write_at: Now::ZERO,
            epoch_end_certificates: epoch_ends,
            responders_by_unconfirmed_end: BTreeMap::new(),
            epoch_ends_examined_below: Epoch(0),
            head_contradictions: BTreeMap::new(),
        }
    }

    /// Returns the highest certificate, unless an operator has given up its timeline.
    pub(crate) fn highest(&self, chain: &TrackedChain) -> Option<&CommitCertificate> {
        let highest = self.highest_certificate.as_ref()?;
        (highest.timeline_first_epoch == chain.timeline()).then_some(&highest.certificate)
    }

    /// Returns the highest known certificate of one epoch.
    pub(crate) fn highest_of_epoch(&self, epoch: Epoch) -> Option<&CommitCertificate> {
        let highest_if_in_epoch = self
            .highest_certificate
            .iter()
            .map(|highest| &highest.certificate)
            .filter(|certificate| certificate.epoch == epoch);
        let epoch_end = self
            .epoch_end_certificates
            .get(&epoch)
            .map(|end| &end.certificate);

        highest_if_in_epoch
            .chain(epoch_end)
            .max_by_key(|certificate| certificate.height)
    }

    /// Returns the epochs whose last certificate a node in `node_epoch` should send, newest first.
    pub(crate) fn ends_to_request_from(&self, key: &PublicKey, node_epoch: Epoch) -> Vec<Epoch> {
        self.responders_by_unconfirmed_end
            .range(..node_epoch)
            .rev()
            .take(FrontierProofs::MAX)
            .filter(|(_, responders)| !responders.contains(key))
            .map(|(epoch, _)| *epoch)
            .collect()
    }

    /// Returns how the head in a node's last heartbeat contradicts the chain, if it does.
    pub(crate) fn contradiction(&self, key: &PublicKey) -> Option<HeadContradiction> {
        self.head_contradictions.get(key).copied()
    }

    /// Handles the certificates in a trusted node's heartbeat: that of its head, and the epoch ends
    /// that the registry asked for.
    pub(crate) fn on_heartbeat(
        &mut self,
        chain: &TrackedChain,
        key: PublicKey,
        head: Option<CommitCertificate>,
        ends: Vec<CommitCertificate>,
        out: &mut EffectCollector,
    ) {
        for end in ends.into_iter().take(FrontierProofs::MAX) {
            self.on_reported_end(chain, key, end, out);
        }

        let contradiction = head
            .as_ref()
            .and_then(|head| self.find_contradiction(chain, head));
        match contradiction {
            Some(contradiction) => self.head_contradictions.insert(key, contradiction),
            None => self.head_contradictions.remove(&key),
        };

        self.raise_highest(chain, head, out);
    }

    /// Starts to ask for the last certificate of the epochs that have ended since the last call.
    pub(crate) fn track_ended_epochs(&mut self, chain: &TrackedChain) {
        for (set, successor) in chain.ended_since(self.epoch_ends_examined_below) {
            // If a recovery ended the epoch, its record proves the end without a certificate.
            let ended_by_block = successor.record.kind.is_planned();
            let is_end_confirmed = self
                .epoch_end_certificates
                .get(&set.epoch())
                .is_some_and(|end| end.is_confirmed_last_block);
            if ended_by_block && !is_end_confirmed {
                self.responders_by_unconfirmed_end
                    .entry(set.epoch())
                    .or_default();
            }
        }

        // The epochs of a past that is still being learned must be examined later.
        if !chain.lacks_past() {
            self.epoch_ends_examined_below = chain.validators_in_force.epoch();
        }
    }

    /// Makes `certificate` the highest one if it is valid and higher. Then stores the highest
    /// certificate, at most once per [`WRITE_INTERVAL`].
    pub(crate) fn raise_highest(
        &mut self,
        chain: &TrackedChain,
        certificate: Option<CommitCertificate>,
        out: &mut EffectCollector,
    ) {
        if let Some(certificate) = certificate
            && self.is_valid_and_higher(chain, &certificate)
        {
            let replaced = self.highest_certificate.replace(HighestCertificate {
                timeline_first_epoch: chain.timeline(),
                certificate,
            });
            self.is_highest_certificate_stored = false;

            // If the replaced certificate belongs to an ended epoch, keep it as the provisional end
            // of that epoch, until the nodes report the epoch's actual last certificate.
            if let Some(HighestCertificate { certificate, .. }) = replaced
                && certificate.epoch < chain.validators_in_force.epoch()
                && !self.epoch_end_certificates.contains_key(&certificate.epoch)
            {
                let provisional_end = EpochEnd {
                    certificate,
                    is_confirmed_last_block: false,
                };
                self.store_end(provisional_end, out);
            }
        }

        if let Some(highest) = &self.highest_certificate
            && !self.is_highest_certificate_stored
            && out.input_time.monotonic_now >= self.next_certificate_write_at
            && !mutant!(CertificateNotStored)
        {
            out.persist(StoreWrite::HighestCertificate(highest.clone()));
            self.is_highest_certificate_stored = true;
            self.next_certificate_write_at = out.input_time.monotonic_now + WRITE_INTERVAL;
        }
    }

    /// Returns whether a certificate is above the highest one, and signed by the validators in
    /// force. Those of earlier epochs prove nothing, because retired keys may have been stolen.
    fn is_valid_and_higher(&self, chain: &TrackedChain, certificate: &CommitCertificate) -> bool {
        let is_higher = self
            .highest(chain)
            .is_none_or(|highest| Frontier::from(certificate).is_beyond(&highest.into()));
        is_higher
            && certificate
                .verify(&chain.genesis_document.chain(), &chain.validators_in_force)
                .is_ok()
    }

    /// Handles a node's answer to the request for an epoch's last certificate. The highest answer
    /// is confirmed as the last once more nodes have answered than can be Byzantine.
    fn on_reported_end(
        &mut self,
        chain: &TrackedChain,
        key: PublicKey,
        reported: CommitCertificate,
        out: &mut EffectCollector,
    ) {
        let epoch = reported.epoch;
        let Some(responders) = self.responders_by_unconfirmed_end.get_mut(&epoch) else {
            return;
        };
        if !chain.is_certified(&reported) {
            return;
        }

        responders.insert(key);
        let is_last =
            responders.len() >= chain.min_credible_reports(chain.validators_in_force.len());
        if is_last {
            self.responders_by_unconfirmed_end.remove(&epoch);
        }

        let certificate = match self.highest_of_epoch(epoch) {
            Some(known) if known.height >= reported.height => known.clone(),
            _ => reported,
        };
        let end = EpochEnd {
            certificate,
            is_confirmed_last_block: is_last,
        };
        if self.epoch_end_certificates.get(&epoch) != Some(&end) {
            self.store_end(end, out);
        }
    }

    fn store_end(&mut self, end: EpochEnd, out: &mut EffectCollector) {
        if !mutant!(EpochEndsNotStored) {
            out.persist(StoreWrite::EpochEnd(end.clone()));
        }
        self.epoch_end_certificates
            .insert(end.certificate.epoch, end);
    }

    /// Returns how a node's head contradicts what the registry knows about the head's epoch.
    fn find_contradiction(
        &self,
        chain: &TrackedChain,
        head: &CommitCertificate,
    ) -> Option<HeadContradiction> {
        let epoch = head.epoch;

        // Put both positions on one timeline, so that only epoch, height and hash are compared.
        let timeline = chain.timeline();
        let head_position = Frontier::from(head).with_timeline(timeline);
        let contradicts_head = |known: Frontier| {
            known.with_timeline(timeline).compare(&head_position) == FrontierGap::Fork
        };

        // Look for a later recovery that continued the chain from below the node's head. If data
        // loss was accepted for that recovery, the head was given up on purpose.
        let recovery_below_head = chain
            .epoch_records
            .range(epoch..)
            .map(|(_, signed)| &signed.record)
            .take_while(|record| record.number <= chain.validators_in_force.epoch())
            .filter(|record| record.number > epoch && record.kind.takes_effect_between_blocks())
            .find(|record| {
                contradicts_head(Frontier::new(record.number, record.starts_after_height))
            });
        if recovery_below_head.is_some_and(|record| record.kind != RecordKind::Recovery) {
            return Some(HeadContradiction::Abandoned);
        }

        let is_above_end_of_epoch = self
            .epoch_end_certificates
            .get(&epoch)
            .is_some_and(|end| end.is_confirmed_last_block && head.height > end.certificate.height);
        let is_fork = recovery_below_head.is_some()
            || is_above_end_of_epoch
            || self
                .highest_of_epoch(epoch)
                .is_some_and(|known| contradicts_head(known.into()));

        // Only a valid certificate proves a fork. Verifying it is costly, so it comes last.
        (is_fork && chain.is_certified(head)).then_some(HeadContradiction::Fork)
    }
}
