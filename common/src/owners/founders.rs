//! The first owners of a chain, as a genesis or an operator lists them.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{OwnedSeat, Owner, OwnerFault, OwnerName, OwnerNameError, Ownership, SeatEntitlement};
use crate::{crypto::PublicKey, ids::ParseIdError, membership::Member};

/// One of the first owners of a chain, with the validators that initially hold its seats.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[schema(as = Founder)]
pub struct FoundingOwner {
    /// Name of the owner.
    pub name: OwnerName,
    /// The owner's key.
    pub key: PublicKey,
    /// Keys of the owner's validators.
    pub validators: Vec<PublicKey>,
}

impl FoundingOwner {
    /// Returns the ownership that gives the seats of `members` to `founders`.
    ///
    /// # Errors
    /// Unless the founders list each member exactly once, and list no other key.
    pub fn ownership(founders: &[Self], members: &[Member]) -> Result<Ownership, OwnerFault> {
        let mut seats = Vec::with_capacity(members.len());
        for member in members {
            let founder = founders
                .iter()
                .find(|founder| founder.validators.contains(&member.public_key))
                .ok_or(OwnerFault::Unowned)?;
            seats.push(OwnedSeat {
                owner: founder.name.clone(),
                entitlement: SeatEntitlement::Held,
            });
        }

        let owners = founders
            .iter()
            .map(|founder| Owner::new(founder.name.clone(), founder.key))
            .collect();
        let ownership = Ownership {
            owners,
            seats,
            charter: None,
            governance: None,
        };
        ownership.check(members)?;

        // If a founder lists more keys than it got seats, one of those keys is not a member's, or
        // is listed twice.
        for founder in founders {
            if founder.validators.len() > ownership.seats_of(&founder.name) {
                return Err(OwnerFault::NoValidator {
                    owner: founder.name.clone(),
                });
            }
        }
        Ok(ownership)
    }
}

/// Why a text is not a valid [`FoundingOwner`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseFounderError {
    /// The name, the owner's key or the validator keys are missing.
    #[error("expected NAME,OWNER_KEY,VALIDATOR_KEY, with one validator key for each seat")]
    MissingPart,
    /// The name is invalid.
    #[error(transparent)]
    Name(#[from] OwnerNameError),
    /// A key is invalid.
    #[error(transparent)]
    Key(#[from] ParseIdError),
}

/// Reads `NAME,OWNER_KEY,VALIDATOR_KEY...`.
impl FromStr for FoundingOwner {
    type Err = ParseFounderError;

    fn from_str(text: &str) -> Result<Self, ParseFounderError> {
        let parts: Vec<&str> = text.split(',').map(str::trim).collect();
        let [name, key, validators @ ..] = &parts[..] else {
            return Err(ParseFounderError::MissingPart);
        };
        if validators.is_empty() {
            return Err(ParseFounderError::MissingPart);
        }

        let validators = validators.iter().map(|key| key.parse());
        Ok(Self {
            name: name.parse()?,
            key: key.parse()?,
            validators: validators.collect::<Result<_, ParseIdError>>()?,
        })
    }
}
