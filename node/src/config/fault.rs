//! Faults of settings.

use std::fmt;

use axolotl_common::Hash;

/// A fault of one setting, or of several that contradict each other.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingFault {
    /// The value is not valid.
    #[error("{setting}={found}: {why}")]
    Value {
        /// Name of the variable.
        setting: &'static str,
        /// The value.
        found: String,
        /// Cause.
        why: ValueFault,
    },
    /// A source has another genesis than the pinned one.
    #[error(
        "{place}: its genesis has the hash {found}, and GENESIS_HASH={pinned}; {remedy}, or correct GENESIS_HASH"
    )]
    OtherGenesis {
        /// Name and value of the setting that leads to it.
        place: String,
        /// Its hash.
        found: Hash,
        /// The pinned hash.
        pinned: Hash,
        /// Advice for the case that the pinned hash is right.
        remedy: &'static str,
    },
    /// The certificate of JSON-RPC cannot be used.
    #[error("TLS_CERT_FILE, TLS_KEY_FILE: {detail}")]
    Certificate {
        /// Error of the files.
        detail: String,
    },
    /// Two listeners share a port.
    #[error("PORT, HTTP_PORT and RPC_PORT must differ")]
    SamePorts,
    /// Blocks are limited both by number and by size.
    #[error(
        "HISTORY_BLOCKS and DATA_BUDGET are both set; choose one (only DATA_BUDGET preserves full copies of the chain)"
    )]
    TwoRetentions,
    /// The node has no label.
    #[error("NODE_ID is not set, and is required without REGISTRY_URL")]
    NoLabel,
    /// The node has no genesis.
    #[error("GENESIS_FILE is not set, and neither is REGISTRY_URL: the node would have no genesis")]
    NoGenesis,
    /// The node has no directory.
    #[error("DATA_DIR is empty; omit it to use the default")]
    NoDataDir,
}

/// A fault of a value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueFault {
    /// The value is empty.
    #[error("it is empty; omit it to use the default")]
    Empty,
    /// Zero makes no sense.
    #[error("must be above 0")]
    Zero,
    /// The value is not of the expected form.
    #[error("expected {0}")]
    Expected(&'static str),
    /// The value is not of the expected form, with the part that is wrong.
    #[error("{detail}; expected {expected}")]
    Wrong {
        /// Description of the wrong part.
        detail: String,
        /// The expected form.
        expected: &'static str,
    },
    /// The value, or the file that it names, cannot be read.
    #[error("{detail}")]
    Unreadable {
        /// Error of the system or the decoder.
        detail: String,
    },
    /// The file is too long.
    #[error("{size} bytes, at most {max}")]
    TooLong {
        /// Its length, bytes.
        size: u64,
        /// The longest, bytes.
        max: u64,
    },
}

impl ValueFault {
    /// Returns the fault for an error of the system or a decoder.
    pub(crate) fn unreadable(error: &dyn fmt::Display) -> Self {
        Self::Unreadable {
            detail: error.to_string(),
        }
    }

    /// Something else than expected.
    pub(crate) fn wrong(detail: &dyn fmt::Display, expected: &'static str) -> Self {
        Self::Wrong {
            detail: detail.to_string(),
            expected,
        }
    }

    /// The fault of this setting.
    pub(crate) fn of(self, setting: &'static str, found: &str) -> SettingFault {
        SettingFault::Value {
            setting,
            found: found.to_owned(),
            why: self,
        }
    }
}
