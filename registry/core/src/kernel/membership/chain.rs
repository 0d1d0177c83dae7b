//! The chain as the registry knows it: its genesis and its epoch records.

use std::collections::{BTreeMap, BTreeSet};

use axolotl_common::{
    Authorities, ChainParams, CommitCertificate, Epoch, EpochRecord, Fork, ForkChange,
    ForkSchedule, Hash, Height, Member, NodeId, ParamsChange, ParamsSchedule, PublicKey,
    SignedRecord, ValidatorSet, VolumeId,
    genesis::GenesisDocument,
    ids::MAX_HEIGHT,
    membership::{MAX_EPOCH_STEP, RecordKind, changes_owners},
    owners::{Ownership, complete_charter, deciding_owners},
    proposal::ProposedChange,
    recovery::ValidatorSets,
    short_form::SignatureForm,
};

use super::{
    proposals::{ProposalOutcome, TrackedProposal},
    tenures::Tenures,
};
use crate::{
    Now,
    kernel::{recovery::Epochs, settings::CoreSettings},
};

/// Blocks within which a planned record must be carried, counted from the head when the record is signed;
/// afterwards it is void. Far more than needed.
pub const RECORD_LIFETIME_BLOCKS: u64 = 1_000;
/// Most blocks per second that a chain makes: for so many more blocks a record lives while its change must be known
/// before the validators vote for it.
const MAX_BLOCKS_PER_SECOND: u64 = 100;
/// Further lifetime of a record that owners must approve: a day at the highest rate of blocks.
const APPROVAL_BLOCKS: u64 = 86_400 * MAX_BLOCKS_PER_SECOND;
/// A record that no block has carried within this time may be replaced: a block carries it at once if the validators
/// agree to it.
pub const RECORD_TIMEOUT: Now = Now::from_secs(3);
/// The same, once half of the numbers between two epochs is used up ([`MAX_EPOCH_STEP`]): the other half then lasts for
/// days, in which somebody can look into the disagreement.
pub const RECORD_TIMEOUT_LATE: Now = Now::from_secs(600);
/// A record is given up only when the chain is this many blocks beyond its expiry: the height and the epoch
/// of a heartbeat are not read in the same instant.
const EXPIRY_SLACK_BLOCKS: u64 = 5;

/// The chain, once its genesis is formed.
#[derive(Clone, Debug)]
pub struct TrackedChain {
    /// Genesis document.
    pub document: GenesisDocument,
    /// The keys that may sign its records.
    authorities: Authorities,
    /// Every record that was ever signed, by number; some are void.
    pub records: BTreeMap<Epoch, SignedRecord>,
    /// The validator set of each record.
    sets: ValidatorSets,
    /// The motion of each proposal, and the epoch that it succeeds.
    motions: BTreeMap<Epoch, (ProposedChange, Epoch)>,
    /// The epoch that followed each record which was in force.
    successors: BTreeMap<Hash, Epoch>,
    /// The owners of the epochs up to the one in force.
    pub tenures: Tenures,
    /// Keys that a record has named as validators.
    named: BTreeMap<PublicKey, SeatSpan>,
    /// The newest restart record.
    last_restart: Option<Epoch>,
    /// Blocks that recovery and forced records made final.
    bases: BTreeSet<(Height, Hash)>,
    /// Validators of the epoch in force.
    pub validators: ValidatorSet,
    timeline: Epoch,
    /// Forks that the records up to the epoch in force activate.
    pub forks: ForkSchedule,
    /// Parameters that the genesis and those records set.
    pub params: ParamsSchedule,
    /// The last parameter record among those records.
    pub params_epoch: Option<Epoch>,
    /// Highest version of those records; 0 without any.
    pub params_version: u32,
    /// Whether those records reach back to the genesis. After a restart from a snapshot they do not.
    pub has_all_records: bool,
    /// Whether the oldest of those records is a restart in the short form: a record that this store lacks has adopted it.
    restarted_short: bool,
    /// The newest signed record, if it is not in force yet. Planned ones that it replaced may still be carried by a
    /// block: see [`Self::waiting`].
    pub pending: Option<SignedRecord>,
    /// When this process signed the pending record.
    pub pending_since: Now,
}

/// The first and the last record that name a key. Its seats are searched only between them, so the
/// search does not grow with the age of the chain.
#[derive(Clone, Copy, Debug)]
struct SeatSpan {
    first: Epoch,
    last: Epoch,
}

impl SeatSpan {
    fn of(epoch: Epoch) -> Self {
        Self {
            first: epoch,
            last: epoch,
        }
    }
}

/// What a node reports of its chain.
#[derive(Clone, Copy, Debug)]
pub struct ChainReport {
    /// The node.
    pub key: PublicKey,
    /// Height of its head.
    pub height: Height,
    /// The epoch that governs the next block.
    pub epoch: Epoch,
    /// Hash of that epoch's record.
    pub record: Option<Hash>,
}

/// What the nodes' reports of the epoch mean, taken together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EpochNews {
    /// The pending record, or one that it replaced, is in force.
    InForce(Epoch),
    /// The pending record expired.
    Void(Epoch),
}

impl TrackedChain {
    /// Returns the chain of a genesis document and its signed record.
    pub fn new(document: GenesisDocument, record: SignedRecord) -> Self {
        let rule = document.axolotl().quorum;
        let validators = ValidatorSet::new(&document.chain(), &record.record, rule);
        let number = record.record.number;
        let members = validators.members().iter();
        let named = members.map(|member| (member.public_key, SeatSpan::of(number)));

        Self {
            sets: [(record.record.number, validators.clone())].into(),
            named: named.collect(),
            last_restart: (record.record.kind == RecordKind::Restart).then_some(number),
            bases: BTreeSet::new(),
            motions: BTreeMap::new(),
            successors: BTreeMap::new(),
            tenures: Tenures::of([&record.record].into_iter()),
            authorities: document.axolotl().authorities(),
            params: ChainParams::of_genesis(&document).into(),
            params_epoch: None,
            params_version: 0,
            has_all_records: true,
            restarted_short: false,
            timeline: Epoch(0),
            document,
            records: [(record.record.number, record)].into(),
            validators,
            forks: ForkSchedule::default(),
            pending: None,
            pending_since: Now::ZERO,
        }
    }

    /// Adds a record that was signed after the genesis.
    pub fn add(&mut self, record: SignedRecord) {
        let rule = self.validators.rule();
        let set = ValidatorSet::new(&self.document.chain(), &record.record, rule);

        let number = record.record.number;
        for member in set.members() {
            let span = self.named.entry(member.public_key);
            let span = span.or_insert(SeatSpan::of(number));
            span.first = span.first.min(number);
            span.last = span.last.max(number);
        }
        if record.record.kind == RecordKind::Restart {
            self.last_restart = self.last_restart.max(Some(number));
        }

        self.sets.insert(record.record.number, set);
        let old = self
            .sets
            .values()
            .rfind(|old| old.record_hash() == record.record.succeeds);
        match old.and_then(|old| Some((ProposedChange::of(old, &record.record)?, old.epoch()))) {
            Some(motion) => self.motions.insert(record.record.number, motion),
            None => self.motions.remove(&record.record.number),
        };
        if let Some(handover) = &record.record.handover {
            self.bases
                .insert((record.record.base_height, handover.base));
        }
        self.records.insert(record.record.number, record);
    }

    /// Puts a signed record into force. None is pending any more: a block that carried another one is on no chain.
    pub fn enter(&mut self, epoch: Epoch) {
        if let Some(set) = self.sets.get(&epoch) {
            self.validators = set.clone();
        }
        self.pending = None;
        self.successors = self
            .succession()
            .map(|record| (record.succeeds, record.number))
            .collect();
        let mut records = self.records.range(..=self.validators.epoch());
        let loss = records.rfind(|(_, signed)| {
            matches!(signed.record.kind, RecordKind::Forced | RecordKind::Restart)
        });
        self.timeline = loss.map(|(number, _)| *number).unwrap_or_default();
        self.tenures = Tenures::of(self.succession());
        self.forks = self.forks_in_force();
        (self.params, self.params_epoch) = self.params_in_force();
        let changes = self.succession().filter_map(|record| record.kind.params());
        self.params_version = changes.map(ParamsChange::version).max().unwrap_or(0);
        let first = self.succession().last().map(|record| record.number);
        self.has_all_records = first == Some(Epoch(0));
        let oldest = first.and_then(|number| self.records.get(&number));
        self.restarted_short = oldest.is_some_and(|signed| {
            let appointed = signed.appointment.as_ref().map(|one| one.key);
            let key = appointed.or(self.authorities.genesis_key);
            signed.record.kind == RecordKind::Restart
                && key.and_then(|key| signed.form(&self.document.chain(), &key))
                    == Some(SignatureForm::Short)
        });
    }

    /// Whether the chain has adopted the short form of signatures.
    pub fn signs_short(&self) -> bool {
        self.params.newest().short_signatures || self.restarted_short
    }

    /// Returns the bytes of a new record that the authority signs.
    pub fn message_of(&self, record: &EpochRecord) -> Vec<u8> {
        let form = SignatureForm::short_if(self.signs_short() || record.enables_short_form());
        record.signable(&self.document.chain()).bytes(form)
    }

    /// Returns the records from the one in force down to the genesis, without those that came to nothing.
    fn succession(&self) -> impl Iterator<Item = &EpochRecord> {
        let mut wanted = self.validators.record_hash();
        let sets = self.sets.range(..=self.validators.epoch()).rev();
        sets.filter_map(move |(epoch, set)| {
            let signed = self.records.get(epoch)?;
            if set.record_hash() != wanted {
                return None;
            }
            wanted = signed.record.succeeds;
            Some(&signed.record)
        })
    }

    /// Returns the forks that the records up to the one in force activate.
    fn forks_in_force(&self) -> ForkSchedule {
        let changes = self.succession().filter_map(|record| match record.kind {
            RecordKind::Fork(change) => {
                Some((change, Height(record.base_height.0.saturating_add(1))))
            }
            _ => None,
        });
        let changes: Vec<(ForkChange, Height)> = changes.collect();
        let of_genesis = Fork::of_genesis(&self.document);
        let mut forks = ForkSchedule::default();
        for (change, height) in changes.into_iter().rev() {
            // The blocks judged it at the height that carried it, which is not on record here.
            forks = forks
                .with_change(change, height, of_genesis)
                .unwrap_or(forks);
        }
        forks
    }

    /// Returns the parameters that the records up to the one in force set, and the last of these records.
    fn params_in_force(&self) -> (ParamsSchedule, Option<Epoch>) {
        let changes = self
            .succession()
            .filter_map(|record| Some((record.number, record.kind.params()?)));
        let changes: Vec<(Epoch, &ParamsChange)> = changes.collect();
        let first = ParamsSchedule::from(ChainParams::of_genesis(&self.document));
        // Values without a height came with their epoch, whichever block carried the record.
        let apply = |schedule: ParamsSchedule, (_, change): &(Epoch, &ParamsChange)| {
            schedule.with_change_unchecked(change, Height(0))
        };
        let last = changes.first().map(|(epoch, _)| *epoch);
        (changes.iter().rev().fold(first, apply), last)
    }

    /// Returns the proposal with this number.
    pub fn proposal(&self, epoch: Epoch) -> Option<TrackedProposal<'_>> {
        let (motion, old) = self.motions.get(&epoch)?;
        let (signed, old) = (self.records.get(&epoch)?, self.sets.get(old)?);
        let carried = self
            .successors
            .get(&signed.record.succeeds)
            .and_then(|epoch| self.records.get(epoch));
        let next = self
            .motions
            .range(epoch..)
            .nth(1)
            .map(|(_, (motion, _))| motion);
        let recovers = self
            .pending
            .as_ref()
            .is_some_and(|pending| pending.record.kind.takes_effect_between_blocks());
        let is_tracked = recovers || self.waiting().any(|waiting| waiting.record.number == epoch);
        let open = TrackedProposal {
            signed,
            old,
            motion,
            fate: ProposalOutcome::Open,
        };
        Some(open.judged(carried.map(|carried| &carried.record), next, is_tracked))
    }

    /// Returns all proposals, newest first.
    pub fn proposals(&self) -> impl Iterator<Item = TrackedProposal<'_>> {
        self.motions
            .keys()
            .rev()
            .filter_map(|epoch| self.proposal(*epoch))
    }

    /// Returns the proposal, or the withdrawal, that waits for a block. A change of the validators may have been signed since.
    pub fn open_proposal(&self) -> Option<TrackedProposal<'_>> {
        self.proposals()
            .next()
            .filter(|proposal| proposal.fate == ProposalOutcome::Open)
    }

    /// Returns that proposal, if it is a parameter record.
    pub fn waiting_params(&self) -> Option<(&EpochRecord, &ParamsChange)> {
        let record = &self.open_proposal()?.signed.record;
        Some((record, record.kind.params()?))
    }

    /// Returns the records after an epoch that changed who may appoint the registry, oldest first.
    pub fn owner_changes(&self, after: Epoch) -> Vec<&SignedRecord> {
        let epochs: BTreeSet<Epoch> = self.successors.values().copied().collect();
        let pairs = epochs
            .iter()
            .zip(epochs.iter().skip(1))
            .filter(|(_, epoch)| **epoch > after);
        pairs
            .filter_map(|(old, epoch)| {
                let signed = self.records.get(epoch)?;
                changes_owners(self.sets.get(old)?, &signed.record).then_some(signed)
            })
            .collect()
    }

    /// Returns the newest fork that a node must know to follow the chain, once every signed record is in force.
    pub fn newest_fork(&self) -> Fork {
        let signed = self
            .waiting()
            .filter_map(|signed| match signed.record.kind {
                RecordKind::Fork(change) => change.fork(),
                _ => None,
            });
        signed.fold(self.forks.newest(), Fork::max)
    }

    /// Whether some record names this key as a validator.
    pub fn has_named(&self, key: &PublicKey) -> bool {
        self.named.contains_key(key)
    }

    /// Returns the label under which a key has a seat in an epoch.
    pub(crate) fn label_in(&self, epoch: Epoch, key: &PublicKey) -> Option<&NodeId> {
        let mut members = self.sets.get(&epoch)?.members().iter();
        let member = members.find(|member| member.public_key == *key)?;
        Some(&member.node_id)
    }

    /// Whether a restart record has a higher number than `epoch`.
    pub(crate) fn has_restart_after(&self, epoch: Epoch) -> bool {
        self.last_restart > Some(epoch)
    }

    /// Whether some record names a validator with this label.
    pub fn has_labelled(&self, label: &NodeId) -> bool {
        self.sets
            .values()
            .flat_map(ValidatorSet::members)
            .any(|member| member.node_id == *label)
    }

    /// Returns the label by which the newest record that names a node calls it.
    pub fn label_of(&self, key: &PublicKey, volume: VolumeId) -> Option<&NodeId> {
        let records = self.records.values().rev();
        let mut members = records.flat_map(|signed| &signed.record.members);
        let member = members.find(|member| (member.public_key, member.volume_id) == (*key, volume));
        member.map(|member| &member.node_id)
    }

    /// Returns the planned records that a block may still carry, in ascending order: the pending one, and those that it
    /// replaced and that had not expired then.
    pub fn waiting(&self) -> impl Iterator<Item = &SignedRecord> {
        let pending = self.pending.as_ref().map(|signed| &signed.record);
        let base = pending
            .filter(|record| record.kind.is_planned())
            .map(|record| record.base_height);
        let in_force = &self.validators;
        let may_be_carried = move |record: &EpochRecord| {
            record.kind.is_planned()
                && record.succeeds == in_force.record_hash()
                && base.is_some_and(|base| record.expiry_height > Some(base))
        };
        let above = self
            .records
            .range(in_force.epoch()..)
            .map(|(_, signed)| signed);
        above.filter(move |signed| may_be_carried(&signed.record))
    }

    /// Returns the members of every record that may take force: the pending one, and those that it replaced.
    pub fn called(&self) -> impl Iterator<Item = &Member> {
        let records = self.pending.iter().chain(self.waiting());
        records.flat_map(|signed| &signed.record.members)
    }

    /// Returns the owners in force, then those that are proposed.
    pub fn ownerships(&self) -> impl Iterator<Item = &Ownership> {
        let proposed = self.proposals().take(1).filter(|proposal| {
            proposal.is_alive() && matches!(proposal.motion, ProposedChange::Owners { .. })
        });
        let proposed = proposed.filter_map(|proposal| proposal.signed.record.ownership.as_deref());
        self.validators.ownership().into_iter().chain(proposed)
    }

    /// Whether the charter bars a node, or the owner of its last seat has revoked it.
    pub fn bars(&self, node: &PublicKey) -> bool {
        self.validators
            .ownership()
            .is_some_and(|owned| owned.is_barred(node, self.tenures.seats.get(node)))
    }

    /// Returns the pending record if it waits for its signature.
    pub fn unsigned(&self) -> Option<&SignedRecord> {
        let pending = self.pending.as_ref();
        pending.filter(|signed| signed.signature.is_missing())
    }

    /// Returns when the pending record may be replaced: not before it is signed, or the numbers would be used up while nobody
    /// signs.
    pub fn replaceable_at(&self) -> Now {
        if self.unsigned().is_some() {
            return Now::MAX;
        }
        let newest = self.records.keys().next_back().copied().unwrap_or_default();
        let used = newest.0.saturating_sub(self.validators.epoch().0);
        let timeout = match used < MAX_EPOCH_STEP / 2 {
            true => RECORD_TIMEOUT,
            false => RECORD_TIMEOUT_LATE,
        };
        self.pending_since + timeout
    }

    /// Returns the epochs and records as a recovery sees them.
    pub fn epochs(&self) -> Epochs<'_> {
        let mut planned = self.waiting().map(|signed| signed.record.number);
        let first = planned.next();
        let signed = self.pending.as_ref().map(|signed| &signed.record);
        Epochs {
            chain: self.document.chain(),
            sets: &self.sets,
            origin: self.document.origin(),
            bases: &self.bases,
            in_force: self.validators.epoch(),
            planned: planned.last().or(first),
            first_planned: first,
            signed: signed
                .filter(|record| record.kind.takes_effect_between_blocks())
                .map(|record| record.number),
            authorities: &self.authorities,
        }
    }

    /// Returns the newest recovery or forced record up to the epoch in force. Members that come back
    /// from an earlier epoch receive it.
    pub fn newest_recovery(&self) -> Option<&SignedRecord> {
        let records = self.records.range(..=self.validators.epoch());
        let mut records = records.map(|(_, signed)| signed).rev();
        records.find(|signed| {
            signed.record.kind.takes_effect_between_blocks() && !signed.signature.is_missing()
        })
    }

    /// Returns the ended epochs from one on, each with the record that succeeded it.
    pub(crate) fn ended_since(
        &self,
        epoch: Epoch,
    ) -> impl Iterator<Item = (&ValidatorSet, &SignedRecord)> {
        let sets = self.sets.range(epoch..);
        sets.filter_map(|(_, set)| self.with_successor(set))
    }

    /// As [`Self::ended_since`], for the epochs in which a key had a seat.
    pub(crate) fn ended_with_seat(
        &self,
        key: PublicKey,
        epoch: Epoch,
    ) -> impl Iterator<Item = (&ValidatorSet, &SignedRecord)> {
        let span = self.named.get(&key).filter(|span| epoch <= span.last);

        span.into_iter()
            .flat_map(move |span| self.sets.range(epoch.max(span.first)..=span.last))
            .filter(move |(_, set)| set.contains(&key))
            .filter_map(|(_, set)| self.with_successor(set))
    }

    /// Returns a set with the record that ended its epoch, if one has.
    fn with_successor<'a>(
        &'a self,
        set: &'a ValidatorSet,
    ) -> Option<(&'a ValidatorSet, &'a SignedRecord)> {
        let number = self.successors.get(&set.record_hash())?;
        Some((set, self.records.get(number)?))
    }

    /// Whether a quorum of a certificate's own epoch has signed it, even if that epoch has ended.
    pub(crate) fn is_certified(&self, certificate: &CommitCertificate) -> bool {
        self.sets
            .get(&certificate.epoch)
            .is_some_and(|set| certificate.verify(&self.document.chain(), set).is_ok())
    }

    /// Returns the last epoch that began with an accepted loss; 0 without any.
    pub fn timeline(&self) -> Epoch {
        self.timeline
    }

    /// Whether a recovery brought the epoch in force, and that epoch has finalised nothing up to `head`.
    pub fn awaits_first_block(&self, head: Height) -> bool {
        self.record().is_some_and(|signed| {
            signed.record.kind.takes_effect_between_blocks() && head <= signed.record.base_height
        })
    }

    /// Returns the signed record of the epoch in force.
    pub fn record(&self) -> Option<&SignedRecord> {
        self.records.get(&self.validators.epoch())
    }

    /// Signs the record of the next epoch. Its number is above every one that was ever signed. Returns `None` when the
    /// pending record names the same members and owners, or needs no block.
    pub fn sign_next(
        &self,
        members: Vec<Member>,
        ownership: Option<Box<Ownership>>,
        head: Height,
        settings: &CoreSettings,
    ) -> Option<SignedRecord> {
        let record = self.next_record(RecordKind::Planned, members, ownership, head, settings);
        // A proposal may wait for an approval that never comes.
        let has_them = |pending: &EpochRecord| {
            let awaits_approval = pending.kind.params().is_some()
                || (pending.kind.changes_rules() && record.ownership.is_some());
            (&pending.members, &pending.ownership) == (&record.members, &record.ownership)
                && !awaits_approval
        };
        let pending = self.pending.as_ref().map(|signed| &signed.record);
        if pending
            .is_some_and(|pending| pending.kind.takes_effect_between_blocks() || has_them(pending))
        {
            return None;
        }
        Some(settings.sign(&self.message_of(&record), record))
    }

    /// Signs a record that changes the forks or parameters of the chain, and no validator. Returns `None` while a change of the
    /// validators is pending, which only a withdrawal does not wait for.
    pub fn sign_rules(
        &self,
        kind: RecordKind,
        head: Height,
        settings: &CoreSettings,
    ) -> Option<SignedRecord> {
        let may_follow = |pending: &SignedRecord| {
            !pending.signature.is_missing()
                && match kind {
                    RecordKind::Params(ParamsChange::Withdraw) => pending.record.kind.is_planned(),
                    _ => pending.record.kind.params().is_some(),
                }
        };
        if !self.pending.as_ref().is_none_or(may_follow) {
            return None;
        }
        let ownership = self
            .validators
            .ownership()
            .map(|owned| Box::new(owned.for_next_epoch()));
        let record = self.next_record(
            kind,
            self.validators.members().to_vec(),
            ownership,
            head,
            settings,
        );
        Some(settings.sign(&self.message_of(&record), record))
    }

    /// Returns the height from which a record that is signed now is void.
    fn expiry(&self, kind: &RecordKind, head: Height) -> Height {
        let delay = self.document.axolotl().change_delay().as_secs();
        let mut lifetime = RECORD_LIFETIME_BLOCKS + delay * MAX_BLOCKS_PER_SECOND;
        if kind.changes_rules() && self.validators.ownership().is_some() {
            lifetime += APPROVAL_BLOCKS;
        }
        // Once a height has come, no block may carry the record that names it, nor cancel that.
        let void_from = match kind {
            RecordKind::Fork(ForkChange::Activate(next)) => Some(next.height),
            RecordKind::Fork(ForkChange::Cancel) => self.forks.next.map(|next| next.height),
            RecordKind::Params(ParamsChange::Set(request)) => request.height,
            RecordKind::Params(ParamsChange::Cancel | ParamsChange::Revoke) => {
                self.params.next.map(|next| next.height)
            }
            _ => None,
        };
        Height(head.0 + lifetime).min(void_from.unwrap_or(Height(MAX_HEIGHT)))
    }

    fn next_record(
        &self,
        kind: RecordKind,
        members: Vec<Member>,
        ownership: Option<Box<Ownership>>,
        head: Height,
        settings: &CoreSettings,
    ) -> EpochRecord {
        // Records expire in the order in which they were signed, unless one names a height.
        let head = self
            .pending
            .as_ref()
            .map_or(head, |pending| head.max(pending.record.base_height));
        let newest = self.records.keys().next_back().copied().unwrap_or_default();
        let expiry = self.expiry(&kind, head);
        let mut record = EpochRecord {
            number: Epoch(newest.0 + 1),
            kind,
            succeeds: self.validators.record_hash(),
            members,
            base_height: head,
            expiry_height: Some(expiry),
            handover: None,
            ownership,
        };
        complete_charter(
            &mut record,
            self.validators.ownership(),
            settings.appointment.as_deref(),
        );
        if matches!(
            record.kind,
            RecordKind::Planned | RecordKind::Params(ParamsChange::Withdraw)
        ) {
            let approval =
                deciding_owners(&self.validators, &record).map_or(0, |_| APPROVAL_BLOCKS);
            // A proposal that this record replaces may still be carried, and is tracked only while this one is pending.
            let replaced = self
                .proposals()
                .take_while(|proposal| proposal.old.epoch() == self.validators.epoch());
            let inherited = replaced
                .filter_map(|proposal| proposal.signed.record.expiry_height)
                .max();
            record.expiry_height = Some(Height(expiry.0 + approval)).max(inherited);
        }
        record
    }

    /// Returns how many validators must report something before it counts as true: one more than may lie.
    pub(crate) fn enough(&self, n: usize) -> usize {
        self.validators.rule().byzantine_faults(n) + 1
    }

    /// Judges the pending record, and those that it replaced, by the heads and epochs that nodes report.
    pub fn news(&self, reports: &[ChainReport]) -> Option<EpochNews> {
        let pending = self.pending.as_ref()?;
        let mut records = self.waiting().chain([pending]);
        if let Some(signed) = records.find(|signed| self.is_entered(&signed.record, reports)) {
            return Some(EpochNews::InForce(signed.record.number));
        }
        let next = &pending.record;
        let expiry = next.expiry_height?.0 + EXPIRY_SLACK_BLOCKS;
        let beyond = reports
            .iter()
            .filter(|report| {
                self.validators.contains(&report.key)
                    && report.height.0 >= expiry
                    && report.epoch == self.validators.epoch()
            })
            .count();
        let void = beyond >= self.enough(self.validators.len()) && self.unsigned().is_none();
        void.then_some(EpochNews::Void(next.number))
    }

    /// Returns whether enough members of a record report its epoch.
    fn is_entered(&self, next: &EpochRecord, reports: &[ChainReport]) -> bool {
        let hash = next.hash(&self.document.chain());
        let entered = reports.iter().filter(|report| {
            let is_next = |member: &Member| member.public_key == report.key;
            report.epoch == next.number
                && report.record.is_none_or(|record| record == hash)
                && next.members.iter().any(is_next)
        });
        let entered = entered.count();
        // A recovery record is in force as soon as it is signed: one node that holds it is enough to
        // continue, and if that node is the last one left, an operator must be able to continue.
        let enough = match next.kind.takes_effect_between_blocks() {
            true => 1,
            false => self.enough(next.members.len()),
        };
        entered >= enough
    }

    /// Returns the highest epoch that more validators report than may lie, if the store lacks its record: the store is
    /// older than the chain, or somebody else signs with the authority's key.
    pub fn is_outdated(&self, reports: &[ChainReport]) -> Option<Epoch> {
        let chain = self.document.chain();
        let is_known = |report: &ChainReport| {
            let known = self.records.get(&report.epoch);
            known.is_some_and(|signed| {
                let is_it = |record| record == signed.record.hash(&chain);
                report.record.is_none_or(is_it)
            })
        };
        let in_force = self.validators.epoch();
        let ahead = reports.iter().filter(|report| {
            self.validators.contains(&report.key) && report.epoch >= in_force && !is_known(report)
        });
        let ahead: Vec<Epoch> = ahead.map(|report| report.epoch).collect();
        let is_true = ahead.len() >= self.enough(self.validators.len());
        ahead.into_iter().max().filter(|_| is_true)
    }

    /// Whether owners or offline keys decide, and not the operator alone.
    pub fn is_governed(&self) -> bool {
        self.authorities.offline_keys.is_some() || self.validators.ownership().is_some()
    }

    /// Returns the keys that may sign this chain's records.
    pub fn authorities(&self) -> &Authorities {
        &self.authorities
    }
}
