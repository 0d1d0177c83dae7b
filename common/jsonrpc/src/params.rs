//! Parameters of calls: strict hexadecimal as the execution-apis specification has it, bounded
//! lists, and geth's error messages.

use std::{borrow::Cow, fmt, marker::PhantomData};

use alloy_primitives::{Address, B256, Bytes, U256, hex};
use axolotl_common::json;
use axolotl_service::panics;
use serde::{
    Deserialize, Deserializer,
    de::{Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::error::RpcError;

/// Limit on the parameters of one call. No method takes as many.
const MAX_PARAMS: usize = 16;
/// Highest block number in a request, because geth's block numbers are signed.
const MAX_HEIGHT: u64 = i64::MAX.unsigned_abs();
/// Limit on the memory for the decoded parameters of one call. It is enough for the 10,000 calls of
/// the largest `eth_simulateV1`, with eight members each.
pub const MAX_DECODED_BYTES: u32 = 16 << 20;

/// Positional parameters of one call, not yet decoded.
pub struct Params<'a>(Vec<&'a RawValue>);

impl<'a> Params<'a> {
    /// Parses the `params` member. Absent and `null` mean none.
    pub fn parse(raw: Option<&'a RawValue>) -> Result<Self, RpcError> {
        let Some(raw) = raw.map(RawValue::get).filter(|text| *text != "null") else {
            return Ok(Self(Vec::new()));
        };
        if !raw.starts_with('[') {
            return Err(RpcError::invalid_params("non-array args".into()));
        }

        let values: BoundedVec<&'a RawValue, MAX_PARAMS> = serde_json::from_str(raw)
            .map_err(|_| RpcError::invalid_params("too many arguments".into()))?;
        Ok(Self(values.0))
    }

    /// Estimates the bytes that the decoded parameters take, apart from the content of strings.
    ///
    /// # Errors
    /// When that is more than one call may take, or cannot be estimated.
    pub fn decoded_bytes(&self) -> Result<u32, RpcError> {
        let total_bytes = self
            .0
            .iter()
            .map(|raw| json::estimate_memory(raw.get().as_bytes()))
            .sum::<Result<usize, _>>()
            .map_err(|error| RpcError::invalid_params(error.to_string()))?;

        match u32::try_from(total_bytes) {
            Ok(bytes @ ..=MAX_DECODED_BYTES) => Ok(bytes),
            _ => Err(RpcError::limit(
                "limit exceeded: the parameters hold too many values; split the call".into(),
            )),
        }
    }

    /// Refuses more than `count` parameters.
    pub fn at_most(&self, count: usize) -> Result<(), RpcError> {
        if self.0.len() > count {
            return Err(RpcError::invalid_params(format!(
                "too many arguments, want at most {count}"
            )));
        }
        Ok(())
    }

    /// Returns all parameters unchecked, for a server that forwards them to another server.
    pub fn values(&self) -> Result<Vec<serde_json::Value>, RpcError> {
        let value = |index| Ok(self.optional(index)?.unwrap_or_default());
        (0..self.0.len()).map(value).collect()
    }

    /// Decodes the parameter at `index`, which must be present.
    pub fn required<T: Deserialize<'a>>(&self, index: usize) -> Result<T, RpcError> {
        self.optional(index)?.ok_or_else(|| {
            RpcError::invalid_params(format!("missing value for required argument {index}"))
        })
    }

    /// Decodes the parameter at `index`; `null` counts as absent.
    pub fn optional<T: Deserialize<'a>>(&self, index: usize) -> Result<Option<T>, RpcError> {
        let Some(raw) = self.0.get(index) else {
            return Ok(None);
        };

        let decoded = panics::contain(|| serde_json::from_str(raw.get()));
        decoded.map_err(RpcError::internal)?.map_err(|error| {
            let text = error.to_string();
            // Remove serde's position, which would mislead: it is relative to the argument, and not
            // to the request.
            let position = format!(" at line {} column {}", error.line(), error.column());
            let why = text.trim_suffix(&position);
            RpcError::invalid_params(format!("invalid argument {index}: {why}"))
        })
    }

    /// Decodes the list at `index`, which must be present. Accepts `null` as an empty list, because
    /// clients in Go write it that way.
    pub fn list<T: Deserialize<'a>, const MAX: usize>(
        &self,
        index: usize,
    ) -> Result<Vec<T>, RpcError> {
        match self.0.get(index).map(|raw| raw.get()) {
            Some("null") => Ok(Vec::new()),
            _ => self.required(index).map(|BoundedVec::<T, MAX>(list)| list),
        }
    }

    /// Decodes the parameter at `index`, which must be present and an object.
    pub fn object<T: Deserialize<'a>>(&self, index: usize) -> Result<T, RpcError> {
        // Serde would accept a list as an object with the members in order.
        let raw = self.0.get(index).map(|raw| raw.get());
        if raw.is_some_and(|text| text != "null" && !text.starts_with('{')) {
            return Err(RpcError::invalid_params(format!(
                "invalid argument {index}: not an object"
            )));
        }
        self.required(index)
    }

    /// Decodes the parameter at `index`, which must be an object if it is present.
    pub fn optional_object<T: Deserialize<'a>>(&self, index: usize) -> Result<Option<T>, RpcError> {
        let raw = self.0.get(index).map(|raw| raw.get());
        if raw.is_none_or(|text| text == "null") {
            return Ok(None);
        }
        self.object(index).map(Some)
    }
}

/// A list of at most `MAX` items: a longer one is refused before it takes memory.
pub struct BoundedVec<T, const MAX: usize>(pub Vec<T>);

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for BoundedVec<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct ListVisitor<T, const MAX: usize>(PhantomData<T>);
        impl<'de, T: Deserialize<'de>, const MAX: usize> Visitor<'de> for ListVisitor<T, MAX> {
            type Value = Vec<T>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "a list of at most {MAX}")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Vec<T>, A::Error> {
                let mut items = Vec::new();
                while items.len() < MAX {
                    match seq.next_element()? {
                        Some(item) => items.push(item),
                        None => return Ok(items),
                    }
                }

                // The list is full. Check for a further item without decoding it.
                match seq.next_element::<IgnoredAny>()? {
                    Some(_) => Err(A::Error::custom(format!("more than {MAX} entries"))),
                    None => Ok(items),
                }
            }
        }

        deserializer
            .deserialize_seq(ListVisitor::<T, MAX>(PhantomData))
            .map(Self)
    }
}

/// Errors in hexadecimal parameters, with geth's messages.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum HexError {
    /// The text is empty.
    #[error("empty hex string")]
    Empty,
    /// The text does not begin with `0x`.
    #[error("hex string without 0x prefix")]
    NoPrefix,
    /// A quantity without a digit.
    #[error("hex string \"0x\"")]
    NoDigits,
    /// A quantity with leading zeros, which its canonical form does not have.
    #[error("hex number with leading zero digits")]
    LeadingZeros,
    /// A quantity that is too large.
    #[error("hex number > {0} bits")]
    TooLarge(usize),
    /// A character that is not a hexadecimal digit.
    #[error("invalid hex string")]
    NoHex,
    /// Fixed-size data of the wrong length.
    #[error("hex string has length {found}, want {want}")]
    Length {
        /// The number of digits in the text.
        found: usize,
        /// The required number of digits.
        want: usize,
    },
    /// Data with an odd number of digits.
    #[error("hex string of odd length")]
    OddLength,
    /// A block above [`MAX_HEIGHT`].
    #[error("block number larger than int64")]
    BlockNumber,
}

/// Returns the digits of a `0x` string.
fn strip_hex_prefix(text: &str) -> Result<&str, HexError> {
    match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(digits) => Ok(digits),
        None if text.is_empty() => Err(HexError::Empty),
        None => Err(HexError::NoPrefix),
    }
}

/// Parses a quantity: `0x`, at least one digit, no leading zeros. As in geth, an empty string is
/// zero.
fn parse_quantity(text: &str, bits: usize) -> Result<U256, HexError> {
    if text.is_empty() {
        return Ok(U256::ZERO);
    }

    let digits = strip_hex_prefix(text)?;
    if digits.is_empty() {
        return Err(HexError::NoDigits);
    }
    if digits.len() > 1 && digits.starts_with('0') {
        return Err(HexError::LeadingZeros);
    }
    if digits.len() > bits / 4 {
        return Err(HexError::TooLarge(bits));
    }
    if !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Err(HexError::NoHex);
    }

    U256::from_str_radix(digits, 16).map_err(|_| HexError::NoHex)
}

/// Parses data of exactly `N` bytes.
fn parse_fixed_bytes<const N: usize>(text: &str) -> Result<[u8; N], HexError> {
    let digits = strip_hex_prefix(text)?;
    if digits.len() != 2 * N {
        return Err(HexError::Length {
            found: digits.len(),
            want: 2 * N,
        });
    }

    let mut bytes = [0; N];
    hex::decode_to_slice(digits, &mut bytes).map_err(|_| HexError::NoHex)?;
    Ok(bytes)
}

/// Parses data of any length. As in geth, an empty string is empty data.
fn parse_data(text: &str) -> Result<Bytes, HexError> {
    if text.is_empty() {
        return Ok(Bytes::new());
    }

    let digits = strip_hex_prefix(text)?;
    if digits.len() % 2 == 1 {
        return Err(HexError::OddLength);
    }
    let bytes = hex::decode(digits).map_err(|_| HexError::NoHex)?;
    Ok(bytes.into())
}

/// A storage key as a client wrote it.
#[derive(Deserialize)]
pub struct Slot(pub String);

impl Slot {
    /// Parses a key of up to 32 bytes, with or without `0x`. Returns the key, padded on the left
    /// with zeros, and its length in bytes before the padding.
    ///
    /// # Errors
    /// When the key is too long or not hexadecimal. The messages are geth's.
    pub fn read(&self) -> Result<(B256, usize), RpcError> {
        let text = &self.0;
        let digits = text
            .strip_prefix("0x")
            .or_else(|| text.strip_prefix("0X"))
            .unwrap_or(text);
        let invalid = |why| Err(RpcError::invalid_params(format!("{why}: {text:?}")));
        if digits.len() > 64 {
            return invalid("storage key too long (want at most 32 bytes)");
        }

        let mut bytes = [0; 32];
        match hex::decode_to_slice(format!("{digits:0>64}"), &mut bytes) {
            Ok(()) => Ok((bytes.into(), digits.len().div_ceil(2))),
            Err(_) => invalid("invalid hex in storage key"),
        }
    }
}

/// Declares a newtype that is deserialized from a JSON string by the function `$read`.
macro_rules! from_text {
    ($(#[$doc:meta])* $name:ident($inner:ty), $read:expr) => {
        $(#[$doc])*
        #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub struct $name(pub $inner);

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                let text = Cow::<'_, str>::deserialize(deserializer)?;
                let read: fn(&str) -> Result<$inner, HexError> = $read;
                read(&text).map(Self).map_err(D::Error::custom)
            }
        }
    };
}

from_text! {
    /// Quantity of at most 64 bits.
    Quantity(u64), |text| parse_quantity(text, 64).map(|n| n.saturating_to())
}
from_text! {
    /// Quantity of at most 128 bits: a price of gas.
    Price(u128), |text| parse_quantity(text, 128).map(|n| n.saturating_to())
}
from_text! {
    /// Quantity of at most 256 bits.
    Word(U256), |text| parse_quantity(text, 256)
}
from_text! {
    /// Address, 20 bytes.
    AddressParam(Address), |text| parse_fixed_bytes::<20>(text).map(Address::from)
}
from_text! {
    /// Hash, 32 bytes.
    HashParam(B256), |text| parse_fixed_bytes::<32>(text).map(B256::from)
}
from_text! {
    /// Any bytes.
    Data(Bytes), parse_data
}

/// The block count of `eth_feeHistory`: a string of hexadecimal or decimal digits, or a plain JSON
/// number. As in geth, leading zeros are allowed here, and an empty string is zero.
pub struct FeeHistoryBlockCount(pub u64);

impl<'de> Deserialize<'de> for FeeHistoryBlockCount {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct BlockCountVisitor;
        impl Visitor<'_> for BlockCountVisitor {
            type Value = u64;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a number")
            }

            fn visit_u64<E: serde::de::Error>(self, value: u64) -> Result<u64, E> {
                Ok(value)
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<u64, E> {
                if text.is_empty() {
                    return Ok(0);
                }

                let hex = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X"));
                let (digits, radix) = hex.map_or((text, 10), |digits| (digits, 16));
                match u64::from_str_radix(digits, radix) {
                    Ok(number) if !digits.starts_with('+') => Ok(number),
                    _ => Err(E::custom("invalid hex or decimal integer")),
                }
            }
        }

        deserializer.deserialize_any(BlockCountVisitor).map(Self)
    }
}

/// The block parameter of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum BlockParam {
    /// The head. `latest`, `safe` and `finalized` are the same: every visible block is final.
    #[default]
    Latest,
    /// The head, except that a query for a nonce also counts pooled transactions.
    Pending,
    /// The block at this height.
    Number(u64),
    /// The block with this hash.
    Hash(B256),
}

impl BlockParam {
    /// Parses a tag or a height. If `may_be_hash` is set, also accepts a block hash, which is `0x`
    /// and 64 digits.
    fn read(text: &str, may_be_hash: bool) -> Result<Self, HexError> {
        Ok(match text {
            "latest" | "safe" | "finalized" => Self::Latest,
            "pending" => Self::Pending,
            "earliest" => Self::Number(0),
            "" => return Err(HexError::Empty),
            _ if may_be_hash && text.len() == 66 => {
                Self::Hash(parse_fixed_bytes::<32>(text)?.into())
            }
            _ => match parse_quantity(text, 64)?.saturating_to::<u64>() {
                height @ 0..=MAX_HEIGHT => Self::Number(height),
                _ => return Err(HexError::BlockNumber),
            },
        })
    }
}

impl<'de> Deserialize<'de> for BlockParam {
    /// Accepts a string, or an object with `blockNumber` or `blockHash` (EIP-1898).
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct BlockParamVisitor;
        impl<'de> Visitor<'de> for BlockParamVisitor {
            type Value = BlockParam;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a block number, tag or hash")
            }

            fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<BlockParam, E> {
                BlockParam::read(text, true).map_err(E::custom)
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<BlockParam, A::Error> {
                let mut number = None;
                let mut hash = None;
                while let Some(key) = map.next_key::<Cow<'_, str>>()? {
                    match key.as_ref() {
                        // Typed clients send both members, one of them `null`.
                        "blockNumber" => number = map.next_value::<Option<NumberOrTag>>()?,
                        "blockHash" => hash = map.next_value::<Option<HashParam>>()?,
                        // Every block is canonical here, so `requireCanonical` changes nothing.
                        _ => {
                            map.next_value::<IgnoredAny>()?;
                        }
                    }
                }

                match (number, hash) {
                    (Some(_), Some(_)) => Err(A::Error::custom(
                        "cannot specify both BlockHash and BlockNumber, choose one or the other",
                    )),
                    (Some(NumberOrTag(block)), None) => Ok(block),
                    (None, Some(HashParam(hash))) => Ok(BlockParam::Hash(hash)),
                    (None, None) => Err(A::Error::custom(
                        "must specify either BlockHash or BlockNumber",
                    )),
                }
            }
        }

        deserializer.deserialize_any(BlockParamVisitor)
    }
}

from_text! {
    /// A tag or a height, never a hash.
    NumberOrTag(BlockParam), |text| BlockParam::read(text, false)
}

/// One value, or a list of at most `MAX`.
pub enum OneOrMany<T, const MAX: usize> {
    One(T),
    Many(Vec<T>),
}

impl<T, const MAX: usize> OneOrMany<T, MAX> {
    /// Returns the values as a list.
    pub fn into_vec(self) -> Vec<T> {
        match self {
            Self::One(one) => vec![one],
            Self::Many(many) => many,
        }
    }
}

impl<'de, T: Deserialize<'de>, const MAX: usize> Deserialize<'de> for OneOrMany<T, MAX> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let raw = <&RawValue>::deserialize(deserializer)?.get();
        if raw.starts_with('[') {
            let list: BoundedVec<T, MAX> = serde_json::from_str(raw).map_err(D::Error::custom)?;
            Ok(Self::Many(list.0))
        } else {
            serde_json::from_str(raw)
                .map(Self::One)
                .map_err(D::Error::custom)
        }
    }
}

#[cfg(test)]
mod tests;
