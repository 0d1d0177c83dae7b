//! The signed form of a [`ParamsChange`]. A change uses the oldest version that can express it, so that earlier releases follow it.

use std::io;

use borsh::{BorshDeserialize, BorshSerialize};

use super::{Administrators, ParamsChange, ParamsRequest};

#[derive(BorshSerialize, BorshDeserialize)]
enum Encoded {
    Set(Box<ParamsRequest>),
    Cancel,
    Withdraw,
    Revoke,
    /// Version 2.
    SetWithMultiple(Box<ParamsRequest>, u64),
    /// Version 3.
    SetWithAdministrators(Box<ParamsRequest>, Option<u64>, Administrators),
    /// Version 4.
    SetWithShortSignatures(Box<ParamsRequest>, Option<u64>, Option<Administrators>),
}

impl BorshSerialize for ParamsChange {
    fn serialize<W: io::Write>(&self, writer: &mut W) -> io::Result<()> {
        let encoded = match self.clone() {
            Self::Set(request) => match (
                request.values.max_base_fee_multiple,
                request.values.administrators.clone(),
            ) {
                (multiple, roles) if request.values.short_signatures => {
                    Encoded::SetWithShortSignatures(request, multiple, roles)
                }
                (None, None) => Encoded::Set(request),
                (Some(multiple), None) => Encoded::SetWithMultiple(request, multiple),
                (multiple, Some(roles)) => Encoded::SetWithAdministrators(request, multiple, roles),
            },
            Self::Cancel => Encoded::Cancel,
            Self::Withdraw => Encoded::Withdraw,
            Self::Revoke => Encoded::Revoke,
        };
        encoded.serialize(writer)
    }
}

impl BorshDeserialize for ParamsChange {
    fn deserialize_reader<R: io::Read>(reader: &mut R) -> io::Result<Self> {
        Ok(match Encoded::deserialize_reader(reader)? {
            Encoded::Set(request) => Self::Set(request),
            Encoded::Cancel => Self::Cancel,
            Encoded::Withdraw => Self::Withdraw,
            Encoded::Revoke => Self::Revoke,
            Encoded::SetWithMultiple(mut request, multiple) => {
                request.values.max_base_fee_multiple = Some(multiple);
                Self::Set(request)
            }
            Encoded::SetWithAdministrators(mut request, multiple, roles) => {
                request.values.max_base_fee_multiple = multiple;
                request.values.administrators = Some(roles);
                Self::Set(request)
            }
            Encoded::SetWithShortSignatures(mut request, multiple, roles) => {
                request.values.max_base_fee_multiple = multiple;
                request.values.administrators = roles;
                request.values.short_signatures = true;
                Self::Set(request)
            }
        })
    }
}
