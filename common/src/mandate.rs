//! A node's record of the authority that it obeys, and the rule by which that authority lapses.
//!
//! A node that is still syncing takes former owners for the current ones, and so accepts an
//! authority that they appoint. That appointment must not keep the node from obeying the real
//! registry later. So it *lapses* when those owners are replaced, unless a record has *anchored* it
//! on the chain.

use std::io;

use borsh::{BorshDeserialize, BorshSerialize};

use crate::{authority::Authority, ids::Epoch, membership::ValidatorSet, mutant};

/// An appointment by owners that no record had anchored when a node accepted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct AppointmentNotYetOnChain {
    authority: Authority,
    /// The first epoch of the owners who made the appointment.
    appointing_owners_epoch: Epoch,
}

impl AppointmentNotYetOnChain {
    /// Returns whether the record of these validators anchors the appointment.
    pub fn is_anchored(&self, validators: &ValidatorSet) -> bool {
        validators
            .charter()
            .is_some_and(|charter| charter.authority_recorded_on_chain == Some(self.authority))
    }

    /// Returns whether this appointment of an authority has lapsed, because the owners who made it
    /// were replaced before the chain recorded ("anchored") it. `validators` are those in force at
    /// the node. `certified_epoch` is the epoch of the commit certificate of the node's head, if
    /// any.
    pub fn has_lapsed(&self, validators: &ValidatorSet, certified_epoch: Option<Epoch>) -> bool {
        let Some(charter) = validators.charter() else {
            return false;
        };
        let have_owners_changed = charter.last_share_change_epoch > self.appointing_owners_epoch;

        // A record that names new owners is not enough, because the appointed registry may still be
        // running a recovery that makes the record's block final. The appointment lapses only once
        // a block has been decided in an epoch of the new owners.
        let has_block_of_new_owners = certified_epoch >= Some(charter.last_share_change_epoch);

        have_owners_changed
            && has_block_of_new_owners
            && !self.is_anchored(validators)
            && !mutant!(AppointmentNeverLapses)
    }
}

/// The authority under which a node last accepted a registry's directive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct LastObeyedAuthority {
    /// Generation of the registry's authority.
    pub authority_generation: u64,
    /// The authority's appointment, if it may still lapse.
    #[borsh(serialize_with = "write_tail", deserialize_with = "read_tail")]
    pub appointment_not_yet_on_chain: Option<AppointmentNotYetOnChain>,
}

impl LastObeyedAuthority {
    /// Returns the mandate, a node's note of which authority it obeys, for an authority that is
    /// appointed while these validators are in force.
    pub fn of(authority: Authority, validators: &ValidatorSet) -> Self {
        // An appointment whose generation is newer than the one in the owners' charter is not yet
        // recorded on the chain. Remember its owners, because it lapses if they are replaced first.
        let unanchored = validators
            .charter()
            .filter(|charter| charter.generation() < authority.generation)
            .map(|charter| AppointmentNotYetOnChain {
                authority,
                appointing_owners_epoch: charter.last_share_change_epoch,
            });

        Self {
            authority_generation: authority.generation,
            appointment_not_yet_on_chain: unanchored,
        }
    }

    /// Returns the lowest generation that the node may obey: that of this mandate, or 0 once its
    /// appointment [has lapsed](AppointmentNotYetOnChain::has_lapsed).
    pub fn lowest_obeyed_generation(
        &self,
        validators: &ValidatorSet,
        certified_epoch: Option<Epoch>,
    ) -> u64 {
        match self.appointment_not_yet_on_chain {
            Some(appointment) if appointment.has_lapsed(validators, certified_epoch) => 0,
            _ => self.authority_generation,
        }
    }
}

/// Writes an optional last field of a file. `None` takes no bytes, so that stored files without
/// the field keep their bytes, and their signatures stay valid.
#[allow(clippy::ref_option, reason = "borsh passes a reference to the field")]
pub(crate) fn write_tail<T: BorshSerialize>(
    tail: &Option<T>,
    writer: &mut impl io::Write,
) -> io::Result<()> {
    tail.as_ref().map_or(Ok(()), |tail| tail.serialize(writer))
}

/// Reads what [`write_tail`] wrote.
pub(crate) fn read_tail<T: BorshDeserialize>(reader: &mut impl io::Read) -> io::Result<Option<T>> {
    let mut rest = Vec::new();
    reader.read_to_end(&mut rest)?;
    if rest.is_empty() {
        return Ok(None);
    }
    T::try_from_slice(&rest).map(Some)
}
