//! The borsh encoding of the owners inside epoch records and validator sets.
//!
//! Both types have an enum near their start. On a chain with owners, a reserved tag and the
//! ownership precede that enum. On a chain without owners nothing is added. Hashes and signatures
//! cover the re-encoded bytes, so a tag that is always written would invalidate stored records.

use std::io::{self, Read, Write};

use borsh::{BorshDeserialize, BorshSerialize};

use super::Ownership;

/// The tag before an ownership. No variant of [`RecordKind`](crate::membership::RecordKind) or
/// [`QuorumRule`](crate::QuorumRule) may use this number.
const OWNERSHIP_TAG: u8 = 7;
/// The tag before an ownership that is followed by its charter. It is reserved in the same enums.
const OWNERSHIP_WITH_CHARTER_TAG: u8 = 8;
/// The tag before an ownership that is followed by an optional charter and its link to the
/// governance. It is reserved in the same enums.
const OWNERSHIP_WITH_GOVERNANCE_TAG: u8 = 9;

/// Writes an enum, preceded by the ownership if there is one.
pub(crate) fn write_with_ownership(
    ownership: Option<&Ownership>,
    variant: &impl BorshSerialize,
    writer: &mut impl Write,
) -> io::Result<()> {
    if let Some(ownership) = ownership {
        match (&ownership.charter, &ownership.governance) {
            (None, None) => (OWNERSHIP_TAG, ownership).serialize(writer)?,
            (Some(charter), None) => {
                (OWNERSHIP_WITH_CHARTER_TAG, ownership, charter).serialize(writer)?;
            }
            (charter, Some(link)) => {
                (OWNERSHIP_WITH_GOVERNANCE_TAG, ownership, charter, link).serialize(writer)?;
            }
        }
    }
    variant.serialize(writer)
}

/// Reads what [`write_with_ownership`] wrote.
pub(crate) fn read_with_ownership<T: BorshDeserialize>(
    reader: &mut impl Read,
) -> io::Result<(Option<Ownership>, T)> {
    match u8::deserialize_reader(reader)? {
        OWNERSHIP_TAG => {
            let ownership = Ownership::deserialize_reader(reader)?;
            Ok((Some(ownership), T::deserialize_reader(reader)?))
        }
        OWNERSHIP_WITH_CHARTER_TAG => {
            let mut ownership = Ownership::deserialize_reader(reader)?;
            ownership.charter = Some(BorshDeserialize::deserialize_reader(reader)?);
            Ok((Some(ownership), T::deserialize_reader(reader)?))
        }
        OWNERSHIP_WITH_GOVERNANCE_TAG => {
            let mut ownership = Ownership::deserialize_reader(reader)?;
            ownership.charter = BorshDeserialize::deserialize_reader(reader)?;
            ownership.governance = Some(BorshDeserialize::deserialize_reader(reader)?);
            Ok((Some(ownership), T::deserialize_reader(reader)?))
        }
        // Any other byte is the enum's own tag, so it is put back in front of the remaining input.
        tag => Ok((None, T::deserialize_reader(&mut [tag].chain(reader))?)),
    }
}
