//! The borsh encoding of a [`ParamsChange`], which is part of a record's signed bytes.
//!
//! A change is encoded in the oldest version that can express it. Hashes and signatures cover the
//! re-encoded bytes, so another choice of version would invalidate stored records.

use std::io;

use borsh::{BorshDeserialize, BorshSerialize};

use super::{AccountAddress, AdministratorChanges, OldestRelease, ParamsChange, ParamsRequest};

/// The wire format. Borsh skips the fields that were added to a request after version 1, so each
/// later version has a variant that appends them to the request.
#[derive(BorshSerialize, BorshDeserialize)]
enum EncodedParamsChange {
    Set(Box<ParamsRequest>),
    Cancel,
    Withdraw,
    Revoke,
    /// Version 2: appends `max_base_fee_multiple`.
    SetWithMultiple(Box<ParamsRequest>, u64),
    /// Version 3: appends `max_base_fee_multiple` and `administrators`.
    SetWithAdministrators(Box<ParamsRequest>, Option<u64>, AdministratorChanges),
    /// Version 4: appends the same fields as version 3, and implies `short_signatures`.
    SetWithShortSignatures(
        Box<ParamsRequest>,
        Option<u64>,
        Option<AdministratorChanges>,
    ),
    /// Version 5: appends the same fields, `short_signatures` and `oldest_allowed_release`.
    SetWithOldestRelease(
        Box<ParamsRequest>,
        Option<u64>,
        Option<AdministratorChanges>,
        bool,
        OldestRelease,
    ),
    /// Version 5 too: appends the same fields, and `account_rules_contract`.
    SetWithAccountRules(
        Box<ParamsRequest>,
        Option<u64>,
        Option<AdministratorChanges>,
        bool,
        Option<OldestRelease>,
        AccountAddress,
    ),
}

impl EncodedParamsChange {
    /// Returns the oldest variant that can express a request.
    fn of_request(request: Box<ParamsRequest>) -> Self {
        let multiple = request.new_values.max_base_fee_multiple;
        let administrators = request.new_values.administrator_changes.clone();
        let short_signatures = request.new_values.enables_short_form_signing;
        let release = request.new_values.oldest_allowed_release;

        if let Some(contract) = request.new_values.account_rules_contract {
            Self::SetWithAccountRules(
                request,
                multiple,
                administrators,
                short_signatures,
                release,
                contract,
            )
        } else if let Some(release) = release {
            Self::SetWithOldestRelease(request, multiple, administrators, short_signatures, release)
        } else if short_signatures {
            Self::SetWithShortSignatures(request, multiple, administrators)
        } else if let Some(administrators) = administrators {
            Self::SetWithAdministrators(request, multiple, administrators)
        } else if let Some(multiple) = multiple {
            Self::SetWithMultiple(request, multiple)
        } else {
            Self::Set(request)
        }
    }
}

impl BorshSerialize for ParamsChange {
    fn serialize<W: io::Write>(&self, writer: &mut W) -> io::Result<()> {
        let encoded = match self.clone() {
            Self::Set(request) => EncodedParamsChange::of_request(request),
            Self::Cancel => EncodedParamsChange::Cancel,
            Self::Withdraw => EncodedParamsChange::Withdraw,
            Self::Revoke => EncodedParamsChange::Revoke,
        };
        encoded.serialize(writer)
    }
}

impl BorshDeserialize for ParamsChange {
    fn deserialize_reader<R: io::Read>(reader: &mut R) -> io::Result<Self> {
        Ok(match EncodedParamsChange::deserialize_reader(reader)? {
            EncodedParamsChange::Set(request) => Self::Set(request),
            EncodedParamsChange::Cancel => Self::Cancel,
            EncodedParamsChange::Withdraw => Self::Withdraw,
            EncodedParamsChange::Revoke => Self::Revoke,
            EncodedParamsChange::SetWithMultiple(mut request, multiple) => {
                request.new_values.max_base_fee_multiple = Some(multiple);
                Self::Set(request)
            }
            EncodedParamsChange::SetWithAdministrators(mut request, multiple, administrators) => {
                request.new_values.max_base_fee_multiple = multiple;
                request.new_values.administrator_changes = Some(administrators);
                Self::Set(request)
            }
            EncodedParamsChange::SetWithShortSignatures(mut request, multiple, administrators) => {
                request.new_values.max_base_fee_multiple = multiple;
                request.new_values.administrator_changes = administrators;
                request.new_values.enables_short_form_signing = true;
                Self::Set(request)
            }
            EncodedParamsChange::SetWithOldestRelease(
                mut request,
                multiple,
                administrators,
                short_signatures,
                release,
            ) => {
                request.new_values.max_base_fee_multiple = multiple;
                request.new_values.administrator_changes = administrators;
                request.new_values.enables_short_form_signing = short_signatures;
                request.new_values.oldest_allowed_release = Some(release);
                Self::Set(request)
            }
            EncodedParamsChange::SetWithAccountRules(
                mut request,
                multiple,
                administrators,
                short_signatures,
                release,
                contract,
            ) => {
                request.new_values.max_base_fee_multiple = multiple;
                request.new_values.administrator_changes = administrators;
                request.new_values.enables_short_form_signing = short_signatures;
                request.new_values.oldest_allowed_release = release;
                request.new_values.account_rules_contract = Some(contract);
                Self::Set(request)
            }
        })
    }
}
