//! Epochs that this store lacks, learned from the validators.
//!
//! The store may be a copy from before a change of the validators, a thief of the authority's key may have signed the
//! change, or a new authority may have started from the genesis. While more validators than may lie report an epoch that
//! is unknown here, this registry changes nothing ([`Fence::OldStore`](crate::reason::Fence)). It asks the validators in
//! force, as it knows them, which record succeeded theirs. What more of them than may lie report is true: step by step
//! the store catches up with the chain.

use std::collections::BTreeMap;

use axolotl_common::{
    Hash, PublicKey, SignedRecord,
    membership::{MAX_RECORD_BYTES, check_members},
    registry_api::Directive,
};

use crate::{
    Now,
    effect::Effect,
    membership::Membership,
    mutant,
    stored::{StoredEpoch, Write},
};

/// Interval at which the validators are asked.
const ASK_INTERVAL: Now = Now::from_secs(1);

/// Answers about the epoch after the one in force here.
#[derive(Clone, Debug, Default)]
pub struct Succession {
    asked: Option<Now>,
    /// The last answer of each validator.
    answers: BTreeMap<PublicKey, (Hash, SignedRecord)>,
}

impl Membership<'_> {
    /// Asks the validators for the next epoch, if they are beyond the one in force here.
    pub(crate) fn catch_up(&mut self) {
        let now = self.out.at.now;
        if self.state.outdated(now).is_none() {
            return;
        }
        let asked = self.state.succession.asked;
        if asked.is_some_and(|at| now.saturating_sub(at) < ASK_INTERVAL) {
            return;
        }
        let Some(chain) = &self.state.chain else {
            return;
        };
        let epoch = chain.validators.epoch();
        let members = chain.validators.members().iter();
        let keys: Vec<PublicKey> = members.map(|member| member.public_key).collect();
        self.state.succession.asked = Some(now);
        for key in keys {
            let label = self.state.by_key(&key);
            if let Some(label) = label.map(|node| node.record.label.clone()) {
                self.state.order(&label, Directive::Successor { epoch });
            }
        }
        self.out.push(Effect::NotifyStreams);
    }

    /// Handles a validator's answer. Once more validators than may lie report the same record, it is in force here, too.
    pub(crate) fn succeeded(&mut self, key: PublicKey, signed: SignedRecord) {
        let Some(chain) = self.state.chain.as_mut() else {
            return;
        };
        let (record, reference) = (&signed.record, chain.document.chain());
        let in_force = &chain.validators;
        let fits = in_force.contains(&key)
            && record.succeeds == in_force.record_hash()
            && record.number > in_force.epoch()
            && signed.size() < MAX_RECORD_BYTES
            && check_members(record).is_ok()
            && chain.authorities().signer(&reference, &signed).is_some();
        if !fits {
            tracing::debug!(%key, epoch = %record.number, "an answer about the next epoch does not fit");
            return;
        }
        let hash = record.hash(&reference);
        let number = record.number;
        let answers = &mut self.state.succession.answers;
        answers.insert(key, (hash, signed));
        let agreeing = answers
            .iter()
            .filter(|(key, (other, _))| *other == hash && in_force.contains(key));
        let liars = in_force.rule().byzantine_faults(in_force.len());
        if agreeing.count() <= liars && !mutant!(LiarsNameSuccessor) {
            return;
        }
        let Some((_, signed)) = answers.remove(&key) else {
            return;
        };
        self.state.succession = Succession::default();
        tracing::warn!(epoch = %number, "the store lacked an epoch; it is learned from the validators");
        self.out.persist(Write::Learned {
            signed: Box::new(signed.clone()),
            epoch: StoredEpoch {
                in_force: number,
                pending: None,
            },
        });
        chain.add(signed);
        self.enter(number);
        self.catch_up();
    }
}
