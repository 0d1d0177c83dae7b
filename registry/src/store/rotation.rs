//! Gives the store of a stopped registry another authority key, in one batch.
//!
//! Registry starts, ballots and provenance are kept. So nodes judge the next start like any
//! restart: they accept it only if the store lists the last start that they accepted. An old copy
//! of the store therefore gains nothing from an appointment.

use std::collections::BTreeSet;

use axolotl_common::{
    Appointment, Epoch, PublicKey, crypto::random_bytes, genesis::GenesisError, tokens::TokenId,
};
use axolotl_registry_core::{kernel::failover::StoreRollbackWitness, stored::StoreContents};

use super::{
    APPOINTMENT, LEASE, Store, StoreError,
    backend::{StoreTable, StoreWriteBatch},
};

/// Key in `meta` of the authority keys that were replaced.
const RETIRED: &str = "retired_authorities";

/// Why the authority is not changed.
#[derive(Debug, thiserror::Error)]
pub enum RotationError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The stored genesis is invalid.
    #[error(transparent)]
    Genesis(#[from] GenesisError),
    /// There is no genesis yet.
    #[error("the store holds no chain; check STORE_URL and --data-dir")]
    NoChain,
    /// Nodes would refuse the appointment.
    #[error(
        "the appointment lacks the approval of this chain's offline keys or owners; complete it with `axolotl authority appoint` or `axolotl owner appoint`"
    )]
    NotApproved,
    /// Nodes would still obey the old key, or refuse the new one.
    #[error("the authority already has generation {0}; appoint the key with a higher --generation")]
    NotNewer(u64),
    /// The key would revive an old CA and old tokens.
    #[error(
        "{0} is or was this chain's authority key; create one with `axolotl authority new-key`"
    )]
    UsedKey(PublicKey),
    /// The key that would be deleted may be the only one of another chain.
    #[error(
        "the data directory holds the key of {0}, which is no authority known to this store; check STORE_URL and --data-dir"
    )]
    ForeignKey(PublicKey),
    /// Validators may be sealed.
    #[error(
        "a recovery is in progress; start the registry with its old key, and repeat this when the recovery has ended"
    )]
    Recovering,
    /// Validators would refuse the record from now on, and the registry would wait for it.
    #[error(
        "the record of epoch {0}, signed by the old key, is pending; start the registry with that key, and repeat this when the change is in force"
    )]
    Pending(Epoch),
}

/// What a registry's data directory holds before the rotation.
#[derive(Debug, Default)]
pub struct InstalledAuthority {
    /// The key in its key file.
    pub key: Option<PublicKey>,
    /// The appointment in its file.
    pub appointment: Option<Box<Appointment>>,
}

/// Makes the appointed key the store's authority. Returns `false` if it already is.
///
/// The caller writes in place of a stopped replica, whose `witness` has just observed the store.
/// Like the first write of a term, this write makes other witnesses trust the lease. So the lease
/// is kept only if `witness` vouches for it.
pub fn rotate(
    store: &mut Store,
    new: &Appointment,
    installed: &InstalledAuthority,
    witness: &StoreRollbackWitness,
) -> Result<bool, RotationError> {
    let Some(mut batch) = prepare(store, new, installed)? else {
        return Ok(false);
    };
    if !witness.trusts_lease() {
        batch.remove(StoreTable::Meta, LEASE);
    }
    store.commit(batch)?;
    Ok(true)
}

/// Returns whether [`rotate`] has nothing left to do. It only reads.
pub fn is_done(store: &Store, new: &Appointment, installed: &InstalledAuthority) -> bool {
    matches!(prepare(store, new, installed), Ok(None))
}

/// Checks an appointment, and returns the changes that put it into force; `None` if it already is.
fn prepare(
    store: &Store,
    new: &Appointment,
    installed: &InstalledAuthority,
) -> Result<Option<StoreWriteBatch>, RotationError> {
    store.check_usable()?;
    let stored = store.load()?;
    let genesis = stored.genesis.as_ref().ok_or(RotationError::NoChain)?;
    let document = genesis.read()?;

    let authorities = document.axolotl().authorities();
    let in_force = stored.epoch_records.get(&stored.epoch_state.epoch_in_force);
    let owners = in_force
        .unwrap_or(&genesis.genesis_epoch_record)
        .record
        .ownership
        .as_deref();
    let is_approved = !new.is_padded()
        && authorities
            .appointed_authority(&document.chain(), owners, Some(new))
            .is_some();
    if !is_approved {
        return Err(RotationError::NotApproved);
    }

    // Collect every generation and key that the authority has had.
    let stored_appointment = store.appointment()?;
    let own = installed.appointment.as_deref();
    let known_appointments: Vec<&Appointment> = stored
        .epoch_records
        .values()
        .filter_map(|signed| signed.authority_appointment.as_deref())
        .chain(stored_appointment.as_deref())
        .chain(own.filter(|own| Some(own.authority_key) == stored.authority_key))
        .collect();
    let highest_generation = known_appointments
        .iter()
        .map(|old| old.authority_generation)
        .max()
        .unwrap_or(0);
    let mut used_keys: BTreeSet<PublicKey> = store.get_meta(RETIRED)?.unwrap_or_default();
    used_keys.extend(
        known_appointments
            .iter()
            .map(|old| old.authority_key)
            .chain(authorities.first_authority_key)
            .chain(stored.authority_key),
    );

    if let Some(key) = installed
        .key
        .filter(|key| *key != new.authority_key && !used_keys.contains(key))
    {
        return Err(RotationError::ForeignKey(key));
    }

    let is_in_force = stored.authority_key == Some(new.authority_key)
        && new.authority_generation == highest_generation;
    if is_in_force {
        return Ok(None);
    }

    if new.authority_generation <= highest_generation {
        return Err(RotationError::NotNewer(highest_generation));
    }
    if used_keys.contains(&new.authority_key) {
        return Err(RotationError::UsedKey(new.authority_key));
    }
    check_no_change_in_progress(&stored)?;
    Ok(Some(changes(&stored, new, &used_keys)))
}

fn check_no_change_in_progress(stored: &StoreContents) -> Result<(), RotationError> {
    let ballots = &stored.ballot_state;
    let is_recovering =
        ballots.current_attempt.is_some() || ballots.seal_epoch_of_abandoned_attempt.is_some();
    if is_recovering {
        return Err(RotationError::Recovering);
    }

    stored
        .epoch_state
        .pending_epoch
        .map_or(Ok(()), |epoch| Err(RotationError::Pending(epoch)))
}

fn changes(
    stored: &StoreContents,
    new: &Appointment,
    retired: &BTreeSet<PublicKey>,
) -> StoreWriteBatch {
    let mut batch = StoreWriteBatch::default();
    batch.put_meta("authority", &new.authority_key);
    batch.put_meta(APPOINTMENT, new);
    batch.put_meta(RETIRED, retired);

    // Replace the join token, because the secret of an imported token would outlive the old key.
    batch.put_meta("join_token", &TokenId::Issued(random_bytes()));
    for unused in stored
        .validator_tokens
        .values()
        .filter(|token| token.used_by.is_none())
    {
        batch.remove(StoreTable::Tokens, unused.id.to_string());
    }
    batch
}

#[cfg(test)]
mod tests;
