//! Parses and formats human-readable amounts of ether, such as `1.5ether` or `20gwei`.

use std::str::FromStr;

use alloy_primitives::{
    U256,
    utils::{ParseUnits, Unit, parse_units},
};

/// The known units, each with its number of decimals.
pub const UNITS: [(&str, usize); 4] = [("ether", 18), ("eth", 18), ("gwei", 9), ("wei", 0)];

/// An amount in wei.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Amount(pub U256);

/// Why a text is not a valid amount.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AmountError {
    /// The text is not a number with at most one point.
    #[error(
        "{text:?} is not a valid amount: expected a number and a unit, such as 1.5ether, 20gwei or 100wei"
    )]
    NoNumber { text: String },
    /// The amount is not a whole number of wei.
    #[error("{text:?} is finer than a wei: a {unit} has {decimals} decimals{hint}")]
    TooFine {
        text: String,
        /// Unit in the text.
        unit: &'static str,
        /// Decimals of the unit.
        decimals: usize,
        /// A suggestion that is appended to the message; may be empty.
        hint: &'static str,
    },
    /// The amount does not fit into 256 bits.
    #[error("{text:?} is more than a chain can count (2^256 - 1 wei)")]
    TooLarge { text: String },
}

impl FromStr for Amount {
    type Err = AmountError;

    /// Parses a number with a unit in any letter case. A number without a unit, or in hexadecimal,
    /// is in wei.
    fn from_str(text: &str) -> Result<Self, AmountError> {
        let lowercase = text.trim().to_ascii_lowercase();
        let input = lowercase.as_str();

        // Refuse exactly 40 hexadecimal digits: they are an address, given in place of the amount.
        let is_hex_amount = |digits: &&str| {
            ![0, 40].contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
        };
        if let Some(digits) = input.strip_prefix("0x").filter(is_hex_amount) {
            let text = text.to_owned();
            return U256::from_str_radix(digits, 16)
                .map(Self)
                .map_err(|_| AmountError::TooLarge { text });
        }

        // "gwei" also ends in "wei", but comes first in `UNITS`.
        let with_unit = UNITS.iter().find_map(|(unit, decimals)| {
            let number = input.strip_suffix(unit)?;
            Some((number.trim_end(), *unit, *decimals))
        });
        let has_unit = with_unit.is_some();
        let (number, unit, decimals) = with_unit.unwrap_or((input, "wei", 0));

        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        let is_digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        let has_trailing_point = number.contains('.') && fraction.is_empty();
        if whole.is_empty() || has_trailing_point || !is_digits(whole) || !is_digits(fraction) {
            return Err(AmountError::NoNumber {
                text: text.to_owned(),
            });
        }

        let fraction = fraction.trim_end_matches('0');
        if fraction.len() > decimals {
            return Err(AmountError::TooFine {
                text: text.to_owned(),
                unit,
                decimals,
                hint: if has_unit {
                    ""
                } else {
                    "; without a unit an amount is wei: did you mean ether?"
                },
            });
        }

        // `parse_units` would accept a sign, and cut off decimals that are finer than a wei. The
        // checks above refuse both.
        parse_units(&format!("{whole}.{fraction}"), unit)
            .map(|wei| Self(wei.into()))
            .map_err(|_| AmountError::TooLarge {
                text: text.to_owned(),
            })
    }
}

/// Formats an amount in ether, exactly: `1.5`.
pub fn ether(wei: U256) -> String {
    format_exact(wei, Unit::ETHER)
}

/// Formats an amount in gwei, exactly.
pub fn gwei(wei: U256) -> String {
    format_exact(wei, Unit::GWEI)
}

fn format_exact(wei: U256, unit: Unit) -> String {
    let padded = ParseUnits::from(wei).format_units(unit);
    padded
        .trim_end_matches('0')
        .trim_end_matches('.')
        .to_owned()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use proptest::prelude::*;

    use super::*;

    fn wei(text: &str) -> Result<U256, AmountError> {
        text.parse::<Amount>().map(|amount| amount.0)
    }

    #[test]
    fn amounts_in_wei_gwei_ether_or_hex_parse_to_their_value_in_wei() {
        for (text, expected) in [
            ("0", "0"),
            ("7", "7"),
            ("7wei", "7"),
            ("1ether", "1000000000000000000"),
            ("1.5 ether", "1500000000000000000"),
            ("0.000000000000000001ether", "1"),
            ("2.50gwei", "2500000000"),
            ("1.000", "1"),
            ("007wei", "7"),
            ("1ETH", "1000000000000000000"),
            ("2 Ether", "2000000000000000000"),
            ("3Gwei", "3000000000"),
            ("0x1A", "26"),
        ] {
            assert_eq!(wei(text).unwrap().to_string(), expected, "{text}");
        }
    }

    #[test]
    fn invalid_amounts_are_refused_with_a_reason() {
        for bad in [
            "",
            "ether",
            "1.",
            ".5ether",
            "-1ether",
            "+1",
            "1e3",
            "0x",
            "0x10ether",
            "0x70997970C51812dc3A010C7d01b50e0d17dc79C8",
            "1,5ether",
            "1..5ether",
            "1.5.5",
            "one",
            "1 000",
            "١ether",
        ] {
            assert!(
                matches!(wei(bad), Err(AmountError::NoNumber { .. })),
                "{bad:?}: {:?}",
                wei(bad)
            );
        }
        let unitless = wei("1.5").unwrap_err().to_string();
        assert!(unitless.contains("did you mean ether"), "{unitless}");
        let fine = wei("0.0000000001gwei").unwrap_err().to_string();
        assert!(fine.contains("9 decimals"), "{fine}");
        let huge = format!("{}ether", "9".repeat(70));
        assert_matches!(wei(&huge), Err(AmountError::TooLarge { .. }));
    }

    proptest! {
        #[test]
        fn formatted_amounts_parse_to_the_same_value(bytes in any::<[u8; 32]>()) {
            let amount = U256::from_be_bytes(bytes);
            prop_assert_eq!(wei(&format!("{}ether", ether(amount))).unwrap(), amount);
            prop_assert_eq!(wei(&format!("{}gwei", gwei(amount))).unwrap(), amount);
            prop_assert_eq!(wei(&amount.to_string()).unwrap(), amount);
        }

        #[test]
        fn parsing_arbitrary_text_as_an_amount_never_panics(text in ".{0,40}") {
            let _ = wei(&text);
        }

        #[test]
        fn an_amount_is_scaled_by_its_unit(
            whole in 0u64..1_000_000_000, part in 0u32..1_000_000, unit in 0usize..3,
        ) {
            let (name, decimals) = UNITS[unit];
            let read = wei(&format!("{whole}.{part:06}{name}")).unwrap();
            let scale = U256::from(10).pow(U256::from(decimals));
            let expected = U256::from(whole) * scale
                + U256::from(part) * scale / U256::from(1_000_000);
            prop_assert_eq!(read, expected);
        }
    }
}
