//! The rules that owners opt in to: they appoint the registry, bar nodes, and choose the fault model that validators enforce.

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{OwnerFault, Ownership};
use crate::{
    authority::{Appointment, Authority},
    crypto::PublicKey,
    fault_model::FaultModel,
    ids::Epoch,
    membership::{EpochRecord, RecordKind},
};

/// Most barred keys in a record: 32 KiB, and as many as a registry keeps nodes.
pub const MAX_BARRED: usize = 1_024;

/// The part of an [`Ownership`] that earlier releases lack. A chain that has one keeps it.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    BorshSerialize,
    BorshDeserialize,
    ToSchema,
)]
pub struct Charter {
    /// The model by which a recovery of this epoch is judged.
    pub fault_model: FaultModel,
    /// Node keys of former owners, and those that a former owner key revoked; oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub barred: Vec<PublicKey>,
    /// The epoch in which the shares last changed. An appointment names the owner set by it.
    pub owners_since: Epoch,
    /// The appointed authority that signed the last planned record or restart. It outlasts the owners who appointed it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchored: Option<Authority>,
}

impl From<FaultModel> for Charter {
    fn from(fault_model: FaultModel) -> Self {
        Self {
            fault_model,
            ..Self::default()
        }
    }
}

impl Charter {
    /// Returns the generation of the anchored authority; 0 for that of the genesis.
    pub fn generation(&self) -> u64 {
        self.anchored.map_or(0, |authority| authority.generation)
    }
}

/// Returns the part of a charter that only the owners change.
pub(super) fn terms(ownership: &Ownership) -> Option<(FaultModel, &[PublicKey])> {
    let charter = ownership.charter.as_ref()?;
    Some((charter.fault_model, &charter.barred))
}

fn owners_since(old: Option<&Ownership>, new: &Ownership, number: Epoch) -> Epoch {
    let kept = old.filter(|old| old.shares() == new.shares());
    kept.and_then(|old| old.charter.as_ref())
        .map_or(number, |charter| charter.owners_since)
}

/// Fills in the fields of a charter that follow from its record: a planned one or a restart, which succeeds the owners `old` and
/// is to be signed under `appointment`.
pub fn complete_charter(
    record: &mut EpochRecord,
    old: Option<&Ownership>,
    appointment: Option<&Appointment>,
) {
    let Some(new) = record.ownership.as_deref_mut() else {
        return;
    };
    let since = owners_since(old, new, record.number);
    if let Some(charter) = &mut new.charter {
        charter.owners_since = since;
        charter.anchored = appointment.map(Appointment::authority);
    }
}

/// Checks a record's charter against its predecessor's. [`Authorities::signer`](crate::Authorities::signer) checks that it anchors
/// its own signer.
pub(super) fn check_charter(
    old: Option<&Ownership>,
    new: &Ownership,
    record: &EpochRecord,
) -> Result<(), OwnerFault> {
    let before = old.and_then(|old| old.charter.as_ref());
    let Some(after) = &new.charter else {
        return before.map_or(Ok(()), |_| Err(OwnerFault::Charter));
    };
    let fits_kind = match record.kind {
        RecordKind::Planned | RecordKind::Restart => true,
        // A draft binds the next registry, so it names none.
        RecordKind::Recovery | RecordKind::Forced => before == Some(after),
        _ => old.and_then(terms) == terms(new),
    };
    let is_valid = fits_kind
        && after.owners_since == owners_since(old, new, record.number)
        && after.generation() >= before.map_or(0, Charter::generation)
        && after.barred.len() <= MAX_BARRED
        && record
            .members
            .iter()
            .all(|member| !after.barred.contains(&member.public_key));
    is_valid.then_some(()).ok_or(OwnerFault::Charter)
}
