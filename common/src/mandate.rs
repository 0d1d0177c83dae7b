//! The authority whose directive a node last accepted, and when that stops counting.
//!
//! A node that is still syncing takes former owners for the current ones. What they appoint there must not keep it from obeying the
//! real registry later, so it lapses with them.

use std::io;

use borsh::{BorshDeserialize, BorshSerialize};

use crate::{authority::Authority, ids::Epoch, membership::ValidatorSet, mutant};

/// An appointment by owners that no record had anchored when a node accepted it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Unanchored {
    authority: Authority,
    owners_since: Epoch,
}

impl Unanchored {
    /// Returns whether the record of these validators anchors the appointment.
    pub fn is_anchored(&self, validators: &ValidatorSet) -> bool {
        validators
            .charter()
            .is_some_and(|charter| charter.anchored == Some(self.authority))
    }

    /// Returns whether the appointment has lapsed at a node with these validators, whose head was `certified` in that epoch.
    ///
    /// It takes a block of the later owners' validators. Before that, the appointee may be recovering the block that names them.
    pub fn has_lapsed(&self, validators: &ValidatorSet, certified: Option<Epoch>) -> bool {
        validators.charter().is_some_and(|charter| {
            charter.owners_since > self.owners_since
                && certified >= Some(charter.owners_since)
                && !self.is_anchored(validators)
                && !mutant!(AppointmentNeverLapses)
        })
    }
}

/// The right by which a node obeys a registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Mandate {
    /// Generation of the registry's authority.
    pub generation: u64,
    /// Its appointment, if that may lapse.
    #[borsh(serialize_with = "write_tail", deserialize_with = "read_tail")]
    pub unanchored: Option<Unanchored>,
}

impl Mandate {
    /// Returns the mandate of an authority that is appointed under these validators.
    pub fn of(authority: Authority, validators: &ValidatorSet) -> Self {
        let charter = validators
            .charter()
            .filter(|charter| charter.generation() < authority.generation);
        Self {
            generation: authority.generation,
            unanchored: charter.map(|charter| Unanchored {
                authority,
                owners_since: charter.owners_since,
            }),
        }
    }

    /// Returns the lowest generation that this mandate lets a node obey; see [`Unanchored::has_lapsed`].
    pub fn lowest_obeyed(&self, validators: &ValidatorSet, certified: Option<Epoch>) -> u64 {
        match self.unanchored {
            Some(appointment) if appointment.has_lapsed(validators, certified) => 0,
            _ => self.generation,
        }
    }
}

/// Writes the last field of a file, or nothing: without it, earlier releases can read the file.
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
    (!rest.is_empty())
        .then(|| T::try_from_slice(&rest))
        .transpose()
}
