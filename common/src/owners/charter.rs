//! The charter: rules that owners may opt in to. Under a charter, the owners appoint the registry's
//! authority key, bar nodes, and choose the fault model that validators enforce.
//!
//! An appointment lapses when the owners who signed it change. To outlast them it must be
//! *anchored*: recorded in the charter by a record that the appointed authority signs.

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

/// Limit on the barred keys in a record: 32 KiB of keys, and as many nodes as a registry keeps.
pub const MAX_BARRED: usize = 1_024;

/// The rules that the owners of a chain have opted in to. A chain that has a charter can never drop
/// it. Earlier releases do not support charters.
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
    /// The fault model that a recovery of this epoch must satisfy.
    pub fault_model: FaultModel,
    /// Node keys that may hold no seat, oldest first: those of former owners, and those that a
    /// former owner key revoked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub barred: Vec<PublicKey>,
    /// The epoch in which the shares last changed. Appointments identify the set of owners by it.
    pub owners_since: Epoch,
    /// The appointed authority that signed the last planned record or restart. It stays valid when
    /// the owners who appointed it change.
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

/// Returns the parts of a charter that only the owners may change: the fault model and the barred
/// keys.
pub(super) fn owner_controlled_terms(ownership: &Ownership) -> Option<(FaultModel, &[PublicKey])> {
    let charter = ownership.charter.as_ref()?;
    Some((charter.fault_model, &charter.barred))
}

/// Returns what [`Charter::owners_since`] must be in the record of `epoch`: the previous value if
/// the shares are unchanged, and otherwise `epoch` itself.
fn expected_owners_since(old: Option<&Ownership>, new: &Ownership, epoch: Epoch) -> Epoch {
    if let Some(old) = old
        && old.shares() == new.shares()
        && let Some(old_charter) = &old.charter
    {
        old_charter.owners_since
    } else {
        epoch
    }
}

/// Fills in the derived fields of the charter in a planned record or a restart. `old` is the
/// ownership of the preceding epoch, and `appointment` is that of the authority that will sign.
pub fn complete_charter(
    record: &mut EpochRecord,
    old: Option<&Ownership>,
    appointment: Option<&Appointment>,
) {
    let Some(new) = record.ownership.as_deref_mut() else {
        return;
    };
    let owners_since = expected_owners_since(old, new, record.number);
    if let Some(charter) = &mut new.charter {
        charter.owners_since = owners_since;
        charter.anchored = appointment.map(Appointment::authority);
    }
}

/// Checks a record's charter against that of its predecessor.
///
/// That the anchored authority is the record's signer is checked elsewhere, by
/// [`Authorities::signer`](crate::Authorities::signer).
pub(super) fn check_charter(
    old: Option<&Ownership>,
    new: &Ownership,
    record: &EpochRecord,
) -> Result<(), OwnerFault> {
    let old_charter = old.and_then(|old| old.charter.as_ref());
    let Some(new_charter) = &new.charter else {
        // A chain that has a charter may never drop it.
        return match old_charter {
            Some(_) => Err(OwnerFault::Charter),
            None => Ok(()),
        };
    };

    let is_allowed_for_kind = match record.kind {
        RecordKind::Planned | RecordKind::Restart => true,
        // A newly appointed registry must be able to finish the recovery that its predecessor
        // drafted. So a recovery record does not anchor its signer, and copies the charter.
        RecordKind::Recovery | RecordKind::Forced => old_charter == Some(new_charter),
        _ => old.and_then(owner_controlled_terms) == owner_controlled_terms(new),
    };
    if !is_allowed_for_kind {
        return Err(OwnerFault::Charter);
    }

    if new_charter.owners_since != expected_owners_since(old, new, record.number) {
        return Err(OwnerFault::Charter);
    }

    // The anchored generation never falls, or a replaced authority could regain control.
    if new_charter.generation() < old_charter.map_or(0, Charter::generation) {
        return Err(OwnerFault::Charter);
    }

    if new_charter.barred.len() > MAX_BARRED {
        return Err(OwnerFault::Charter);
    }
    let has_barred_member = record
        .members
        .iter()
        .any(|member| new_charter.barred.contains(&member.public_key));
    if has_barred_member {
        return Err(OwnerFault::Charter);
    }
    Ok(())
}
