//! Account addresses and amounts, in the notation of a genesis and of parameter records.

use std::{fmt, num::NonZeroU64, str::FromStr};

use borsh::{BorshDeserialize, BorshSerialize};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use utoipa::ToSchema;

fn strip_hex_prefix(text: &str) -> Option<&str> {
    text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"))
}

/// The address of an account: `0x` and 40 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize, ToSchema)]
#[schema(value_type = String)]
pub struct AccountAddress(pub [u8; 20]);

impl AccountAddress {
    /// The address that stands for no account.
    pub const ZERO: Self = Self([0; 20]);

    /// Returns the address unless it is [`Self::ZERO`].
    pub fn non_zero(self) -> Option<Self> {
        (self != Self::ZERO).then_some(self)
    }
}

impl fmt::Display for AccountAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "0x{}", hex::encode(self.0))
    }
}

impl Serialize for AccountAddress {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for AccountAddress {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let text = <String as Deserialize>::deserialize(d)?;
        let mut bytes = [0; 20];
        hex::decode_to_slice(strip_hex_prefix(&text).unwrap_or(&text), &mut bytes)
            .map_err(|_| de::Error::custom("expected an address: 0x and 40 hexadecimal digits"))?;
        Ok(Self(bytes))
    }
}

/// An amount of wei, as a string of decimal digits, or of hexadecimal ones after `0x`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize, ToSchema,
)]
#[schema(value_type = String)]
pub struct Wei(pub u128);

impl fmt::Display for Wei {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Serialize for Wei {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Wei {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Quantity::deserialize(d).map(|quantity| Self(quantity.0))
    }
}

/// The highest base fee as a multiple of the floor, as a person types it: `1`, `10x` or `none`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MaxBaseFeeMultiple(pub Option<NonZeroU64>);

/// The error for a text that is not a valid [`MaxBaseFeeMultiple`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected a whole multiple of the base fee floor, such as 1 for a fixed fee, or `none` for no bound"
)]
pub struct ParseFeeMultipleError;

impl FromStr for MaxBaseFeeMultiple {
    type Err = ParseFeeMultipleError;

    fn from_str(text: &str) -> Result<Self, ParseFeeMultipleError> {
        match text.trim().to_lowercase().as_str() {
            "none" => Ok(Self(None)),
            text => {
                let multiple = text.trim_suffix('x').parse();
                Ok(Self(Some(multiple.map_err(|_| ParseFeeMultipleError)?)))
            }
        }
    }
}

/// A whole number as geth reads it: a JSON number, or a string in decimal or hexadecimal.
pub(crate) struct Quantity(pub(crate) u128);

impl<'de> Deserialize<'de> for Quantity {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_any(QuantityVisitor)
    }
}

struct QuantityVisitor;

impl de::Visitor<'_> for QuantityVisitor {
    type Value = Quantity;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a whole number below 2^128 as a string, in decimal or in hexadecimal with 0x")
    }

    fn visit_u64<E: de::Error>(self, number: u64) -> Result<Quantity, E> {
        Ok(Quantity(number.into()))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Quantity, E> {
        let (digits, radix) = match strip_hex_prefix(text) {
            Some(digits) => (digits, 16),
            None => (text, 10),
        };

        match u128::from_str_radix(digits, radix) {
            // `from_str_radix` accepts a leading plus sign, which a quantity must not have.
            Ok(number) if !digits.starts_with('+') => Ok(Quantity(number)),
            _ => {
                let unexpected = de::Unexpected::Other("another string");
                Err(E::invalid_value(unexpected, &self))
            }
        }
    }
}
