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
#[schema(as = Charter)]
pub struct OwnersCharter {
    /// The fault model that a recovery of this epoch must satisfy.
    pub fault_model: FaultModel,
    /// Node keys that may hold no seat, oldest first: those of former owners, and those that a
    /// former owner key revoked.
    #[serde(rename = "barred", default, skip_serializing_if = "Vec::is_empty")]
    pub barred_node_keys: Vec<PublicKey>,
    /// The epoch in which the shares last changed. Appointments identify the set of owners by it.
    #[serde(rename = "owners_since")]
    pub last_share_change_epoch: Epoch,
    /// The appointed authority that signed the last planned record or restart. It stays valid when
    /// the owners who appointed it change.
    #[serde(rename = "anchored", default, skip_serializing_if = "Option::is_none")]
    pub authority_recorded_on_chain: Option<Authority>,
}

impl From<FaultModel> for OwnersCharter {
    fn from(fault_model: FaultModel) -> Self {
        Self {
            fault_model,
            ..Self::default()
        }
    }
}

impl OwnersCharter {
    /// Returns the generation of the anchored authority; 0 for that of the genesis.
    pub fn generation(&self) -> u64 {
        self.authority_recorded_on_chain
            .map_or(0, |authority| authority.generation)
    }
}

/// Returns the parts of a charter that only the owners may change: the fault model and the barred
/// keys.
pub(super) fn owner_controlled_terms(ownership: &Ownership) -> Option<(FaultModel, &[PublicKey])> {
    let charter = ownership.charter.as_ref()?;
    Some((charter.fault_model, &charter.barred_node_keys))
}

/// Returns what [`OwnersCharter::last_share_change_epoch`] must be in the record of `epoch`: the previous value if
/// the shares are unchanged, and otherwise `epoch` itself.
pub(crate) fn expected_owners_since(
    old: Option<&Ownership>,
    new: &Ownership,
    epoch: Epoch,
) -> Epoch {
    if let Some(old) = old
        && old.shares() == new.shares()
        && let Some(old_charter) = &old.charter
    {
        old_charter.last_share_change_epoch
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
        charter.last_share_change_epoch = owners_since;
        charter.authority_recorded_on_chain = appointment.map(Appointment::authority);
    }
}

/// Checks the charter in `record` against the charter of the preceding epoch. A charter holds the
/// owners' rules: the appointed ("anchored") authority, the fault model and the barred node keys.
///
/// That the anchored authority is the record's signer is checked elsewhere, by
/// [`GenesisAuthorities::signer`](crate::GenesisAuthorities::signer).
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
        // A recovery must copy the charter (the owners' terms, and the appointed authority)
        // unchanged. If its draft had to name the key that will sign it, a newly appointed registry
        // could not finish a recovery that the previous registry drafted.
        RecordKind::Recovery | RecordKind::Forced => old_charter == Some(new_charter),
        _ => old.and_then(owner_controlled_terms) == owner_controlled_terms(new),
    };
    if !is_allowed_for_kind {
        return Err(OwnerFault::Charter);
    }

    if new_charter.last_share_change_epoch != expected_owners_since(old, new, record.number) {
        return Err(OwnerFault::Charter);
    }

    // Each appointment of an authority has a higher generation. If the charter's generation could
    // fall, a replaced authority could take control again.
    if new_charter.generation() < old_charter.map_or(0, OwnersCharter::generation) {
        return Err(OwnerFault::Charter);
    }

    if new_charter.barred_node_keys.len() > MAX_BARRED {
        return Err(OwnerFault::Charter);
    }
    let has_barred_member = record
        .members
        .iter()
        .any(|member| new_charter.barred_node_keys.contains(&member.public_key));
    if has_barred_member {
        return Err(OwnerFault::Charter);
    }
    Ok(())
}
