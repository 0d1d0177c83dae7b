//! The content of the store, and the writes that change it.
//!
//! [`Stored::write`] defines the meaning of each [`Write`]. A simulated store consists of that alone; a test
//! compares the real store with it.

use std::collections::BTreeMap;

use axolotl_common::{
    CommitCertificate, Epoch, Hash, NodeId, PublicKey, SignedRecord,
    genesis::{GenesisDocument, GenesisError},
    recovery::{Ballot, RegistryStart, SignedStatement, StartId},
    tokens::TokenId,
};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{
    endorsements::Endorsements,
    instance::ManagedRecord,
    node::{Equivocation, NodeRecord, Swap},
    recovery_state::{BallotState, DurableRecoveryState},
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

/// The genesis: document and the signed record of epoch 0, written together.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredGenesis {
    /// The document.
    pub document: Value,
    /// Hash of the whole document, where this one lacks the accounts: they are too many for the store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hash: Option<Hash>,
    /// The record of epoch 0.
    pub record: SignedRecord,
}

impl StoredGenesis {
    /// Reads the document.
    ///
    /// # Errors
    /// When it is invalid.
    pub fn read(&self) -> Result<GenesisDocument, GenesisError> {
        let document = self.document.clone();
        match self.hash {
            None => GenesisDocument::from_value(document),
            Some(hash) => GenesisDocument::without_alloc(document, hash),
        }
    }
}

/// The desired number of validators as an operator set it, and the setting that it overrides.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTarget {
    /// Number that the operator requested.
    pub target: usize,
    /// The setting at that time: if the setting changes later, it takes precedence.
    pub setting: usize,
}

impl StoredTarget {
    /// Stands for the setting of the next start, in a store that a restore made. No real setting is 0.
    pub const NEXT_SETTING: usize = 0;
}

/// The epoch in force, and the record that waits for a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredEpoch {
    /// The newest epoch that nodes reported to be in force.
    pub in_force: Epoch,
    /// A signed record that no block carries yet.
    pub pending: Option<Epoch>,
}

/// The highest block that is known to be final.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Certified {
    /// The last epoch before it that began with an accepted loss; 0 without any.
    pub timeline: Epoch,
    /// The proof.
    pub certificate: CommitCertificate,
}

/// The highest known certificate of an epoch that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EpochEnd {
    /// The certificate.
    pub certificate: CommitCertificate,
    /// Whether nodes have confirmed that the epoch has no later block.
    pub is_last: bool,
}

/// One start of a registry on this store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartRecord {
    /// Grows by one with each start.
    pub counter: u64,
    /// Random id.
    pub id: StartId,
    /// Wall clock, milliseconds since 1970, above that of every earlier start; 0 for a start of another
    /// registry that this one took over from.
    pub at_ms: u64,
}

impl StartRecord {
    /// Returns the start in the form that nodes receive.
    pub fn start(&self) -> RegistryStart {
        RegistryStart {
            counter: self.counter,
            id: self.id,
        }
    }
}

/// One write to the store: all of it is durable, or nothing.
#[derive(Clone, Debug, PartialEq)]
pub enum Write {
    /// A start of this registry.
    Start(StartRecord),
    /// The authority's public key, once.
    Authority(PublicKey),
    /// The genesis, once.
    Genesis(Box<StoredGenesis>),
    /// Hash of a genesis that a node showed although this store has none.
    ForeignGenesis(Hash),
    /// Whether all managed nodes are being stopped.
    Shutdown(bool),
    /// Registered nodes.
    Nodes(Vec<NodeRecord>),
    /// Nodes that the registry starts and stops.
    Managed(Vec<ManagedRecord>),
    /// Removes a managed node, and the registered node that it ran.
    Forget {
        /// Label of the managed node.
        managed: NodeId,
        /// Label of the registered node.
        node: Option<NodeId>,
    },
    /// Data of a removed node that is kept, or what has changed about it.
    Keep(KeptData),
    /// The data of a removed node is gone.
    Erased(NodeId),
    /// A validator that equivocated, with the evidence.
    Equivocation(Box<Equivocation>),
    /// A validator is replaced although it is alive.
    Swap(Swap),
    /// The highest number ever assigned to a node.
    HighestNumber(u64),
    /// The token with which any node may connect; it replaces the last one.
    JoinToken(TokenId),
    /// A token for a validator, issued or used.
    Token(ValidatorToken),
    /// Removes a token for a validator.
    RevokeToken(TokenId),
    /// The number of validators that an operator requested.
    Target(StoredTarget),
    /// The number of observers that an operator requested.
    Observers(usize),
    /// The blocks that are known to be lost.
    AcceptedLoss(AcceptedLoss),
    /// How much history each node is meant to keep.
    Floor(StoredFloor),
    /// The values that the release in the settings has had.
    SeenReleases(SeenReleases),
    /// The newest verified backups.
    Backup(NewestBackups),
    /// The highest block that is known to be final.
    Certified(Certified),
    /// The end of an epoch.
    EpochEnd(EpochEnd),
    /// All that the owners of the seats have signed about their nodes.
    Endorsements(Endorsements),
    /// The last upgrade.
    Upgrade(Box<Upgrade>),
    /// The reservation of a zone, or its end.
    Maintenance(Option<Reservation>),
    /// The epoch in force, and the record that waits for a block.
    Epoch(StoredEpoch),
    /// A signed record, once per number, with the resulting state of the epochs.
    Record {
        /// The record.
        signed: Box<SignedRecord>,
        /// The resulting state of the epochs.
        epoch: StoredEpoch,
    },
    /// A record that the validators follow and this store lacked, with the resulting state of the epochs. If this store
    /// signed another record of the number, that one is void for good.
    Learned {
        /// The record.
        signed: Box<SignedRecord>,
        /// The resulting state of the epochs.
        epoch: StoredEpoch,
    },
    /// A recovery or forced record, once per number, which closes the recovery. Nothing is written unless the
    /// ballot is the newest of the store.
    RecoveryRecord {
        /// Ballot under which the record was acknowledged.
        ballot: Ballot,
        /// The record.
        signed: Box<SignedRecord>,
        /// The resulting state of the epochs.
        epoch: StoredEpoch,
    },
    /// A stored record with more signatures: that of the authority, which was made outside, or approvals.
    Signature(Box<SignedRecord>),
    /// Intent and ballots of recoveries.
    Ledger(BallotState),
    /// The newest statement of a sealed member; it replaces the member's last one.
    Statement(Box<SignedStatement>),
    /// Starts that this process continues from, its own new one among them, and the ledger.
    TakeOver {
        /// Starts to be added.
        starts: Vec<StartRecord>,
        /// Intent and ballots.
        ledger: BallotState,
    },
}

/// Why a store refuses a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteRefusal {
    /// A value that is written only once was to be written again.
    #[error("`{0}` is write-once and already exists")]
    WrittenOnce(&'static str),
    /// Another process has opened a newer ballot: what was acknowledged under this one may be replaced.
    #[error("ballot {0} is no longer the newest in the store; nothing is signed under it")]
    OldBallot(Ballot),
}

/// The durable state, except for events.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Stored {
    /// The authority's public key, as of the first start.
    pub authority: Option<PublicKey>,
    /// Every start on this store, and those of registries that it took over from.
    pub starts: BTreeMap<RegistryStart, StartRecord>,
    /// Registered nodes.
    pub nodes: BTreeMap<NodeId, NodeRecord>,
    /// Nodes that the registry starts and stops.
    pub managed: BTreeMap<NodeId, ManagedRecord>,
    /// The genesis, once formed.
    pub genesis: Option<StoredGenesis>,
    /// Hash of a genesis that a node showed although this store has none.
    pub foreign: Option<Hash>,
    /// Signed epoch records after the genesis.
    pub records: BTreeMap<Epoch, SignedRecord>,
    /// The epoch in force, and the record that waits for a block.
    pub epoch: StoredEpoch,
    /// The desired number of validators, if an operator set it.
    pub target: Option<StoredTarget>,
    /// The highest number ever assigned to a node; 0 where nothing was removed yet.
    pub highest_number: u64,
    /// Whether a shutdown of all managed nodes was requested, without a later start.
    pub shutdown: bool,
    /// Intent and ballots of recoveries.
    pub ledger: BallotState,
    /// The last statement of each sealed member.
    pub statements: BTreeMap<PublicKey, SignedStatement>,
    /// The token with which any node may connect.
    pub join_token: Option<TokenId>,
    /// Tokens for validators.
    pub tokens: BTreeMap<TokenId, ValidatorToken>,
    /// Data of removed nodes that is kept.
    pub kept: BTreeMap<NodeId, KeptData>,
    /// Validators that equivocated.
    pub equivocations: BTreeMap<PublicKey, Equivocation>,
    /// The last validator that was replaced although it was alive.
    pub swap: Option<Swap>,
    /// The number of observers that an operator requested.
    pub observers: usize,
    /// The blocks that are known to be lost.
    pub accepted_loss: AcceptedLoss,
    /// How much history each node is meant to keep; absent until a node has reported that to
    /// release 0.7 or later.
    pub floor: Option<StoredFloor>,
    /// The values that the release in the settings has had.
    pub seen_releases: Option<SeenReleases>,
    /// The newest verified backups.
    pub backup: Option<NewestBackups>,
    /// What the owners of the seats have signed about their nodes.
    pub endorsements: Endorsements,
    /// The last upgrade, under way or over.
    pub upgrade: Option<Upgrade>,
    /// The reservation of a zone.
    pub maintenance: Option<Reservation>,
    /// The highest block that is known to be final.
    pub certified: Option<Certified>,
    /// The ends of earlier epochs.
    pub epoch_ends: BTreeMap<Epoch, EpochEnd>,
}

impl Stored {
    /// Returns the next start: its counter is one above the highest, and its time is after all earlier ones,
    /// even when the clock was set back.
    pub fn next_start(&self, id: StartId, at_ms: u64) -> StartRecord {
        let newest = self.starts.keys().map(|start| start.counter).max();
        let latest = self.starts.values().map(|start| start.at_ms).max();
        StartRecord {
            counter: newest.unwrap_or_default() + 1,
            id,
            at_ms: at_ms.max(latest.unwrap_or_default() + 1),
        }
    }

    /// Returns the stored part of recoveries.
    pub fn recovery(&self) -> DurableRecoveryState {
        DurableRecoveryState {
            starts: self.starts.keys().copied().collect(),
            ledger: self.ledger.clone(),
            statements: self.statements.clone(),
        }
    }

    /// Applies a write.
    ///
    /// # Errors
    /// When the write is refused; nothing has changed then.
    pub fn write(&mut self, write: &Write) -> Result<(), WriteRefusal> {
        match write {
            Write::Start(start) => {
                self.starts.insert(start.start(), start.clone());
            }
            Write::Authority(key) => put_once("authority", &mut self.authority, *key)?,
            Write::Genesis(genesis) => {
                put_once("genesis", &mut self.genesis, (**genesis).clone())?;
            }
            Write::ForeignGenesis(hash) => self.foreign = Some(*hash),
            Write::Shutdown(shutdown) => self.shutdown = *shutdown,
            Write::Nodes(records) => {
                let records = records.iter();
                self.nodes
                    .extend(records.map(|record| (record.label.clone(), record.clone())));
            }
            Write::Managed(records) => {
                let records = records.iter();
                self.managed
                    .extend(records.map(|record| (record.label.clone(), record.clone())));
            }
            Write::Forget { managed, node } => {
                self.managed.remove(managed);
                if let Some(node) = node {
                    self.nodes.remove(node);
                }
            }
            Write::Keep(data) => {
                self.kept.insert(data.node.clone(), data.clone());
            }
            Write::Erased(node) => {
                self.kept.remove(node);
            }
            Write::Equivocation(found) => {
                let key = *found.evidence.validator();
                self.equivocations.insert(key, (**found).clone());
            }
            Write::Swap(swap) => self.swap = Some(swap.clone()),
            Write::HighestNumber(number) => self.highest_number = *number,
            Write::JoinToken(id) => self.join_token = Some(id.clone()),
            Write::Token(token) => {
                self.tokens.insert(token.id.clone(), token.clone());
            }
            Write::RevokeToken(id) => {
                self.tokens.remove(id);
            }
            Write::Target(target) => self.target = Some(*target),
            Write::SeenReleases(seen) => self.seen_releases = Some(seen.clone()),
            Write::AcceptedLoss(loss) => self.accepted_loss.clone_from(loss),
            Write::Floor(floor) => self.floor = Some(floor.clone()),
            Write::Observers(requested) => self.observers = *requested,
            Write::Endorsements(all) => self.endorsements = all.clone(),
            Write::EpochEnd(end) => {
                self.epoch_ends.insert(end.certificate.epoch, end.clone());
            }
            Write::Certified(highest) => self.certified = Some(highest.clone()),
            Write::Backup(backup) => self.backup = Some(backup.clone()),
            Write::Upgrade(upgrade) => self.upgrade = Some((**upgrade).clone()),
            Write::Maintenance(reservation) => self.maintenance.clone_from(reservation),
            Write::Epoch(epoch) => self.epoch = *epoch,
            Write::Record { signed, epoch } => self.put_record(signed, *epoch)?,
            Write::Learned { signed, epoch } => {
                self.records
                    .insert(signed.record.number, (**signed).clone());
                self.epoch = *epoch;
            }
            Write::RecoveryRecord {
                ballot,
                signed,
                epoch,
            } => {
                if self.ledger.newest() != Some(*ballot) && !mutant!(OldBallotSigned) {
                    return Err(WriteRefusal::OldBallot(*ballot));
                }
                self.put_record(signed, *epoch)?;
                self.ledger = self.ledger.closed();
            }
            Write::Signature(signed) => {
                self.records
                    .insert(signed.record.number, (**signed).clone());
            }
            Write::Ledger(ledger) => self.ledger = ledger.clone(),
            Write::Statement(signed) => {
                let author = signed.statement.author;
                self.statements.insert(author, (**signed).clone());
            }
            Write::TakeOver { starts, ledger } => {
                let starts = starts.iter();
                self.starts
                    .extend(starts.map(|start| (start.start(), start.clone())));
                self.ledger = ledger.clone();
            }
        }
        Ok(())
    }

    fn put_record(
        &mut self,
        signed: &SignedRecord,
        epoch: StoredEpoch,
    ) -> Result<(), WriteRefusal> {
        let number = signed.record.number;
        if self.records.contains_key(&number) && !mutant!(RecordReplaced) {
            return Err(WriteRefusal::WrittenOnce("records"));
        }
        self.records.insert(number, signed.clone());
        self.epoch = epoch;
        Ok(())
    }
}

fn put_once<T>(name: &'static str, place: &mut Option<T>, value: T) -> Result<(), WriteRefusal> {
    if place.is_some() {
        return Err(WriteRefusal::WrittenOnce(name));
    }
    *place = Some(value);
    Ok(())
}
