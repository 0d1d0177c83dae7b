//! The genesis, the epoch records, and the validator set in force.
//!
//! A record is durable, once per number, before it leaves the process. It is in force when more of its
//! members report it than may lie.

pub mod chain;
pub mod conduct;
pub mod disruption;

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
    chain::{ChainReport, EpochNews, TrackedChain},
    proposals::TrackedProposal,
    succession::Succession,
};
use crate::{
    Now,
    types::{
        cluster_event::ClusterEvent,
        effect::{Effect, Output},
        rules::Rules,
        stored::{Stored, StoredEpoch, StoredGenesis, StoredTarget, Write},
    },
};

/// A planned record that waited for its signature for longer is void: the nodes may be in another state than when it was
/// decided. Far more than a signature takes, and less than it takes to lose sight of what was decided.
const SIGNATURE_TIMEOUT: Now = Now::from_secs(30);

/// The chain and its validator set. Every change is persisted as it is applied.
#[derive(Clone, Debug)]
pub struct Membership {
    chain: Option<TrackedChain>,
    foreign: Option<Hash>,
    is_foreign_stored: bool,
    target: usize,
    entered: (Epoch, Height),
    succession: Succession,
}

impl Membership {
    pub(crate) fn restored(stored: &Stored, rules: &Rules) -> Result<Self, GenesisError> {
        let mut chain = None;
        if let Some(genesis) = &stored.genesis {
            let chain = chain.insert(TrackedChain::new(genesis.read()?, genesis.record.clone()));
            for record in stored.records.values() {
                chain.add(record.clone());
            }
            chain.enter(stored.epoch.in_force);
            chain.pending = stored
                .epoch
                .pending
                .and_then(|number| chain.records.get(&number).cloned());
        }
        let requested = stored
            .target
            .filter(|stored| stored.setting == rules.target_nodes);
        Ok(Self {
            chain,
            foreign: stored.foreign,
            is_foreign_stored: stored.foreign.is_some(),
            target: requested.map_or(rules.target_nodes, |stored| {
                stored.target.clamp(rules.min_nodes, rules.max_nodes)
            }),
            entered: (Epoch(0), Height(0)),
            succession: Succession::default(),
        })
    }

    /// Returns the chain, once its genesis is formed.
    pub fn chain(&self) -> Option<&TrackedChain> {
        self.chain.as_ref()
    }

    /// Returns the height of the genesis block; 0 until the genesis is formed.
    pub fn origin(&self) -> Origin {
        self.chain()
            .map_or(Origin::ZERO, |chain| chain.document.origin())
    }

    /// Returns the hash of a genesis that a node showed although this store has none.
    pub fn foreign(&self) -> Option<Hash> {
        self.foreign
    }

    /// Returns the desired number of validators: the setting, or an operator's later request. With owners it is the number of
    /// their seats.
    pub fn target(&self) -> usize {
        self.ownership()
            .map_or(self.target, |owned| owned.seats.len())
    }

    /// Returns the owners in force; `None` on a chain without owners.
    pub fn ownership(&self) -> Option<&Ownership> {
        self.chain.as_ref()?.validators.ownership()
    }

    /// Returns the epoch in force, and the head when this process first saw it in force.
    pub(crate) fn entered(&self) -> (Epoch, Height) {
        let (epoch, head) = self.entered;
        (epoch, head.max(self.origin().height()))
    }

    /// Whether an epoch of the chain has named this key as a validator.
    pub fn has_named(&self, key: &PublicKey) -> bool {
        let chain = self.chain.as_ref();
        chain.is_some_and(|chain| chain.has_named(key))
    }

    /// Whether a key votes in the epoch in force, or will by a record that is signed.
    pub fn has_or_gets_seat(&self, key: &PublicKey) -> bool {
        self.chain.as_ref().is_some_and(|chain| {
            chain.validators.contains(key) || chain.called().any(|member| member.public_key == *key)
        })
    }

    pub(crate) fn set_target(&mut self, target: StoredTarget, out: &mut Output) {
        out.persist(Write::Target(target));
        self.target = target.target;
    }

    pub(crate) fn set_entered(&mut self, epoch: Epoch, head: Height) {
        self.entered = (epoch, head);
    }

    /// Records that a node showed a genesis although this store has none, which rules out forming one. Only a trusted node's
    /// claim outlasts this process, so that a stranger cannot spoil the store.
    pub(crate) fn note_foreign(
        &mut self,
        genesis: Hash,
        is_trusted: bool,
        key: &PublicKey,
        out: &mut Output,
    ) {
        if is_trusted && !self.is_foreign_stored {
            out.persist(Write::ForeignGenesis(genesis));
            self.is_foreign_stored = true;
        }
        if self.foreign.is_none() {
            self.foreign = Some(genesis);
            out.event(&ClusterEvent::StoreLost {
                peer_id: key.peer_id(),
                genesis,
            });
        }
    }

    /// Stores the genesis.
    pub(crate) fn form(
        &mut self,
        document: GenesisDocument,
        record: SignedRecord,
        out: &mut Output,
    ) {
        out.persist(Write::Genesis(Box::new(StoredGenesis {
            document: document.value().clone(),
            hash: (!document.has_alloc()).then(|| document.hash()),
            record: record.clone(),
        })));
        self.chain = Some(TrackedChain::new(document, record));
    }

    /// Stores a record that is not in force yet.
    pub(crate) fn add(&mut self, signed: SignedRecord, source: Source, out: &mut Output) {
        let Some(chain) = &mut self.chain else { return };
        let in_force = chain.validators.epoch();
        let pending =
            |chain: &TrackedChain| chain.pending.as_ref().map(|signed| signed.record.number);
        match source {
            Source::Reported
                if pending(chain).max(Some(in_force)) >= Some(signed.record.number) => {}
            Source::Planner | Source::Recovery(_) | Source::Reported => {
                chain.pending = Some(signed.clone());
            }
            Source::AdoptedBlock => chain.pending = None,
        }
        if source == Source::Planner {
            chain.pending_since = out.at.now;
        }
        chain.add(signed.clone());
        let signed = Box::new(signed);
        let epoch = StoredEpoch {
            in_force,
            pending: pending(chain),
        };
        out.persist(match source {
            Source::Planner | Source::Reported => Write::Record { signed, epoch },
            Source::Recovery(ballot) => Write::RecoveryRecord {
                ballot,
                signed,
                epoch,
            },
            Source::AdoptedBlock => Write::Learned { signed, epoch },
        });
        out.push(Effect::NotifyStreams);
    }

    /// Adds the signature of the record that waits for it. One that ends a recovery is never too late, since its members have
    /// staged it. Any other signature changes nothing.
    pub(crate) fn put_signature(
        &mut self,
        authority: &PublicKey,
        number: Epoch,
        signature: Signature,
        out: &mut Output,
    ) {
        let Some(chain) = self.chain.as_mut() else {
            return;
        };
        let waiting = chain.unsigned();
        let waiting = waiting.filter(|signed| signed.record.number == number);
        let Some(mut signed) = waiting.cloned() else {
            return;
        };
        signed.signature = signature;
        if !signed.verify(&chain.document.chain(), authority) {
            return;
        }
        out.persist(Write::Signature(Box::new(signed.clone())));
        chain.add(signed.clone());
        let age = out.at.now.saturating_sub(chain.pending_since);
        if signed.record.kind.is_planned() && age > SIGNATURE_TIMEOUT {
            chain.pending = None;
            out.persist(Write::Epoch(StoredEpoch {
                in_force: chain.validators.epoch(),
                pending: None,
            }));
            out.event(&ClusterEvent::EpochVoid { epoch: number });
        } else {
            chain.pending_since = out.at.now;
            chain.pending = Some(signed);
        }
        out.push(Effect::NotifyStreams);
        out.push(Effect::Replan);
    }

    /// Stores the valid approvals that a proposal lacks, so that they outlast a restart of all nodes.
    pub(crate) fn add_approvals(&mut self, epoch: Epoch, offered: &[Approval], out: &mut Output) {
        let Some(chain) = &mut self.chain else { return };
        let Some(TrackedProposal { signed, old, .. }) = chain.proposal(epoch) else {
            return;
        };
        let news = chain
            .authorities()
            .new_approvals(&chain.document.chain(), old, signed, offered);
        if news.is_empty() {
            return;
        }
        let mut signed = signed.clone();
        signed.approvals.extend(news);
        out.persist(Write::Signature(Box::new(signed.clone())));
        if let Some(pending) = chain
            .pending
            .as_mut()
            .filter(|pending| pending.record.number == epoch)
        {
            pending.clone_from(&signed);
        }
        chain.add(signed);
        out.push(Effect::NotifyStreams);
    }

    /// Applies what nodes report about the pending record. Returns whether it took force or expired.
    pub(crate) fn follow(&mut self, reports: &[ChainReport], out: &mut Output) -> bool {
        let Some(chain) = &mut self.chain else {
            return false;
        };
        let Some(news) = chain.news(reports) else {
            return false;
        };
        let settled = |in_force| {
            Write::Epoch(StoredEpoch {
                in_force,
                pending: None,
            })
        };
        match news {
            EpochNews::InForce(epoch) => {
                out.persist(settled(epoch));
                enter(chain, epoch, out);
            }
            EpochNews::Void(epoch) => {
                out.persist(settled(chain.validators.epoch()));
                chain.pending = None;
                out.push(Effect::NotifyStreams);
                out.push(Effect::Replan);
                out.event(&ClusterEvent::EpochVoid { epoch });
            }
        }
        true
    }

    /// Returns the validators to ask for the record that succeeded theirs, unless they were asked a moment ago.
    pub(crate) fn ask_successor(&mut self, now: Now) -> Option<&ValidatorSet> {
        let chain = self.chain.as_ref()?;
        self.succession.ask(now).then_some(&chain.validators)
    }

    /// Counts a validator's answer to that question. Returns whether the record took force.
    pub(crate) fn learn(&mut self, key: PublicKey, signed: SignedRecord, out: &mut Output) -> bool {
        let Some(chain) = &mut self.chain else {
            return false;
        };
        let Some(signed) = self.succession.count(chain, key, signed) else {
            return false;
        };
        let in_force = signed.record.number;
        tracing::warn!(epoch = %in_force, "the store was missing an epoch; learned it from the validators");
        out.persist(Write::Learned {
            signed: Box::new(signed.clone()),
            epoch: StoredEpoch {
                in_force,
                pending: None,
            },
        });
        chain.add(signed);
        enter(chain, in_force, out);
        true
    }
}

/// Where a new record comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// This registry planned it.
    Planner,
    /// It completes this registry's recovery under a ballot.
    Recovery(Ballot),
    /// A node reported it, with proof.
    Reported,
    /// The block that a recovery adopts carries it, which voids this store's own planned records.
    AdoptedBlock,
}

/// Puts an epoch into force that is durable.
fn enter(chain: &mut TrackedChain, epoch: Epoch, out: &mut Output) {
    chain.enter(epoch);
    let set = &chain.validators;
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
