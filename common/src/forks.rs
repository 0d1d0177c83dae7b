//! Forks of Ethereum that a chain activates at a height, by a record.
//!
//! The genesis names the forks that a chain begins with, and perhaps the time of the next one. Later ones are activated by
//! a planned record with a [`ForkChange`], which a block carries like any other. The [`ForkSchedule`] follows from the
//! blocks alone.

use std::{fmt, str::FromStr};

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use crate::{genesis::GenesisDocument, ids::Height};

/// Names of the forks that this program knows, from [`Fork::PRAGUE`] on.
const NAMES: [&str; 2] = ["prague", "osaka"];
/// What the name of any other fork begins with.
const UNNAMED: &str = "fork-";

/// A fork of Ethereum, by its place among those that chains of this program can follow. Later releases know more of them.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, BorshSerialize, BorshDeserialize,
)]
pub struct Fork(pub u64);

impl Fork {
    /// The fork of every chain from block 0 on.
    pub const PRAGUE: Self = Self(1);
    /// The fork after it.
    pub const OSAKA: Self = Self(2);
    /// The newest fork that this program knows.
    pub const NEWEST: Self = Self::OSAKA;

    /// Returns the newest fork that a genesis document names, whatever its time. Release 0.1 ignored fork fields.
    pub fn of_genesis(document: &GenesisDocument) -> Self {
        let osaka = document.value().pointer("/config/osakaTime");
        match osaka {
            Some(time) if !time.is_null() && !document.is_legacy() => Self::OSAKA,
            _ => Self::PRAGUE,
        }
    }

    fn name(self) -> Option<&'static str> {
        let place = usize::try_from(self.0.checked_sub(1)?).ok()?;
        NAMES.get(place).copied()
    }
}

impl Default for Fork {
    fn default() -> Self {
        Self::PRAGUE
    }
}

impl fmt::Display for Fork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => f.write_str(name),
            None => write!(f, "{UNNAMED}{}", self.0),
        }
    }
}

/// The text names no fork.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown fork {text:?}; this release supports {}", NAMES.join(", "))]
pub struct NoSuchFork {
    text: String,
}

impl FromStr for Fork {
    type Err = NoSuchFork;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let known = (1..).zip(NAMES).find(|(_, name)| *name == text);
        let number = known.map(|(number, _)| number);
        let number = number.or_else(|| text.strip_prefix(UNNAMED)?.parse().ok());
        let text = text.to_owned();
        number.map(Self).ok_or(NoSuchFork { text })
    }
}

impl Serialize for Fork {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Fork {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = <String as Deserialize>::deserialize(d)?;
        text.parse().map_err(de::Error::custom)
    }
}

impl utoipa::PartialSchema for Fork {
    fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::schema::Schema> {
        utoipa::openapi::ObjectBuilder::new()
            .schema_type(utoipa::openapi::schema::Type::String)
            .enum_values(Some(NAMES))
            .into()
    }
}

impl utoipa::ToSchema for Fork {}

/// A fork, and the first block that follows it.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    BorshSerialize,
    BorshDeserialize,
    utoipa::ToSchema,
)]
pub struct ForkActivation {
    /// The fork.
    pub fork: Fork,
    /// Height of the first block that follows it.
    pub height: Height,
}

impl fmt::Display for ForkActivation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} at height {}", self.fork, self.height)
    }
}

/// What a record changes about the forks of a chain.
#[derive(
    Clone,
    Copy,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    Deserialize,
    BorshSerialize,
    BorshDeserialize,
    utoipa::ToSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum ForkChange {
    /// Activates a fork.
    Activate(ForkActivation),
    /// Cancels the activation that is still to come.
    Cancel,
}

impl ForkChange {
    /// Returns the fork that a node must know to follow the change; `None` when every node can.
    pub fn fork(&self) -> Option<Fork> {
        match self {
            Self::Activate(activation) => Some(activation.fork),
            Self::Cancel => None,
        }
    }
}

impl fmt::Display for ForkChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Activate(activation) => activation.fmt(f),
            Self::Cancel => f.write_str("no later fork"),
        }
    }
}

/// Why a block cannot change the forks of its chain like this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum ForkChangeFault {
    /// The chain follows the fork, or a later one.
    #[error(
        "{in_force} is already active by the genesis or a record, and {fork} is not a later fork"
    )]
    InForce {
        /// The fork.
        fork: Fork,
        /// The newest fork of the chain.
        in_force: Fork,
    },
    /// Another activation is still to come.
    #[error("the activation of {0} is still pending; cancel it first")]
    Scheduled(ForkActivation),
    /// The height is not above that of the block that carries the record.
    #[error("height {0} has passed")]
    Passed(Height),
    /// No activation is still to come.
    #[error("no activation is pending")]
    NothingScheduled,
}

/// The forks that records have activated on a chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, utoipa::ToSchema)]
pub struct ForkSchedule {
    /// The fork that the chain follows.
    pub in_force: Fork,
    /// The activation that is still to come, or came last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<ForkActivation>,
}

impl ForkSchedule {
    /// Returns the fork that the block at a height follows.
    pub fn at(&self, height: Height) -> Fork {
        match self.next {
            Some(next) if next.height <= height => next.fork,
            _ => self.in_force,
        }
    }

    /// Returns the newest fork that a node must know to follow the chain for good.
    pub fn newest(&self) -> Fork {
        self.next.map_or(self.in_force, |next| next.fork)
    }

    /// Returns the schedule as it stands for the block at a height: an activation that has come is in force. `other` is a
    /// fork that the chain follows by its genesis.
    #[must_use]
    pub fn seen_from(&self, height: Height, other: Fork) -> Self {
        Self {
            in_force: self.at(height).max(other),
            next: self.next.filter(|next| next.height > height),
        }
    }

    /// Returns the schedule above the block at `height`, which carries a change. `of_genesis` is the newest fork that the
    /// genesis names: a fork is activated either by time or by a record.
    ///
    /// # Errors
    /// When no block at this height may carry the change.
    pub fn with(
        &self,
        change: ForkChange,
        height: Height,
        of_genesis: Fork,
    ) -> Result<Self, ForkChangeFault> {
        let Self { in_force, next } = self.seen_from(height, Fork::PRAGUE);
        let next = match (change, next) {
            (ForkChange::Cancel, Some(_)) => None,
            (ForkChange::Cancel, None) => return Err(ForkChangeFault::NothingScheduled),
            (ForkChange::Activate(_), Some(next)) => {
                return Err(ForkChangeFault::Scheduled(next));
            }
            (ForkChange::Activate(ForkActivation { fork, .. }), None)
                if fork <= in_force.max(of_genesis) =>
            {
                let in_force = in_force.max(of_genesis);
                return Err(ForkChangeFault::InForce { fork, in_force });
            }
            (ForkChange::Activate(activation), None) if activation.height <= height => {
                return Err(ForkChangeFault::Passed(activation.height));
            }
            (ForkChange::Activate(activation), None) => Some(activation),
        };
        Ok(Self { in_force, next })
    }
}

#[cfg(test)]
mod tests;
