//! The genesis, the epoch records, and the validator set in force.
//!
//! A record is durable, once per number, before it leaves the process. It is *pending* from then
//! until it is *in force*: a planned record once more of its members report its epoch than can be
//! Byzantine, and a recovery's record once any member does. A record that expires is *void*.

pub mod adoption;
pub mod chain;
pub mod conduct;
pub mod disruption;
mod motions;
pub mod proposals;
mod succession;
pub mod tenures;
pub mod votes;

use axolotl_common::{
    Approval, Epoch, Hash, Height, Origin, PublicKey, Signature, SignedRecord, ValidatorSet,
    genesis::{GenesisDocument, GenesisError},
    owners::Ownership,
    recovery::Ballot,
};

use self::{
    chain::{NodeChainReport, PendingRecordOutcome, TrackedChain},
    proposals::TrackedGovernanceProposal,
    succession::{AgreedRecord, SuccessorRecordPoll},
};
use crate::{
    Now,
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, EffectCollector},
        rules::ClusterRules,
        stored::{
            StoreContents, StoreWrite, StoredEpochState, StoredGenesis, StoredValidatorTarget,
        },
    },
};

/// A planned record is void if its signature takes longer than this, because the nodes may no
/// longer be in the state for which it was planned. A working signer needs far less time.
const SIGNATURE_TIMEOUT: Now = Now::from_secs(30);

/// The chain and its validator set. Every change is persisted as it is applied.
#[derive(Clone, Debug)]
pub struct Membership {
    chain: Option<TrackedChain>,
    /// Hash of a genesis that a node reported although this store has none.
    foreign_genesis_hash: Option<Hash>,
    is_foreign_genesis_stored: bool,
    /// The desired number of validators on a chain without owners.
    target_validator_count: usize,
    /// The epoch in force, and the head when this process first saw it in force.
    epoch_and_head_when_first_seen: (Epoch, Height),
    successor_record_poll: SuccessorRecordPoll,
}

impl Membership {
    /// Rebuilds the membership from the store.
    pub(crate) fn restored(
        stored: &StoreContents,
        rules: &ClusterRules,
    ) -> Result<Self, GenesisError> {
        let chain = match &stored.genesis {
            Some(genesis) => {
                let mut chain =
                    TrackedChain::new(genesis.read()?, genesis.genesis_epoch_record.clone());
                for record in stored.epoch_records.values() {
                    chain.add(record.clone());
                }
                chain.enter(stored.epoch_state.epoch_in_force);
                chain.pending_epoch_record = stored
                    .epoch_state
                    .pending_epoch
                    .and_then(|number| chain.epoch_records.get(&number).cloned());
                Some(chain)
            }
            None => None,
        };

        // The number of validators that an operator has requested overrides the configured number,
        // but only until the configured number is changed.
        let target_validators = match stored.validator_target {
            Some(request)
                if request.configured_validators_at_request == rules.default_target_validators =>
            {
                request
                    .requested_validators
                    .clamp(rules.min_validators, rules.max_validators)
            }
            _ => rules.default_target_validators,
        };

        Ok(Self {
            chain,
            foreign_genesis_hash: stored.foreign_genesis_hash,
            is_foreign_genesis_stored: stored.foreign_genesis_hash.is_some(),
            target_validator_count: target_validators,
            epoch_and_head_when_first_seen: (Epoch(0), Height(0)),
            successor_record_poll: SuccessorRecordPoll::default(),
        })
    }

    /// Returns the chain, once its genesis is formed.
    pub fn chain(&self) -> Option<&TrackedChain> {
        self.chain.as_ref()
    }

    /// Returns the height of the genesis block; 0 until the genesis is formed.
    pub fn origin(&self) -> Origin {
        self.chain()
            .map_or(Origin::ZERO, |chain| chain.genesis_document.origin())
    }

    /// Returns the hash of a genesis that a node reported although this store has none.
    pub fn foreign_genesis(&self) -> Option<Hash> {
        self.foreign_genesis_hash
    }

    /// Returns the desired number of validators: the setting, or an operator's later request. On a
    /// chain with owners it is the number of their seats.
    pub fn target_validators(&self) -> usize {
        self.ownership()
            .map_or(self.target_validator_count, |ownership| {
                ownership.seats.len()
            })
    }

    /// Returns the owners in force; `None` on a chain without owners.
    pub fn ownership(&self) -> Option<&Ownership> {
        self.chain.as_ref()?.validators_in_force.ownership()
    }

    /// Returns the epoch in force, and the head when this process first saw it in force.
    pub(crate) fn epoch_first_seen(&self) -> (Epoch, Height) {
        let (epoch, head) = self.epoch_and_head_when_first_seen;
        (epoch, head.max(self.origin().height()))
    }

    /// Returns whether any record has named this key as a validator.
    pub fn has_named(&self, key: &PublicKey) -> bool {
        let chain = self.chain.as_ref();
        chain.is_some_and(|chain| chain.has_named(key))
    }

    /// Returns whether a key has had a seat that still vouches for it. A restart gives up the
    /// earlier validators: their machines may be stolen, and the new store may lack their bars.
    pub fn has_named_since_restart(&self, key: &PublicKey) -> bool {
        let chain = self.chain.as_ref();
        chain.is_some_and(|chain| chain.has_named_since_restart(key))
    }

    /// Returns whether a key has a seat in the epoch in force, or in a record that may take force.
    pub fn has_or_gets_seat(&self, key: &PublicKey) -> bool {
        self.chain.as_ref().is_some_and(|chain| {
            chain.validators_in_force.contains(key)
                || chain
                    .upcoming_members()
                    .any(|member| member.public_key == *key)
        })
    }

    /// Returns whether a key has a seat, is about to get one, or ever had one.
    pub(crate) fn has_or_had_seat(&self, key: &PublicKey) -> bool {
        self.has_or_gets_seat(key) || self.has_named(key)
    }

    pub(crate) fn set_target(&mut self, target: StoredValidatorTarget, out: &mut EffectCollector) {
        out.persist(StoreWrite::ValidatorTarget(target));
        self.target_validator_count = target.requested_validators;
    }

    pub(crate) fn set_epoch_first_seen(&mut self, epoch: Epoch, head: Height) {
        self.epoch_and_head_when_first_seen = (epoch, head);
    }

    /// Records that a node reported a genesis although this store has none, which rules out forming
    /// one. Only a trusted node's report is stored. Otherwise any node with the join token could
    /// make the store unusable for ever.
    pub(crate) fn note_foreign_genesis(
        &mut self,
        genesis: Hash,
        is_trusted: bool,
        key: &PublicKey,
        out: &mut EffectCollector,
    ) {
        if is_trusted && !self.is_foreign_genesis_stored {
            out.persist(StoreWrite::ForeignGenesis(genesis));
            self.is_foreign_genesis_stored = true;
        }

        if self.foreign_genesis_hash.is_none() {
            self.foreign_genesis_hash = Some(genesis);
            out.event(&ClusterEvent::StoreLost {
                peer_id: key.peer_id(),
                genesis,
            });
        }
    }

    /// Stores the genesis, and starts to track its chain.
    pub(crate) fn store_genesis(
        &mut self,
        document: GenesisDocument,
        record: SignedRecord,
        out: &mut EffectCollector,
    ) {
        out.persist(StoreWrite::Genesis(Box::new(StoredGenesis {
            document: document.value().clone(),
            full_document_hash: (!document.has_alloc()).then(|| document.hash()),
            genesis_epoch_record: record.clone(),
        })));
        self.chain = Some(TrackedChain::new(document, record));
    }

    /// Stores a record that is not in force yet. Its source determines whether it becomes pending.
    pub(crate) fn add_record(
        &mut self,
        signed: SignedRecord,
        source: EpochRecordSource,
        out: &mut EffectCollector,
    ) {
        let Some(chain) = &mut self.chain else { return };
        let in_force = chain.validators_in_force.epoch();
        let pending_epoch = |chain: &TrackedChain| {
            chain
                .pending_epoch_record
                .as_ref()
                .map(|signed| signed.record.number)
        };

        match source {
            EpochRecordSource::Planner => {
                chain.pending_epoch_record = Some(signed.clone());
                chain.pending_record_signed_at = out.input_time.monotonic_now;
            }
            EpochRecordSource::Recovery(_) => chain.pending_epoch_record = Some(signed.clone()),
            EpochRecordSource::Reported => {
                // A reported record must not displace a newer one.
                let newest_epoch = pending_epoch(chain).max(Some(in_force));
                if Some(signed.record.number) > newest_epoch {
                    chain.pending_epoch_record = Some(signed.clone());
                }
            }
            EpochRecordSource::AdoptedBlock => chain.pending_epoch_record = None,
        }
        chain.add(signed.clone());

        let signed = Box::new(signed);
        let epoch = StoredEpochState {
            epoch_in_force: in_force,
            pending_epoch: pending_epoch(chain),
        };
        out.persist(match source {
            EpochRecordSource::Planner | EpochRecordSource::Reported => {
                StoreWrite::Record { signed, epoch }
            }
            EpochRecordSource::Recovery(ballot) => StoreWrite::RecoveryRecord {
                ballot,
                signed,
                epoch,
            },
            EpochRecordSource::AdoptedBlock => StoreWrite::LearnedRecord { signed, epoch },
        });
        out.push(Effect::NotifyStreams);
    }

    /// Adds an external signer's signature to the pending record. Ignores a signature that is
    /// invalid, or for which no record waits.
    pub(crate) fn put_signature(
        &mut self,
        authority: &PublicKey,
        number: Epoch,
        signature: Signature,
        out: &mut EffectCollector,
    ) {
        let Some(chain) = self.chain.as_mut() else {
            return;
        };
        let unsigned = chain
            .unsigned_record()
            .filter(|pending| pending.record.number == number);
        let Some(mut signed) = unsigned.cloned() else {
            return;
        };

        signed.authority_signature = signature;
        if !signed.verify(&chain.genesis_document.chain(), authority) {
            return;
        }
        out.persist(StoreWrite::Signature(Box::new(signed.clone())));
        chain.add(signed.clone());

        // Drop a planned record whose signature took too long. The record of a recovery must take
        // force however late it is signed, because its members have already stored its draft.
        let signing_time = out
            .input_time
            .monotonic_now
            .saturating_sub(chain.pending_record_signed_at);
        if signed.record.kind.is_planned() && signing_time > SIGNATURE_TIMEOUT {
            chain.pending_epoch_record = None;
            out.persist(StoreWrite::Epoch(StoredEpochState {
                epoch_in_force: chain.validators_in_force.epoch(),
                pending_epoch: None,
            }));
            out.event(&ClusterEvent::EpochVoid { epoch: number });
        } else {
            chain.pending_record_signed_at = out.input_time.monotonic_now;
            chain.pending_epoch_record = Some(signed);
        }

        out.push(Effect::NotifyStreams);
        out.push(Effect::Replan);
    }

    /// Stores the valid approvals that a proposal lacks, so that they survive a restart of all
    /// nodes, which keep approvals only in memory.
    pub(crate) fn add_approvals(
        &mut self,
        epoch: Epoch,
        offered: &[Approval],
        out: &mut EffectCollector,
    ) {
        let Some(chain) = &mut self.chain else { return };
        let Some(TrackedGovernanceProposal {
            signed_record: signed,
            preceding_validator_set: old_set,
            ..
        }) = chain.proposal(epoch)
        else {
            return;
        };

        let new_approvals = chain.authorities().new_approvals(
            &chain.genesis_document.chain(),
            old_set,
            signed,
            offered,
        );
        if new_approvals.is_empty() {
            return;
        }

        let mut signed = signed.clone();
        signed.approvals.extend(new_approvals);
        out.persist(StoreWrite::Signature(Box::new(signed.clone())));

        if let Some(pending) = &mut chain.pending_epoch_record
            && pending.record.number == epoch
        {
            pending.clone_from(&signed);
        }
        chain.add(signed);
        out.push(Effect::NotifyStreams);
    }

    /// Applies the nodes' reports to the pending record. Returns whether that record is settled:
    /// it expired, or it or a record that it replaced took force.
    pub(crate) fn settle_pending_record(
        &mut self,
        reports: &[NodeChainReport],
        out: &mut EffectCollector,
    ) -> bool {
        let Some(chain) = &mut self.chain else {
            return false;
        };
        chain.note_head_timestamps(reports);
        let Some(outcome) = chain.pending_outcome(reports) else {
            return false;
        };

        let without_pending = |in_force| {
            StoreWrite::Epoch(StoredEpochState {
                epoch_in_force: in_force,
                pending_epoch: None,
            })
        };
        match outcome {
            PendingRecordOutcome::InForce(epoch) => {
                out.persist(without_pending(epoch));
                enter_and_announce(chain, epoch, out);
            }
            PendingRecordOutcome::Void(epoch) => {
                out.persist(without_pending(chain.validators_in_force.epoch()));
                chain.pending_epoch_record = None;
                out.push(Effect::NotifyStreams);
                out.push(Effect::Replan);
                out.event(&ClusterEvent::EpochVoid { epoch });
            }
        }
        true
    }

    /// Returns the validators to ask which record succeeded their epoch, and records the request.
    /// Returns `None` if they were asked too recently.
    pub(crate) fn start_successor_poll(&mut self, now: Now) -> Option<&ValidatorSet> {
        let chain = self.chain.as_ref()?;
        self.successor_record_poll
            .try_ask(now)
            .then_some(&chain.validators_in_force)
    }

    /// Returns the epoch whose successor the store must learn next, if it lacks past records.
    pub(crate) fn next_past_epoch_to_ask_for(&self) -> Option<Epoch> {
        let epoch = self.successor_record_poll.past_learned_up_to;
        self.chain.as_ref()?.lacks_past().then_some(epoch)
    }

    /// Counts a validator's report of the record that succeeded an epoch. Once enough validators
    /// agree, stores that record, and puts it into force unless it is past. Returns whether they
    /// agree.
    pub(crate) fn on_successor_reported(
        &mut self,
        key: PublicKey,
        signed: SignedRecord,
        out: &mut EffectCollector,
    ) -> bool {
        let Some(chain) = &mut self.chain else {
            return false;
        };

        match self.successor_record_poll.count_answer(chain, key, signed) {
            Some(AgreedRecord::Next(signed)) => learn_next_record(chain, signed, out),
            Some(AgreedRecord::Past(signed)) => learn_past_record(chain, signed, out),
            None => return false,
        }
        true
    }
}

/// Stores a record that took force before the store's restart record.
fn learn_past_record(chain: &mut TrackedChain, signed: SignedRecord, out: &mut EffectCollector) {
    let pending = chain.pending_epoch_record.as_ref();
    out.persist(StoreWrite::LearnedRecord {
        signed: Box::new(signed.clone()),
        epoch: StoredEpochState {
            epoch_in_force: chain.validators_in_force.epoch(),
            pending_epoch: pending.map(|pending| pending.record.number),
        },
    });
    chain.add_to_past(signed);

    if !chain.lacks_past() {
        tracing::info!("learned the epochs before the chain's restart from the validators");
        // The records may bar keys, which the nodes must learn.
        out.push(Effect::NotifyStreams);
        out.push(Effect::Replan);
    }
}

/// Stores the record that succeeded the store's epoch, and puts it into force.
fn learn_next_record(chain: &mut TrackedChain, signed: SignedRecord, out: &mut EffectCollector) {
    let in_force = signed.record.number;
    tracing::warn!(epoch = %in_force, "the store was missing an epoch; learned it from the validators");
    out.persist(StoreWrite::LearnedRecord {
        signed: Box::new(signed.clone()),
        epoch: StoredEpochState {
            epoch_in_force: in_force,
            pending_epoch: None,
        },
    });
    chain.add(signed);
    enter_and_announce(chain, in_force, out);
}

/// Where a new record comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EpochRecordSource {
    /// This registry planned the record.
    Planner,
    /// The record completes this registry's recovery under the given ballot.
    Recovery(Ballot),
    /// A node reported the record, with the signatures of known validators.
    Reported,
    /// The record is in the block that a recovery adopts. That voids this store's own planned
    /// records.
    AdoptedBlock,
}

/// Puts an epoch into force, and announces that. The caller must have persisted the change.
fn enter_and_announce(chain: &mut TrackedChain, epoch: Epoch, out: &mut EffectCollector) {
    chain.enter(epoch);

    let set = &chain.validators_in_force;
    out.push(Effect::NotifyStreams);
    out.push(Effect::Replan);
    out.event(&ClusterEvent::EpochInForce {
        epoch,
        validators: set
            .members()
            .iter()
            .map(|member| member.node_id.clone())
            .collect(),
        quorum: set.quorum(),
    });
}
