//! The contents of the store, and the writes that change them.
//!
//! [`StoreContents::write`] defines the meaning of each [`StoreWrite`]. The simulator uses that
//! method as its store, and a test checks that the real store behaves in the same way.

use std::collections::BTreeMap;

use axolotl_common::{
    CommitCertificate, Epoch, Hash, NodeId, PublicKey, SignedRecord,
    genesis::{GenesisDocument, GenesisError},
    recovery::{Ballot, RegistryStart, SignedSealStatement, StartId},
    registry_api::Event,
    tokens::TokenId,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    admin_call::{AuditKey, AuditTrailChange},
    endorsements::Endorsements,
    instance::StoredManagedNode,
    node::{Equivocation, NodeRecord, UnheardValidatorReplacement},
    recovery_state::{DurableRecoveryState, RecoveryBallotState},
    rights::ValidatorToken,
};
use crate::{
    features::{
        backups::types::NewestBackups,
        history::types::{AcceptedLoss, KeptData, StoredFloor},
        maintenance::types::Reservation,
        upgrades::types::{SeenReleases, Upgrade},
    },
    mutant,
};

/// The genesis document and the signed record of epoch 0, which are written together.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredGenesis {
    /// The genesis document. Its accounts are left out if they are too many for the store.
    pub document: Value,
    /// Hash of the complete document. It is present only if `document` lacks the accounts.
    #[serde(rename = "hash", default, skip_serializing_if = "Option::is_none")]
    pub full_document_hash: Option<Hash>,
    /// The record of epoch 0.
    #[serde(rename = "record")]
    pub genesis_epoch_record: SignedRecord,
}

impl StoredGenesis {
    /// Parses the genesis document.
    ///
    /// # Errors
    /// If the document is invalid.
    pub fn read(&self) -> Result<GenesisDocument, GenesisError> {
        let document = self.document.clone();
        match self.full_document_hash {
            None => GenesisDocument::from_value(document),
            Some(hash) => GenesisDocument::without_alloc(document, hash),
        }
    }
}

/// The desired number of validators as an operator set it, and the setting that it overrides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredValidatorTarget {
    /// Number that the operator requested.
    #[serde(rename = "target")]
    pub requested_validators: usize,
    /// The configured number at the time of the request. If the configuration changes later, the
    /// new value takes precedence over the request.
    #[serde(rename = "setting")]
    pub configured_validators_at_request: usize,
}

impl StoredValidatorTarget {
    /// A placeholder for `setting` in a store that a restore has built. It stands for whatever is
    /// configured when the registry next starts. No real setting is 0.
    pub const NEXT_SETTING: usize = 0;
}

/// The epoch in force, and that of a signed record which is not yet included in a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredEpochState {
    /// The newest epoch that nodes reported to be in force.
    #[serde(rename = "in_force")]
    pub epoch_in_force: Epoch,
    /// The epoch of a signed record that no block carries yet.
    #[serde(rename = "pending")]
    pub pending_epoch: Option<Epoch>,
}

/// The certificate of the highest block that is known to be final.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HighestCertificate {
    /// The block's timeline: the last epoch that started with an accepted data loss before the
    /// block, or 0 if there is none.
    #[serde(rename = "timeline")]
    pub timeline_first_epoch: Epoch,
    /// The proof that the block is final.
    pub certificate: CommitCertificate,
}

/// The highest known certificate of an epoch that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochEnd {
    pub certificate: CommitCertificate,
    /// Whether nodes have confirmed that the epoch has no later block.
    #[serde(rename = "is_last")]
    pub is_confirmed_last_block: bool,
}

/// One start of a registry on this store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRegistryStart {
    /// Grows by one with each start.
    #[serde(rename = "counter")]
    pub start_number: u64,
    /// A random ID, which distinguishes starts with the same counter on two copies of a store.
    #[serde(rename = "id")]
    pub random_id: StartId,
    /// Time of the start in milliseconds since 1970, which is later than that of every earlier
    /// start. It is 0 for a start of another registry from which this one took over.
    #[serde(rename = "at_ms")]
    pub started_at_ms: u64,
}

impl StoredRegistryStart {
    /// Returns the start in the form that nodes receive.
    pub fn start(&self) -> RegistryStart {
        RegistryStart {
            start_number: self.start_number,
            id: self.random_id,
        }
    }
}

/// One atomic write to the store.
#[derive(Clone, Debug, PartialEq)]
pub enum StoreWrite {
    /// Adds a start of this registry.
    Start(StoredRegistryStart),
    /// Sets the authority's public key. It can be written only once.
    Authority(PublicKey),
    /// Sets the genesis. It can be written only once.
    Genesis(Box<StoredGenesis>),
    /// Sets the hash of a genesis that a node has reported although this store has none.
    ForeignGenesis(Hash),
    /// Sets whether all managed nodes are being stopped.
    Shutdown(bool),
    /// Adds or replaces the records of registered nodes.
    Nodes(Vec<NodeRecord>),
    /// Replaces the record of a registered node by one with another label.
    RelabelNode {
        /// The label that the node had.
        old_label: NodeId,
        /// The node's new record.
        record: Box<NodeRecord>,
    },
    /// Removes the record of a registered node that no instance runs.
    ExpireNode(NodeId),
    /// Adds or replaces the records of managed nodes.
    ManagedNodes(Vec<StoredManagedNode>),
    /// Removes the record of a managed node, and that of the registered node which it ran.
    ForgetNode {
        managed_node_label: NodeId,
        /// Label of the registered node.
        node: Option<NodeId>,
    },
    /// Adds or replaces the entry for the retained data of a removed node.
    RetainedData(KeptData),
    /// Removes the entry for the retained data of a removed node, because that data is gone.
    DataErased(NodeId),
    /// Adds the evidence that a validator has equivocated.
    Equivocation(Box<Equivocation>),
    /// Sets the last replacement of a running validator whose votes were lost.
    LostVotesSwap(UnheardValidatorReplacement),
    /// Sets the highest number ever assigned to a node.
    HighestNumber(u64),
    /// Replaces the join token, with which any node may connect.
    JoinToken(TokenId),
    /// Adds a validator token, or replaces it when it is used.
    Token(ValidatorToken),
    /// Removes a validator token.
    RevokeToken(TokenId),
    /// Sets the number of validators that an operator has requested.
    ValidatorTarget(StoredValidatorTarget),
    /// Changes the audit trail.
    AuditTrail(AuditTrailChange),
    /// Sets the number of observers that an operator has requested.
    Observers(usize),
    /// Sets the blocks that are known to be lost.
    AcceptedLoss(AcceptedLoss),
    /// Sets how much history each node is meant to keep.
    HistoryFloor(StoredFloor),
    /// Sets which node releases the registry's settings have named.
    SeenReleases(SeenReleases),
    /// Sets the newest verified backups.
    Backup(NewestBackups),
    /// Sets the certificate of the highest block that is known to be final.
    HighestCertificate(HighestCertificate),
    /// Adds or replaces the highest certificate of an epoch that has ended.
    EpochEnd(EpochEnd),
    /// Replaces all endorsements and revocations of the owners.
    Endorsements(Endorsements),
    /// Sets the current or last upgrade.
    Upgrade(Box<Upgrade>),
    /// Sets or clears the reservation of a zone for maintenance.
    Maintenance(Option<Reservation>),
    /// Sets the epoch in force and the pending epoch.
    Epoch(StoredEpochState),
    /// Adds a signed record. Each epoch number can be written only once.
    Record {
        /// The record.
        signed: Box<SignedRecord>,
        /// The resulting state of the epochs.
        epoch: StoredEpochState,
    },
    /// Adds a record that the validators follow and this store lacked. If the store has another
    /// record with the same number, that one is replaced and void for good.
    LearnedRecord {
        /// The record.
        signed: Box<SignedRecord>,
        /// The resulting state of the epochs.
        epoch: StoredEpochState,
    },
    /// Adds a recovery record or a forced record, and closes the recovery. Nothing is written
    /// unless the epoch number is new, and the ballot is the newest in the store.
    RecoveryRecord {
        /// Ballot under which the record was acknowledged.
        ballot: Ballot,
        /// The record.
        signed: Box<SignedRecord>,
        /// The resulting state of the epochs.
        epoch: StoredEpochState,
    },
    /// Replaces a stored record by the same one with more signatures: approvals, or the authority's
    /// signature from an external signer.
    Signature(Box<SignedRecord>),
    /// Replaces the recovery in progress and the ballots.
    BallotState(RecoveryBallotState),
    /// Adds the newest statement of a sealed validator, which replaces its previous one.
    Statement(Box<SignedSealStatement>),
    /// Records a takeover from another registry.
    TakeOver {
        /// The starts to add: those that this process continues from, and its own new one.
        new_registry_starts: Vec<StoredRegistryStart>,
        /// The recovery in progress and the ballots after the takeover.
        ballot_state: RecoveryBallotState,
    },
}

/// Why a store refuses a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreWriteRefusal {
    /// The write would replace a value that can be written only once.
    #[error("`{0}` is write-once and already exists")]
    WrittenOnce(&'static str),
    /// Another process has opened a newer ballot, and may replace the draft that nodes acknowledged
    /// under this one.
    #[error("ballot {0} is no longer the newest in the store; nothing is signed under it")]
    OldBallot(Ballot),
}

/// Everything in the store, except for the event log.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StoreContents {
    /// The authority's public key, as of the first start.
    pub authority_key: Option<PublicKey>,
    /// Every registry start on this store, and those of the registries that it took over from.
    pub registry_starts: BTreeMap<RegistryStart, StoredRegistryStart>,
    /// Registered nodes.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// Nodes that the registry starts and stops.
    pub managed_nodes: BTreeMap<NodeId, StoredManagedNode>,
    /// The genesis, once formed.
    pub genesis: Option<StoredGenesis>,
    /// Hash of a genesis that a node has reported although this store has none.
    pub foreign_genesis_hash: Option<Hash>,
    /// Signed epoch records after the genesis.
    pub epoch_records: BTreeMap<Epoch, SignedRecord>,
    /// The epoch in force and the pending epoch.
    pub epoch_state: StoredEpochState,
    /// The desired number of validators, if an operator set it.
    pub validator_target: Option<StoredValidatorTarget>,
    /// The highest number ever assigned to a node. It is 0 as long as no node has been removed.
    pub highest_node_number: u64,
    /// Whether the managed nodes were shut down, or are starting together and do not all run yet.
    pub are_managed_nodes_shut_down: bool,
    /// The recovery in progress and the ballots so far.
    pub ballot_state: RecoveryBallotState,
    /// The last statement of each sealed validator.
    pub seal_statements: BTreeMap<PublicKey, SignedSealStatement>,
    /// The token with which any node may connect.
    pub join_token: Option<TokenId>,
    /// The tokens that each admit one validator.
    pub validator_tokens: BTreeMap<TokenId, ValidatorToken>,
    /// The removed nodes whose data is still on disk.
    pub removed_nodes_kept_data: BTreeMap<NodeId, KeptData>,
    /// The evidence against validators that have equivocated.
    pub equivocations: BTreeMap<PublicKey, Equivocation>,
    /// The last replacement of a running validator whose votes were lost.
    pub last_unheard_validator_replacement: Option<UnheardValidatorReplacement>,
    /// The number of observers that an operator has requested.
    pub requested_observer_count: usize,
    /// The blocks that are known to be lost.
    pub accepted_block_loss: AcceptedLoss,
    /// How much history each node is meant to keep. It is absent until a node has reported that to
    /// a registry of release 0.7 or later.
    pub block_retention_floor: Option<StoredFloor>,
    /// Which node releases the registry's settings have named.
    pub configured_node_releases: Option<SeenReleases>,
    /// The newest verified backups.
    pub newest_backups: Option<NewestBackups>,
    /// What the owners of the seats have signed about their nodes.
    pub endorsements: Endorsements,
    /// The current or last upgrade.
    pub upgrade: Option<Upgrade>,
    /// The reservation of a zone for maintenance.
    pub zone_maintenance: Option<Reservation>,
    /// The certificate of the highest block that is known to be final.
    pub highest_certificate: Option<HighestCertificate>,
    /// The highest known certificate of each epoch that has ended.
    pub epoch_end_certificates: BTreeMap<Epoch, EpochEnd>,
    /// The events of administrative calls.
    pub audit_trail: BTreeMap<AuditKey, Event>,
}

impl StoreContents {
    /// Returns the record for the next start. Its counter is one above the highest, and its time is
    /// after that of all earlier starts, even if the clock was set back.
    pub fn next_start(&self, id: StartId, at_ms: u64) -> StoredRegistryStart {
        let highest_counter = self
            .registry_starts
            .keys()
            .map(|start| start.start_number)
            .max();
        let latest_ms = self
            .registry_starts
            .values()
            .map(|start| start.started_at_ms)
            .max();
        StoredRegistryStart {
            start_number: highest_counter.unwrap_or_default() + 1,
            random_id: id,
            started_at_ms: at_ms.max(latest_ms.unwrap_or_default() + 1),
        }
    }

    /// Returns the part of the store that recoveries depend on.
    pub fn recovery(&self) -> DurableRecoveryState {
        DurableRecoveryState {
            registry_starts: self.registry_starts.keys().copied().collect(),
            ballot_state: self.ballot_state.clone(),
            seal_statements: self.seal_statements.clone(),
        }
    }

    /// Applies a write.
    ///
    /// # Errors
    /// If the write is refused, in which case nothing has changed.
    pub fn write(&mut self, write: &StoreWrite) -> Result<(), StoreWriteRefusal> {
        match write {
            // The registry and its chain.
            StoreWrite::Start(start) => {
                self.registry_starts.insert(start.start(), start.clone());
            }
            StoreWrite::Authority(key) => put_once("authority", &mut self.authority_key, *key)?,
            StoreWrite::Genesis(genesis) => {
                put_once("genesis", &mut self.genesis, (**genesis).clone())?;
            }
            StoreWrite::ForeignGenesis(hash) => self.foreign_genesis_hash = Some(*hash),
            StoreWrite::Shutdown(is_shut_down) => self.are_managed_nodes_shut_down = *is_shut_down,
            StoreWrite::AuditTrail(change) => {
                for key in &change.removed_keys {
                    self.audit_trail.remove(key);
                }
                for event in &change.written_entries {
                    self.audit_trail.insert(AuditKey::of(event), event.clone());
                }
            }

            // Nodes and their data.
            StoreWrite::Nodes(records) => {
                for record in records {
                    self.nodes.insert(record.label.clone(), record.clone());
                }
            }
            StoreWrite::ManagedNodes(records) => {
                for record in records {
                    self.managed_nodes
                        .insert(record.label.clone(), record.clone());
                }
            }
            StoreWrite::RelabelNode { old_label, record } => {
                self.nodes.remove(old_label);
                self.nodes.insert(record.label.clone(), (**record).clone());
            }
            StoreWrite::ExpireNode(label) => {
                self.nodes.remove(label);
            }
            StoreWrite::ForgetNode {
                managed_node_label: managed,
                node,
            } => {
                self.managed_nodes.remove(managed);
                if let Some(node) = node {
                    self.nodes.remove(node);
                }
            }
            StoreWrite::RetainedData(data) => {
                self.removed_nodes_kept_data
                    .insert(data.node.clone(), data.clone());
            }
            StoreWrite::DataErased(node) => {
                self.removed_nodes_kept_data.remove(node);
            }
            StoreWrite::Equivocation(equivocation) => {
                let key = *equivocation.evidence.validator();
                self.equivocations.insert(key, (**equivocation).clone());
            }
            StoreWrite::LostVotesSwap(swap) => {
                self.last_unheard_validator_replacement = Some(swap.clone());
            }
            StoreWrite::HighestNumber(number) => self.highest_node_number = *number,

            // The admission of nodes.
            StoreWrite::JoinToken(id) => self.join_token = Some(id.clone()),
            StoreWrite::Token(token) => {
                self.validator_tokens
                    .insert(token.id.clone(), token.clone());
            }
            StoreWrite::RevokeToken(id) => {
                self.validator_tokens.remove(id);
            }
            StoreWrite::Endorsements(endorsements) => self.endorsements = endorsements.clone(),

            // Scaling, history, backups, upgrades and maintenance.
            StoreWrite::ValidatorTarget(target) => self.validator_target = Some(*target),
            StoreWrite::Observers(requested) => self.requested_observer_count = *requested,
            StoreWrite::AcceptedLoss(loss) => self.accepted_block_loss.clone_from(loss),
            StoreWrite::HistoryFloor(floor) => self.block_retention_floor = Some(floor.clone()),
            StoreWrite::Backup(backups) => self.newest_backups = Some(backups.clone()),
            StoreWrite::SeenReleases(releases) => {
                self.configured_node_releases = Some(releases.clone());
            }
            StoreWrite::Upgrade(upgrade) => self.upgrade = Some((**upgrade).clone()),
            StoreWrite::Maintenance(reservation) => self.zone_maintenance.clone_from(reservation),

            // Certificates and epoch records.
            StoreWrite::EpochEnd(end) => {
                self.epoch_end_certificates
                    .insert(end.certificate.epoch, end.clone());
            }
            StoreWrite::HighestCertificate(highest) => {
                self.highest_certificate = Some(highest.clone());
            }
            StoreWrite::Epoch(epoch) => self.epoch_state = *epoch,
            StoreWrite::Record { signed, epoch } => self.put_new_record(signed, *epoch)?,
            StoreWrite::LearnedRecord { signed, epoch } => {
                self.epoch_records
                    .insert(signed.record.number, (**signed).clone());
                self.epoch_state = *epoch;
            }
            StoreWrite::Signature(signed) => {
                self.epoch_records
                    .insert(signed.record.number, (**signed).clone());
            }

            // Recoveries.
            StoreWrite::RecoveryRecord {
                ballot,
                signed,
                epoch,
            } => {
                // The ballot, the number of a recovery attempt, is a fencing token. A process with
                // a newer ballot may sign a different record for the same epoch, so refuse this
                // record before it can reach any node.
                if self.ballot_state.newest() != Some(*ballot) && !mutant!(OldBallotSigned) {
                    return Err(StoreWriteRefusal::OldBallot(*ballot));
                }
                self.put_new_record(signed, *epoch)?;
                self.ballot_state = self.ballot_state.without_intent();
            }
            StoreWrite::BallotState(ballot_state) => self.ballot_state = ballot_state.clone(),
            StoreWrite::Statement(signed) => {
                let author = signed.statement.author;
                self.seal_statements.insert(author, (**signed).clone());
            }
            StoreWrite::TakeOver {
                new_registry_starts: starts,
                ballot_state,
            } => {
                for start in starts {
                    self.registry_starts.insert(start.start(), start.clone());
                }
                self.ballot_state = ballot_state.clone();
            }
        }
        Ok(())
    }

    /// Adds a record unless the store has one with its number. Two signed records for one epoch
    /// could give the chain two different validator sets.
    fn put_new_record(
        &mut self,
        signed: &SignedRecord,
        epoch: StoredEpochState,
    ) -> Result<(), StoreWriteRefusal> {
        let number = signed.record.number;
        if self.epoch_records.contains_key(&number) && !mutant!(RecordReplaced) {
            return Err(StoreWriteRefusal::WrittenOnce("records"));
        }

        self.epoch_records.insert(number, signed.clone());
        self.epoch_state = epoch;
        Ok(())
    }
}

/// Sets a value that can be written only once. `name` identifies it in the error.
fn put_once<T>(
    name: &'static str,
    slot: &mut Option<T>,
    value: T,
) -> Result<(), StoreWriteRefusal> {
    if slot.is_some() {
        return Err(StoreWriteRefusal::WrittenOnce(name));
    }
    *slot = Some(value);
    Ok(())
}
