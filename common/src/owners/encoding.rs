//! The borsh form of owners inside records and validator sets.
//!
//! Both have an enum near their start. On a chain with owners a tag and the ownership precede that enum, so earlier releases see
//! an unknown variant and refuse the value. Without owners nothing is added, and bytes and hashes are what they always were.

use std::io::{self, Read, Write};

use borsh::{BorshDeserialize, BorshSerialize};

use super::Ownership;

/// Reserved in [`RecordKind`](crate::membership::RecordKind) and [`QuorumRule`](crate::QuorumRule).
const OWNED: u8 = 7;
/// The same for an ownership that its charter follows.
const CHARTERED: u8 = 8;

/// Writes an enum, preceded by the ownership if there is one.
pub(crate) fn write_owned(
    ownership: Option<&Ownership>,
    variant: &impl BorshSerialize,
    writer: &mut impl Write,
) -> io::Result<()> {
    if let Some(ownership) = ownership {
        match &ownership.charter {
            None => (OWNED, ownership).serialize(writer)?,
            Some(charter) => (CHARTERED, ownership, charter).serialize(writer)?,
        }
    }
    variant.serialize(writer)
}

/// Reads what [`write_owned`] wrote.
pub(crate) fn read_owned<T: BorshDeserialize>(
    reader: &mut impl Read,
) -> io::Result<(Option<Ownership>, T)> {
    match u8::deserialize_reader(reader)? {
        OWNED => Ok((
            Some(Ownership::deserialize_reader(reader)?),
            T::deserialize_reader(reader)?,
        )),
        CHARTERED => {
            let (ownership, charter, variant) = BorshDeserialize::deserialize_reader(reader)?;
            Ok((
                Some(Ownership {
                    charter: Some(charter),
                    ..ownership
                }),
                variant,
            ))
        }
        tag => Ok((None, T::deserialize_reader(&mut [tag].chain(reader))?)),
    }
}
