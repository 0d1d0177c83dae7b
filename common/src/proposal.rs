//! Proposals: the records that change owners, forks or parameters, as opposed to those that heal.
//!
//! Only the newest proposal waits for a block. Validators, the registry and the approvers' tools all read one from the record and
//! its predecessor alone.

use std::collections::BTreeSet;

use crate::{
    authority::{Appointment, Approval, Decision, OfflineKeys},
    crypto::PublicKey,
    fault_model::FaultModel,
    forks::ForkChange,
    ids::ChainRef,
    membership::{EpochRecord, Member, RecordKind, SignedRecord, ValidatorSet},
    owners::{Ownership, Share, deciders},
    params::ParamsChange,
    text::printable,
};

/// What a proposal asks for. It stays the same when the proposal is issued again with other validators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Motion {
    /// Other owners, seats or rules for them.
    Owners {
        /// The shares afterwards.
        shares: Vec<Share>,
        /// The fault model afterwards.
        fault_model: Option<FaultModel>,
    },
    /// A change of the forks.
    Fork(ForkChange),
    /// A change of the parameters.
    Params(ParamsChange),
}

impl Motion {
    /// Asks for nothing, and so ends the proposals before it.
    pub const WITHDRAWAL: Self = Self::Params(ParamsChange::Withdraw);

    /// Returns the motion of a record that succeeds `old`; `None` if the record is no proposal.
    pub fn of(old: &ValidatorSet, record: &EpochRecord) -> Option<Self> {
        match &record.kind {
            RecordKind::Fork(change) => Some(Self::Fork(*change)),
            RecordKind::Params(change) => Some(Self::Params(change.clone())),
            RecordKind::Planned => deciders(old, record)
                .and(record.ownership.as_deref())
                .map(Self::from),
            _ => None,
        }
    }
}

impl From<&Ownership> for Motion {
    fn from(ownership: &Ownership) -> Self {
        Self::Owners {
            shares: ownership.shares(),
            fault_model: ownership.fault_model(),
        }
    }
}

/// Returns the owners by name, then the offline keys, whose approval of a record is valid.
pub fn approvers(
    chain: &ChainRef,
    offline: Option<&OfflineKeys>,
    old: &ValidatorSet,
    signed: &SignedRecord,
) -> Vec<String> {
    let record = &signed.record;
    let decision = match record.kind {
        RecordKind::Forced => {
            let statements = record
                .handover
                .iter()
                .flat_map(|handover| &handover.statements);
            let top = statements.max_by_key(|signed| signed.statement.head);
            Decision::DataLoss {
                epoch: top.map_or(old.epoch(), |top| top.statement.governing),
            }
        }
        _ => Decision::Record {
            hash: record.hash(chain),
        },
    };
    let owners = deciders(old, record).or(old.ownership());
    names(
        chain,
        (owners, decision),
        (offline, decision),
        &signed.approvals,
    )
}

/// As [`approvers`], for an appointment under these owners.
pub fn appointers(
    chain: &ChainRef,
    offline: Option<&OfflineKeys>,
    set: &ValidatorSet,
    appointment: &Appointment,
) -> Vec<String> {
    let of_holders = appointment.decision();
    let of_owners = set.charter().map_or(of_holders, |charter| {
        appointment.decision_of_owners(charter)
    });
    names(
        chain,
        (set.ownership(), of_owners),
        (offline, of_holders),
        &appointment.approvals,
    )
}

fn names(
    chain: &ChainRef,
    (owners, of_owners): (Option<&Ownership>, Decision),
    (offline, of_holders): (Option<&OfflineKeys>, Decision),
    approvals: &[Approval],
) -> Vec<String> {
    let approves = |key: &PublicKey, decision| {
        let first = approvals.iter().find(|approval| approval.key == *key);
        first.is_some_and(|approval| approval.verify(chain, decision))
    };
    let owners = owners
        .into_iter()
        .flat_map(|owned| &owned.owners)
        .filter(|owner| approves(&owner.key, &of_owners));
    let holders = offline
        .into_iter()
        .flat_map(|offline| &offline.keys)
        .filter(|key| approves(key, &of_holders));
    owners
        .map(|owner| owner.name.to_string())
        .chain(holders.map(ToString::to_string))
        .collect()
}

/// Describes all that a record changes, in one line for people.
pub fn describe(old: &ValidatorSet, record: &EpochRecord) -> String {
    let mut parts = Vec::from_iter(match &record.kind {
        RecordKind::Fork(ForkChange::Activate(activation)) => {
            Some(format!("activate {activation}"))
        }
        RecordKind::Fork(ForkChange::Cancel) => Some("cancel the scheduled fork".to_owned()),
        RecordKind::Params(change) => Some(change.to_string()),
        RecordKind::Recovery => Some("quorum recovery".to_owned()),
        RecordKind::Forced => Some("recovery with data loss".to_owned()),
        RecordKind::Restart => Some("restart from a snapshot".to_owned()),
        RecordKind::Genesis | RecordKind::Planned => None,
    });
    if let Some(new) = record.ownership.as_deref() {
        parts.extend(describe_shares(
            &old.ownership().map(Ownership::shares).unwrap_or_default(),
            &new.shares(),
        ));
        parts.extend(describe_rules(old.ownership(), new));
    }
    let (before, after) = (old.members(), &record.members[..]);
    for (verb, members, others) in [("unseat", before, after), ("seat", after, before)] {
        let moved = members.iter().filter(|member| !others.contains(member));
        parts.extend(
            moved.map(|Member { node_id, .. }| format!("{verb} {}", printable(node_id.as_str()))),
        );
    }
    if parts.is_empty() {
        "keep the validators".to_owned()
    } else {
        parts.join("; ")
    }
}

fn describe_shares(old: &[Share], new: &[Share]) -> Vec<String> {
    let removed = old
        .iter()
        .filter(|share| new.iter().all(|kept| kept.name != share.name));
    let mut parts: Vec<String> = removed
        .map(|share| format!("remove owner {}", share.name))
        .collect();
    for Share { name, key, seats } in new {
        let Some(before) = old.iter().find(|share| share.name == *name) else {
            parts.push(format!("add owner {name} (seats: {seats})"));
            continue;
        };
        parts.extend(
            (before.key != *key).then(|| format!("key of {name}: {} -> {key}", before.key)),
        );
        parts.extend(
            (before.seats != *seats)
                .then(|| format!("seats of {name}: {} -> {seats}", before.seats)),
        );
    }
    parts
}

fn describe_rules(old: Option<&Ownership>, new: &Ownership) -> Vec<String> {
    let before = old.and_then(|old| old.charter.as_ref());
    let mut parts = Vec::new();
    if let Some(after) = &new.charter {
        let model = after.fault_model;
        match before.map(|before| before.fault_model) {
            None => parts.push(format!("adopt a charter with fault model {model}")),
            Some(before) => {
                parts
                    .extend((before != model).then(|| format!("fault model: {before} -> {model}")));
            }
        }
        let anchored = after
            .anchored
            .filter(|_| after.anchored != before.and_then(|before| before.anchored));
        parts.extend(anchored.map(|new| {
            format!(
                "anchor authority {} (generation {})",
                new.key, new.generation
            )
        }));
    }
    for (verb, keys) in [
        ("barred", newly_barred(old, Some(new))),
        ("no longer barred", newly_barred(Some(new), old)),
    ] {
        parts.extend((!keys.is_empty()).then(|| format!("node keys {verb}: {}", keys.len())));
    }
    parts
}

/// Returns the node keys that `new` bars and `old` does not.
pub fn newly_barred(old: Option<&Ownership>, new: Option<&Ownership>) -> Vec<PublicKey> {
    let keys = |owned: Option<&Ownership>| {
        owned
            .into_iter()
            .flat_map(Ownership::barred)
            .copied()
            .collect::<BTreeSet<_>>()
    };
    keys(new).difference(&keys(old)).copied().collect()
}
