//! Zones: machines that may fail together, such as those of a room, a data centre or a region.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// Name of a zone, such as `eu-west-1a`.
///
/// It has the syntax of a Kubernetes label value: 1 to 63 characters of `a-z A-Z 0-9 - _ .`, with a
/// letter or digit first and last.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Zone(String);

/// The error for a text that is not a valid [`Zone`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "zone: {text:?} is not 1 to {} characters of a-z, A-Z, 0-9, '-', '_' and '.', with a letter or digit first and last",
    Zone::MAX_LEN
)]
pub struct ZoneError {
    pub text: String,
}

impl Zone {
    /// Longest name, in characters.
    pub const MAX_LEN: usize = 63;

    /// Returns the name as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Zone {
    type Err = ZoneError;

    fn from_str(name: &str) -> Result<Self, ZoneError> {
        let is_alphanumeric = |c: char| c.is_ascii_alphanumeric();
        let is_allowed = |c: char| is_alphanumeric(c) || ['-', '_', '.'].contains(&c);
        let is_valid = (1..=Self::MAX_LEN).contains(&name.len())
            && name.starts_with(is_alphanumeric)
            && name.ends_with(is_alphanumeric)
            && name.chars().all(is_allowed);

        if is_valid {
            Ok(Self(name.to_owned()))
        } else {
            let text = name.to_owned();
            Err(ZoneError { text })
        }
    }
}

impl fmt::Display for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for Zone {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Serialize for Zone {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for Zone {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        <String as Deserialize>::deserialize(d)?
            .parse()
            .map_err(de::Error::custom)
    }
}

impl utoipa::PartialSchema for Zone {
    fn schema() -> utoipa::openapi::RefOr<utoipa::openapi::schema::Schema> {
        utoipa::openapi::ObjectBuilder::new()
            .schema_type(utoipa::openapi::schema::Type::String)
            .pattern(Some("^[a-zA-Z0-9]([a-zA-Z0-9_.-]{0,61}[a-zA-Z0-9])?$"))
            .into()
    }
}

impl utoipa::ToSchema for Zone {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_name_must_be_a_valid_kubernetes_label_value() {
        for good in ["a", "eu-west-1a", "Rack_7.b", &"z".repeat(63)] {
            assert_eq!(good.parse::<Zone>().unwrap().as_str(), good);
        }
        for bad in ["", "-a", "a-", "a b", "a/b", "ü", &"z".repeat(64), "a\n"] {
            assert!(bad.parse::<Zone>().is_err(), "{bad:?} was accepted");
        }
    }
}
