//! The highest certificate of each epoch.
//!
//! An old copy can verify only a certificate of its own epoch, so the last one of every ended epoch is kept too. Heartbeats seldom
//! show that very block. The registry asks for it, which also completes a store of an earlier release.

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
        effect::Output,
        stored::{Certified, EpochEnd, Write},
    },
};

/// Shortest time between two writes. It is below the heartbeat interval, so that a lone validator's every report is stored.
const WRITE_INTERVAL: Duration = Duration::from_secs(4);

/// Why a node's head is not a block of the chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contradiction {
    /// An operator gave the block up.
    Abandoned,
    /// Old copies or retired keys have certified it.
    Fork,
}

/// See the [module](self).
#[derive(Clone, Debug)]
pub(crate) struct Certificates {
    highest: Option<Certified>,
    is_stored: bool,
    next_write: Now,
    ends: BTreeMap<Epoch, EpochEnd>,
    /// Ended epochs whose last certificate is not confirmed, each with the nodes that have answered.
    wanted: BTreeMap<Epoch, BTreeSet<PublicKey>>,
    /// The epoch in force when `wanted` was last extended.
    reviewed: Epoch,
    /// Trusted nodes whose last heartbeat contradicts the chain.
    contradictions: BTreeMap<PublicKey, Contradiction>,
}

impl Certificates {
    pub(crate) fn restored(highest: Option<Certified>, ends: BTreeMap<Epoch, EpochEnd>) -> Self {
        Self {
            highest,
            is_stored: true,
            next_write: Now::ZERO,
            ends,
            wanted: BTreeMap::new(),
            reviewed: Epoch(0),
            contradictions: BTreeMap::new(),
        }
    }

    /// Returns the highest certificate, unless an operator has given up its timeline.
    pub(crate) fn highest(&self, chain: &TrackedChain) -> Option<&CommitCertificate> {
        let highest = self
            .highest
            .as_ref()
            .filter(|one| one.timeline == chain.timeline());
        highest.map(|one| &one.certificate)
    }

    /// Returns the highest certificate of one epoch.
    pub(crate) fn of(&self, epoch: Epoch) -> Option<&CommitCertificate> {
        let highest = self
            .highest
            .iter()
            .map(|one| &one.certificate)
            .filter(|one| one.epoch == epoch);
        highest
            .chain(self.ends.get(&epoch).map(|end| &end.certificate))
            .max_by_key(|one| one.height)
    }

    /// Returns the newest certificate with a key's precommit. A node of release 0.5 checks nothing else.
    pub(crate) fn signed_by(
        &self,
        chain: &TrackedChain,
        key: &PublicKey,
    ) -> Option<&CommitCertificate> {
        let ends = self
            .ends
            .range(chain.timeline()..)
            .rev()
            .map(|(_, end)| &end.certificate);
        self.highest(chain)
            .into_iter()
            .chain(ends)
            .find(|one| one.precommit_of(key).is_some())
    }

    /// Returns the epochs whose last certificate a node is to send, the newest first.
    pub(crate) fn wanted_from(&self, key: &PublicKey, its_epoch: Epoch) -> Vec<Epoch> {
        let open = self
            .wanted
            .range(..its_epoch)
            .rev()
            .take(FrontierProofs::MAX);
        open.filter(|(_, answered)| !answered.contains(key))
            .map(|(epoch, _)| *epoch)
            .collect()
    }

    pub(crate) fn contradiction(&self, key: &PublicKey) -> Option<Contradiction> {
        self.contradictions.get(key).copied()
    }

    /// Handles the certificates in a trusted node's heartbeat: that of its head, and those that were wanted.
    pub(crate) fn heartbeat(
        &mut self,
        chain: &TrackedChain,
        key: PublicKey,
        head: Option<CommitCertificate>,
        ends: Vec<CommitCertificate>,
        out: &mut Output,
    ) {
        for end in ends.into_iter().take(FrontierProofs::MAX) {
            self.note_end(chain, key, end, out);
        }
        match head.as_ref().and_then(|head| self.judge(chain, head)) {
            Some(contradiction) => self.contradictions.insert(key, contradiction),
            None => self.contradictions.remove(&key),
        };
        self.raise(chain, head, out);
    }

    /// Notes the epochs that have ended since the last call. A recovery's record is its own proof.
    pub(crate) fn review(&mut self, chain: &TrackedChain) {
        for (set, successor) in chain.ended_since(self.reviewed) {
            if successor.record.kind.is_planned()
                && !self.ends.get(&set.epoch()).is_some_and(|end| end.is_last)
            {
                self.wanted.entry(set.epoch()).or_default();
            }
        }
        self.reviewed = chain.validators.epoch();
    }

    /// Takes a higher certificate. Only the validators in force prove anything: retired keys may have been stolen.
    pub(crate) fn raise(
        &mut self,
        chain: &TrackedChain,
        certificate: Option<CommitCertificate>,
        out: &mut Output,
    ) {
        let is_higher = |one: &CommitCertificate| {
            self.highest(chain)
                .is_none_or(|known| Frontier::from(one).is_beyond(&known.into()))
        };
        let is_final = |one: &CommitCertificate| {
            one.verify(&chain.document.chain(), &chain.validators)
                .is_ok()
        };
        if let Some(certificate) = certificate.filter(is_higher).filter(is_final) {
            let timeline = chain.timeline();
            let before = self.highest.replace(Certified {
                timeline,
                certificate,
            });
            if let Some(Certified { certificate, .. }) = before
                && certificate.epoch < chain.validators.epoch()
                && !self.ends.contains_key(&certificate.epoch)
            {
                self.store_end(
                    EpochEnd {
                        certificate,
                        is_last: false,
                    },
                    out,
                );
            }
            self.is_stored = false;
        }
        if let Some(highest) = &self.highest
            && !self.is_stored
            && out.at.now >= self.next_write
            && !mutant!(CertificateNotStored)
        {
            out.persist(Write::Certified(highest.clone()));
            (self.is_stored, self.next_write) = (true, out.at.now + WRITE_INTERVAL);
        }
    }

    /// Takes a node's answer. The highest one counts as the last once more nodes have answered than may lie.
    fn note_end(
        &mut self,
        chain: &TrackedChain,
        key: PublicKey,
        answer: CommitCertificate,
        out: &mut Output,
    ) {
        let epoch = answer.epoch;
        let Some(answered) = self
            .wanted
            .get_mut(&epoch)
            .filter(|_| chain.is_certified(&answer))
        else {
            return;
        };
        answered.insert(key);
        let is_last = answered.len() >= chain.enough(chain.validators.len());
        if is_last {
            self.wanted.remove(&epoch);
        }
        let higher = self.of(epoch).filter(|known| known.height >= answer.height);
        let end = EpochEnd {
            certificate: higher.cloned().unwrap_or(answer),
            is_last,
        };
        if self.ends.get(&epoch) != Some(&end) {
            self.store_end(end, out);
        }
    }

    fn store_end(&mut self, end: EpochEnd, out: &mut Output) {
        if !mutant!(EpochEndsNotStored) {
            out.persist(Write::EpochEnd(end.clone()));
        }
        self.ends.insert(end.certificate.epoch, end);
    }

    /// Compares a node's head with what is known of its epoch.
    fn judge(&self, chain: &TrackedChain, head: &CommitCertificate) -> Option<Contradiction> {
        let (epoch, timeline) = (head.epoch, chain.timeline());
        let copy = Frontier::from(head).with_timeline(timeline);
        let contradicts =
            |known: Frontier| known.with_timeline(timeline).compare(&copy) == FrontierGap::Fork;
        let later = chain
            .records
            .range(epoch..)
            .map(|(_, signed)| &signed.record);
        let recovered = later
            .take_while(|record| record.number <= chain.validators.epoch())
            .filter(|record| record.number > epoch && record.kind.takes_effect_between_blocks())
            .find(|record| contradicts(Frontier::new(record.number, record.base_height)));
        if recovered.is_some_and(|record| record.kind != RecordKind::Recovery) {
            return Some(Contradiction::Abandoned);
        }
        let last = self.ends.get(&epoch).filter(|end| end.is_last);
        let is_fork = recovered.is_some()
            || last.is_some_and(|end| head.height > end.certificate.height)
            || self
                .of(epoch)
                .is_some_and(|known| contradicts(known.into()));
        (is_fork && chain.is_certified(head)).then_some(Contradiction::Fork)
    }
}
