//! The first owners of a chain, as a genesis or an operator lists them.

use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{OwnedSeat, Owner, OwnerFault, OwnerName, OwnerNameError, Ownership, Tenure};
use crate::{crypto::PublicKey, ids::ParseIdError, membership::Member};

/// An owner, with the validators that hold its seats at first.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct Founder {
    /// Its name.
    pub name: OwnerName,
    /// Its owner key.
    pub key: PublicKey,
    /// Keys of its validators.
    pub validators: Vec<PublicKey>,
}

impl Founder {
    /// Returns the ownership that gives the seats of `members` to `founders`.
    ///
    /// # Errors
    /// Unless the founders list each member exactly once, and nobody else.
    pub fn ownership(founders: &[Self], members: &[Member]) -> Result<Ownership, OwnerFault> {
        let seat = |member: &Member| {
            let lists = |founder: &&Self| founder.validators.contains(&member.public_key);
            let founder = founders.iter().find(lists).ok_or(OwnerFault::Unowned)?;
            Ok(OwnedSeat {
                owner: founder.name.clone(),
                tenure: Tenure::Held,
            })
        };
        let owner = |founder: &Self| Owner::new(founder.name.clone(), founder.key);
        let ownership = Ownership {
            owners: founders.iter().map(owner).collect(),
            seats: members
                .iter()
                .map(seat)
                .collect::<Result<_, OwnerFault>>()?,
            charter: None,
        };
        ownership.check(members)?;
        let lists_more =
            |founder: &&Self| founder.validators.len() > ownership.seats_of(&founder.name);
        match founders.iter().find(lists_more) {
            None => Ok(ownership),
            Some(founder) => Err(OwnerFault::NoValidator {
                owner: founder.name.clone(),
            }),
        }
    }
}

/// Why a text does not name a [`Founder`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FounderSyntax {
    /// A part is missing.
    #[error("expected NAME,OWNER_KEY,VALIDATOR_KEY, with one validator key for each seat")]
    Parts,
    /// The name is invalid.
    #[error(transparent)]
    Name(#[from] OwnerNameError),
    /// A key is invalid.
    #[error(transparent)]
    Key(#[from] ParseIdError),
}

/// Reads `NAME,OWNER_KEY,VALIDATOR_KEY...`.
impl FromStr for Founder {
    type Err = FounderSyntax;

    fn from_str(text: &str) -> Result<Self, FounderSyntax> {
        let parts: Vec<&str> = text.split(',').map(str::trim).collect();
        let [name, key, validators @ ..] = &parts[..] else {
            return Err(FounderSyntax::Parts);
        };
        if validators.is_empty() {
            return Err(FounderSyntax::Parts);
        }
        let validators = validators.iter().map(|key| key.parse());
        Ok(Self {
            name: name.parse()?,
            key: key.parse()?,
            validators: validators.collect::<Result<_, ParseIdError>>()?,
        })
    }
}
