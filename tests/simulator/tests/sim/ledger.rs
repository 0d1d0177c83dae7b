//! A trivial ledger: a block is a list of numbers on top of its parent's hash, and optionally the next validator set.

use std::{
    collections::BTreeSet,
    sync::{Arc, OnceLock},
};

use axolotl_common::{
    ChainRef, CommitCertificate, Epoch, EpochRecord, FinalityProof, Fork, ForkSchedule, Frontier,
    GenesisAuthorities, Hash, Height, KeyPair, KeyPrefix, Member, NodeId, Origin, ParamsSchedule,
    PublicKey, QuorumRule, SignedRecord, ValidatorSet, VolumeId,
    genesis::GenesisDocument,
    membership::{PlannedRecordFault, RecordKind, check_planned},
    owners::check_motion_expiry,
    params::GenesisOnlyParams,
    recovery::{ValidatorSets, with_set_added},
};
use axolotl_consensus::{BlockSummary, HeightStart};
use borsh::{BorshDeserialize, BorshSerialize};
use bytes::Bytes;

/// Transactions in one block.
pub(crate) const MAX_TRANSACTIONS: usize = 8;
/// Largest encoded block.
pub(crate) const MAX_BLOCK_BYTES: usize = 4_096;

#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub(crate) struct Block {
    pub(crate) height: Height,
    pub(crate) parent: Hash,
    pub(crate) builder: PublicKey,
    /// Makes two blocks with the same contents differ.
    pub(crate) nonce: u64,
    pub(crate) transactions: Vec<u64>,
    /// Additional execution cost, microseconds, the same on every node.
    pub(crate) extra: u64,
    pub(crate) timestamp: u64,
    /// A planned record.
    pub(crate) record: Option<SignedRecord>,
    /// Hash of the recovery record that the first block of its epoch must carry. (The record itself precedes the
    /// block.)
    pub(crate) due: Option<Hash>,
    /// The validator that the builder names to build the next block.
    pub(crate) successor: Option<KeyPrefix>,
}

impl Block {
    pub(crate) fn encode(&self) -> Bytes {
        borsh::to_vec(self).unwrap().into()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        borsh::from_slice(bytes).ok()
    }
}

pub(crate) fn hash(bytes: &[u8]) -> Hash {
    Hash::sha256(bytes)
}

pub(crate) fn summary(bytes: &[u8]) -> Option<BlockSummary> {
    let block = Block::decode(bytes)?;
    Some(BlockSummary {
        hash: hash(bytes),
        height: block.height,
        builder: block.builder,
        carries_epoch_record: block.record.is_some(),
    })
}

pub(crate) fn key(node: usize) -> KeyPair {
    static KEYS: [OnceLock<KeyPair>; 256] = [const { OnceLock::new() }; 256];
    let derive = || {
        let mut seed = [77; 32];
        seed[0] = u8::try_from(node).unwrap();
        KeyPair::from_seed(&seed)
    };
    KEYS[node].get_or_init(derive).clone()
}

/// The volume of a node.
pub(crate) fn volume(node: usize) -> VolumeId {
    VolumeId([u8::try_from(node).unwrap(); 16])
}

/// Offset of the volume numbers of a node that lost its first volume.
const NEW_VOLUME: u8 = 128;

/// Returns another volume for a node.
pub(crate) fn new_volume(node: usize) -> VolumeId {
    VolumeId([u8::try_from(node).unwrap() + NEW_VOLUME; 16])
}

/// Returns the key that signs records.
pub(crate) fn authority() -> KeyPair {
    static AUTHORITY: OnceLock<KeyPair> = OnceLock::new();
    let authority = AUTHORITY.get_or_init(|| KeyPair::from_seed(&[99; 32]));
    authority.clone()
}

/// Returns the keys that may sign records.
pub(crate) fn authorities() -> &'static GenesisAuthorities {
    static AUTHORITIES: OnceLock<GenesisAuthorities> = OnceLock::new();
    AUTHORITIES.get_or_init(|| document().axolotl().authorities())
}

/// Returns a node as a record lists it.
pub(crate) fn member(node: usize) -> Member {
    Member {
        node_id: NodeId::numbered(node as u64 + 1),
        public_key: key(node).public(),
        volume_id: volume(node),
    }
}

/// Returns the genesis document. Its validators and origin are not used: the record of epoch 0 has them.
pub(crate) fn document() -> &'static GenesisDocument {
    static DOCUMENT: OnceLock<GenesisDocument> = OnceLock::new();
    DOCUMENT.get_or_init(|| {
        let axolotl =
            serde_json::json!({ "validators": [member(0)], "authorityKey": authority().public() });
        let value = serde_json::json!({ "config": { "chainId": 7 }, "axolotl": axolotl });
        GenesisDocument::from_value(value).unwrap()
    })
}

pub(crate) fn chain_ref() -> ChainRef {
    document().chain()
}

/// Returns the record of epoch 0 with the first `n` nodes.
pub(crate) fn genesis_record(origin: Origin, n: usize) -> EpochRecord {
    EpochRecord {
        starts_after_height: origin.height(),
        ..EpochRecord::genesis(&chain_ref(), (0..n).map(member).collect())
    }
}

/// Returns the number of the node with this key.
pub(crate) fn number_of(member: &Member) -> usize {
    usize::try_from(member.node_id.number().unwrap()).unwrap() - 1
}

/// A block with the proof that it is final.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Stored {
    pub(crate) block: Block,
    pub(crate) bytes: Bytes,
    pub(crate) hash: Hash,
    pub(crate) proof: FinalityProof,
    /// Recovery and forced records that took force directly below the block.
    pub(crate) ahead: Vec<SignedRecord>,
}

impl Stored {
    fn begins_epoch(&self) -> bool {
        let is_adopted = matches!(self.proof, FinalityProof::Record(_));
        self.block.record.is_some() || is_adopted || !self.ahead.is_empty()
    }
}

/// A chain of blocks, with the state derived from it.
#[derive(Clone, Debug)]
pub(crate) struct Chain {
    pub(crate) origin: Origin,
    genesis: Arc<EpochRecord>,
    /// The blocks above the origin; `None` for those that the node lacks. The last one is always there.
    blocks: Vec<Option<Stored>>,
    /// Lowest height from which on the node has every block.
    pub(crate) oldest: Height,
    pub(crate) rule: QuorumRule,
    pub(crate) included: BTreeSet<u64>,
    /// Validators of the next height, and of the last block if that had others.
    pub(crate) set: Arc<ValidatorSet>,
    pub(crate) record: EpochRecord,
    pub(crate) previous: Option<Arc<ValidatorSet>>,
    /// The sets of all epochs so far.
    pub(crate) sets: Arc<ValidatorSets>,
    /// The recovery record that the next block must carry.
    pub(crate) due: Option<Hash>,
    /// Records in force above the last block.
    pub(crate) ahead: Vec<SignedRecord>,
    /// The newest recovery or forced record.
    pub(crate) newest: Option<Arc<SignedRecord>>,
    /// The forks that records have activated.
    pub(crate) forks: ForkSchedule,
    /// The parameters that records have set.
    pub(crate) params: ParamsSchedule,
}

impl Chain {
    pub(crate) fn new(origin: Origin, n: usize, rule: QuorumRule) -> Self {
        Self::of(genesis_record(origin, n), rule)
    }

    /// Returns the chain that has only this record of epoch 0.
    pub(crate) fn of(record: EpochRecord, rule: QuorumRule) -> Self {
        let set = ValidatorSet::new(&chain_ref(), &record, rule);
        let origin = Origin::at(record.starts_after_height);
        Self {
            origin,
            genesis: Arc::new(record.clone()),
            blocks: Vec::new(),
            oldest: origin.first_block(),
            rule,
            included: BTreeSet::new(),
            sets: Arc::new([(record.number, set.clone())].into()),
            set: Arc::new(set),
            record,
            previous: None,
            due: None,
            ahead: Vec::new(),
            newest: None,
            forks: ForkSchedule::default(),
            params: ParamsSchedule::default(),
        }
    }

    pub(crate) fn height(&self) -> Height {
        Height(self.origin.height().0 + self.blocks.len() as u64)
    }

    pub(crate) fn holds_all(&self) -> bool {
        self.origin.is_history_complete(self.oldest)
    }

    /// Returns the number of blocks up to a height, held or not.
    pub(crate) fn count_up_to(&self, height: Height) -> usize {
        usize::try_from(self.origin.blocks_up_to(height)).unwrap()
    }

    pub(crate) fn last(&self) -> Option<&Stored> {
        self.blocks.last()?.as_ref()
    }

    pub(crate) fn timestamp(&self) -> u64 {
        self.last().map_or(0, |last| last.block.timestamp)
    }

    pub(crate) fn head(&self) -> Hash {
        self.last().map_or(Hash([0; 32]), |b| b.hash)
    }

    /// Returns the block at a height, if the node has it.
    pub(crate) fn at(&self, height: Height) -> Option<&Stored> {
        let place = self.count_up_to(height).checked_sub(1)?;
        self.blocks.get(place)?.as_ref()
    }

    /// Returns the blocks that the node has, from the lowest to the last.
    pub(crate) fn held(&self) -> impl DoubleEndedIterator<Item = &Stored> {
        self.blocks.iter().flatten()
    }

    /// Returns the last certificate of an epoch.
    pub(crate) fn last_certificate(&self, epoch: Epoch) -> Option<&CommitCertificate> {
        self.held()
            .rev()
            .filter_map(|stored| stored.proof.certificate())
            .find(|one| one.epoch == epoch)
    }

    /// Returns the records that took force, oldest first.
    pub(crate) fn records(&self) -> impl Iterator<Item = &SignedRecord> {
        self.held()
            .flat_map(|stored| stored.ahead.iter().chain(&stored.block.record))
            .chain(&self.ahead)
    }

    /// Returns how far this chain has come.
    pub(crate) fn frontier(&self) -> Frontier {
        let entered = self
            .held()
            .flat_map(|stored| &stored.ahead)
            .chain(&self.ahead);
        let forced = entered
            .map(|signed| &signed.record)
            .rfind(|record| matches!(record.kind, RecordKind::Forced | RecordKind::Restart));
        Frontier::new(self.set.epoch(), self.height())
            .with_timeline(forced.map_or(Epoch(0), |record| record.number))
            .with_hash(self.head())
    }

    /// Returns the blocks right above a height, at most this many; none if the node lacks the first of them.
    pub(crate) fn above(&self, height: Height, most: usize) -> Vec<Stored> {
        let below = self.count_up_to(height);
        let blocks = self.blocks.iter().skip(below).take(most);
        blocks.map_while(Clone::clone).collect()
    }

    /// Takes over the state of another node, with its last block and those that begin epochs. The node keeps the
    /// blocks that it has.
    pub(crate) fn take_over(&mut self, mut state: Self) {
        let below = state.blocks.len().saturating_sub(1);
        for (place, block) in state.blocks.iter_mut().enumerate().take(below) {
            let own = self.blocks.get_mut(place).and_then(Option::take);
            let theirs = block.take().filter(Stored::begins_epoch);
            *block = own.or(theirs);
        }
        *self = state;
        self.find_oldest();
    }

    /// Adds the blocks that the node lacks and another one has.
    pub(crate) fn fill(&mut self, other: &Self) {
        for (own, theirs) in self.blocks.iter_mut().zip(&other.blocks) {
            if own.is_none() {
                own.clone_from(theirs);
            }
        }
        self.find_oldest();
    }

    /// Drops the blocks below a height, except for those that begin epochs.
    pub(crate) fn drop_below(&mut self, height: Height) {
        let kept = self.count_up_to(height);
        for block in self.blocks.iter_mut().take(kept.saturating_sub(1)) {
            *block = block.take().filter(Stored::begins_epoch);
        }
        self.find_oldest();
    }

    /// Loses the last blocks of a chain that holds every block.
    pub(crate) fn lose_tail(&mut self, count: u64) {
        let kept = self.count_up_to(Height(self.height().0.saturating_sub(count)));
        let whole = std::mem::replace(self, Self::of((*self.genesis).clone(), self.rule));
        for stored in whole.above(whole.origin.height(), kept) {
            for signed in &stored.ahead {
                if signed.record.number > self.set.epoch() {
                    self.enter(signed);
                }
            }
            self.append(stored.bytes, stored.proof).unwrap();
        }
    }

    fn find_oldest(&mut self) {
        let lacks = self.blocks.iter().rposition(Option::is_none);
        self.oldest =
            Height(self.origin.first_block().0 + lacks.map_or(0, |place| place as u64 + 1));
    }

    /// Returns the result of executing a block.
    pub(crate) fn check(&self, block: &Block) -> Result<(), String> {
        if block.height != self.height().next() || block.parent != self.head() {
            return Err("not on top of the head".into());
        }
        if !self.set.contains(&block.builder) {
            return Err("builder is no validator".into());
        }
        if block.due != self.due || (block.due.is_some() && block.record.is_some()) {
            return Err("the first block of an epoch carries its record and no other".into());
        }
        let distinct: BTreeSet<_> = block.transactions.iter().collect();
        if distinct.len() != block.transactions.len()
            || block.transactions.len() > MAX_TRANSACTIONS
            || block.transactions.iter().any(|t| self.included.contains(t))
        {
            return Err("transactions too many or not new".into());
        }
        if let Some(record) = &block.record {
            self.check_planned(record).map_err(|why| why.to_string())?;
            check_motion_expiry(&record.record, block.timestamp).map_err(|why| why.to_string())?;
            self.forks_above(record)?;
        }
        Ok(())
    }

    /// Returns the forks once the next block has carried a record.
    fn forks_above(&self, record: &SignedRecord) -> Result<ForkSchedule, String> {
        match record.record.kind {
            RecordKind::Fork(change) => {
                let above = self
                    .forks
                    .with_change(change, self.height().next(), Fork::PRAGUE);
                above.map_err(|why| why.to_string())
            }
            _ => Ok(self.forks),
        }
    }

    fn check_planned(&self, record: &SignedRecord) -> Result<(), PlannedRecordFault> {
        let height = self.height().next();
        if let Some(change) = record.record.kind.params() {
            self.params
                .with_change(change, height, &GenesisOnlyParams::default())?;
        }
        check_planned(&chain_ref(), authorities(), &self.set, height, record)
    }

    /// Returns whether the next block may carry this planned record.
    pub(crate) fn may_carry(&self, record: &SignedRecord) -> bool {
        self.due.is_none() && self.check_planned(record).is_ok() && self.forks_above(record).is_ok()
    }

    /// Appends a block. A record that is its proof takes force with it, and was checked before.
    pub(crate) fn append(&mut self, bytes: Bytes, proof: FinalityProof) -> Result<(), String> {
        let block = Block::decode(&bytes).ok_or("not a block")?;
        self.check(&block)?;
        self.included.extend(&block.transactions);
        self.previous = None;
        self.due = None;
        if let Some(signed) = &block.record {
            self.forks = self.forks_above(signed)?;
            if let Some(change) = signed.record.kind.params() {
                self.params = self.params.with_change_unchecked(change, block.height);
            }
            self.govern(signed.record.clone());
        }
        self.blocks.push(Some(Stored {
            hash: hash(&bytes),
            block,
            bytes,
            ahead: std::mem::take(&mut self.ahead),
            proof: proof.clone(),
        }));
        if let FinalityProof::Record(signed) = proof {
            self.enter(&signed);
        }
        Ok(())
    }

    fn govern(&mut self, record: EpochRecord) {
        let set = ValidatorSet::new(&chain_ref(), &record, self.rule);
        self.sets = Arc::new(with_set_added(&self.sets, set.clone()));
        self.previous = Some(std::mem::replace(&mut self.set, Arc::new(set)));
        self.record = record;
    }

    /// Puts a checked recovery or forced record into force from the head on.
    pub(crate) fn enter(&mut self, signed: &SignedRecord) {
        self.ahead.push(signed.clone());
        self.govern(signed.record.clone());
        self.due = Some(self.set.record_hash());
        self.newest = Some(Arc::new(signed.clone()));
    }

    /// Returns the data that the driver needs for the next height.
    pub(crate) fn start(&self) -> HeightStart {
        let last = self.last();
        HeightStart {
            height: self.height().next(),
            validators: Arc::clone(&self.set),
            consensus_param_overrides: None,
            parent_builder: last.map(|b| b.block.builder),
            next_leader_named_by_parent: last.and_then(|b| b.block.successor),
            previous_epoch_validators: self.previous.clone(),
            parent_certificate: last.and_then(|b| b.proof.certificate().cloned()),
        }
    }
}
