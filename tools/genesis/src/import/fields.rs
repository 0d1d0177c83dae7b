//! The settings of a foreign genesis as a flat list. Each setting is removed from the list when it
//! is translated, so that none can be dropped silently. Names are matched case-insensitively, as
//! geth and Besu do.

use std::collections::BTreeSet;

use alloy_primitives::{Address, U256};
use axolotl_ledger::{
    FieldFault,
    genesis::{number_of, read_address},
};
use serde_json::{Map, Value};

use super::format::UnsupportedGenesisFormat;

/// The most settings in a genesis. The largest real files list a few hundred validators, with six
/// settings each.
const MAX_FIELDS: usize = 4_096;
/// The longest path of a setting. This bounds memory, because each field holds a copy of its
/// parents' names.
const MAX_PATH_BYTES: usize = 256;

/// Why the settings of a genesis cannot be imported.
#[derive(Debug, thiserror::Error)]
pub(super) enum SettingFault {
    #[error(
        "not a genesis: it has more than {MAX_FIELDS} settings, or a name longer than {MAX_PATH_BYTES} bytes"
    )]
    TooMany,
    #[error("`{path}` appears twice, in another letter case; keep one")]
    Twice { path: String },
    #[error("`{path}`: {why}")]
    Value { path: String, why: Box<FieldFault> },
    #[error("`{path}`: expected {expected}")]
    Form {
        path: String,
        expected: &'static str,
    },
    #[error(
        "it has an `axolotl` object, so it needs no import; pass a template to `axolotl up --genesis`, or continue that \
         chain with --from-rpc, or from a dump with --state"
    )]
    Own,
    #[error("this is a state dump; pass it as --state, beside a genesis or --chain-id")]
    Dump,
    #[error(
        "not a genesis of Besu, GoQuorum, geth, Polygon Edge or Subnet-EVM: expected `config` and `alloc`, or Polygon Edge's \
         `params.engine`"
    )]
    NoGenesis,
    #[error(
        "this is {0}, which cannot be imported; pass the chain's EVM accounts with --state and --chain-id, and its settings \
         and roles as flags"
    )]
    Foreign(UnsupportedGenesisFormat),
    #[error(
        "`{path}`: the accounts of block 0 are in the old chain's database; pass a dump with --state"
    )]
    StateElsewhere { path: String },
    #[error(
        "the nonce of {0} has no 0x, and Besu reads it as hexadecimal all the same; add the 0x"
    )]
    Nonce(Address),
    #[error(
        "`{path}` follows a fork by time, so Besu reads it as a height or as a timestamp, depending on its release; remove it \
         if it was not in force, or else omit --at-block"
    )]
    HeightOrTime { path: String },
    #[error(
        "{0} looks like an account permissioning contract, which the new chain would not enforce; grant roles instead with \
         --administrator and --sender, or pass --ignore-permissioning if the new chain should be open"
    )]
    Permissioning(Address),
    #[error(
        "{0} looks like an account permissioning contract. To keep enforcing it, pass --account-rules {0}, or the address that \
         the old nodes are configured with. Otherwise grant roles with --administrator and --sender, or pass \
         --ignore-permissioning if the new chain should be open"
    )]
    CallableRules(Address),
    #[error(
        "`{path}`: the old accounts belong to keys of another curve, and none could sign on the new chain, which has only \
         secp256k1. Such a chain cannot be continued"
    )]
    OtherCurve { path: String },
    #[error(
        "it has chain ID {genesis}, and the node has {node}; pass the genesis and a node of the same chain"
    )]
    OtherChain { genesis: u64, node: u64 },
    #[error("it has no chain ID; specify one with --chain-id")]
    NoChainId,
    #[error(
        "`{path}` restricts access in a way that cannot be imported; grant roles instead with --administrator and {flag}, \
         or remove the field if the new chain should be open"
    )]
    Restriction { path: String, flag: &'static str },
}

impl SettingFault {
    /// Returns the fault for a restriction, with the flag that grants the right which it restricts.
    pub(super) fn restriction(field: &ForeignSetting) -> Self {
        let flag = if field.restricts_deployers() {
            "--deployer"
        } else {
            "--sender"
        };
        let path = field.path_as_written.clone();
        Self::Restriction { path, flag }
    }
}

/// One setting of a foreign genesis.
#[derive(Clone, Debug)]
pub(super) struct ForeignSetting {
    /// The setting's path as the file spells it, for messages and the report.
    pub(super) path_as_written: String,
    /// The normalized path, for matching, such as `.config.chainid`: each name is in lower case and
    /// follows a dot, and an outer `genesis` object is left out.
    pub(super) normalized_path: String,
    /// The first block, or the time, of the transition that the setting belongs to. 0 if the
    /// setting is not part of a transition.
    pub(super) transition_block_or_time: u64,
    pub(super) value: Value,
}

impl ForeignSetting {
    /// Returns whether the key ends with these dot-separated names.
    pub(super) fn normalized_path_ends_with(&self, names: &str) -> bool {
        self.normalized_path
            .strip_suffix(names)
            .is_some_and(|parents| parents.ends_with('.'))
    }

    /// Returns whether a restriction is about creating contracts, and not about sending.
    pub(super) fn restricts_deployers(&self) -> bool {
        self.normalized_path.contains("deploy")
    }

    /// Returns whether this field is the setting `key`, or is nested in that setting.
    pub(super) fn is_in(&self, key: &str) -> bool {
        self.normalized_path
            .strip_prefix(key)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
    }

    fn fault(&self, why: FieldFault) -> SettingFault {
        SettingFault::Value {
            path: self.path_as_written.clone(),
            why: Box::new(why),
        }
    }

    pub(super) fn expected(&self, expected: &'static str) -> SettingFault {
        let path = self.path_as_written.clone();
        SettingFault::Form { path, expected }
    }

    pub(super) fn amount(&self) -> Result<U256, SettingFault> {
        match &self.value {
            Value::Number(number) if number.is_f64() => {
                Err(self.expected("a whole number; write a large one in quotes"))
            }
            value => number_of(value).map_err(|why| self.fault(why)),
        }
    }

    pub(super) fn number(&self) -> Result<u64, SettingFault> {
        u64::try_from(self.amount()?).map_err(|_| self.fault(FieldFault::TooLarge))
    }

    /// Reads `true` or `false`, which Besu also takes in quotes.
    pub(super) fn boolean(&self) -> Result<bool, SettingFault> {
        let quoted = || self.value.as_str()?.to_ascii_lowercase().parse().ok();
        self.value
            .as_bool()
            .or_else(quoted)
            .ok_or_else(|| self.expected("true or false"))
    }

    fn address_of(&self, value: &Value) -> Result<Address, SettingFault> {
        value
            .as_str()
            .ok_or(FieldFault::NoAddress)
            .and_then(|address| read_address(address.trim()))
            .map_err(|why| self.fault(why))
    }

    /// Reads an address; an empty text and the zero address stand for none.
    pub(super) fn address(&self) -> Result<Option<Address>, SettingFault> {
        Ok(self.any_address()?.filter(|address| !address.is_zero()))
    }

    /// Reads an address, which may be the zero address; an empty text stands for none.
    pub(super) fn any_address(&self) -> Result<Option<Address>, SettingFault> {
        let is_given = self.value != "";
        is_given.then(|| self.address_of(&self.value)).transpose()
    }

    pub(super) fn addresses(&self) -> Result<Vec<Address>, SettingFault> {
        let all = self
            .value
            .as_array()
            .ok_or_else(|| self.expected("a list of addresses"))?;
        all.iter().map(|value| self.address_of(value)).collect()
    }
}

/// The settings that have not been translated yet.
#[derive(Default)]
pub(super) struct UntranslatedSettings(Vec<ForeignSetting>);

impl UntranslatedSettings {
    pub(super) fn of(document: Map<String, Value>) -> Result<Self, SettingFault> {
        let mut fields = Self::default();
        fields.add(ForeignSetting {
            path_as_written: String::new(),
            normalized_path: String::new(),
            transition_block_or_time: 0,
            value: Value::Object(document),
        })?;
        Ok(fields)
    }

    /// Adds a field, and flattens nested objects and lists of objects into one field per value.
    fn add(&mut self, field: ForeignSetting) -> Result<(), SettingFault> {
        if self.0.len() >= MAX_FIELDS || field.path_as_written.len() > MAX_PATH_BYTES {
            return Err(SettingFault::TooMany);
        }

        let ForeignSetting {
            path_as_written: path,
            normalized_path: key,
            transition_block_or_time: from_block,
            value,
        } = field;
        match value {
            Value::Null => {}
            Value::Object(members) if !members.is_empty() => {
                let mut seen_names = BTreeSet::new();
                for (name, value) in members {
                    let dot = if path.is_empty() { "" } else { "." };
                    let path = format!("{path}{dot}{}", name.escape_debug());

                    let lowercase_name = name.to_ascii_lowercase();
                    let is_genesis_wrapper = key.is_empty() && lowercase_name == "genesis";
                    let key = if is_genesis_wrapper {
                        String::new()
                    } else {
                        format!("{key}.{lowercase_name}")
                    };
                    if !seen_names.insert(lowercase_name) {
                        return Err(SettingFault::Twice { path });
                    }

                    self.add(ForeignSetting {
                        path_as_written: path,
                        normalized_path: key,
                        transition_block_or_time: from_block,
                        value,
                    })?;
                }
            }
            Value::Array(items) if items.iter().any(Value::is_object) => {
                for mut value in items {
                    let block = take_block(&mut value, &path)?;
                    self.add(ForeignSetting {
                        path_as_written: block.map_or_else(
                            || format!("{path}[]"),
                            |block| format!("{path}[block {block}]"),
                        ),
                        normalized_path: key.clone(),
                        transition_block_or_time: block.unwrap_or(from_block),
                        value,
                    })?;
                }
            }
            value => self.0.push(ForeignSetting {
                path_as_written: path,
                normalized_path: key,
                transition_block_or_time: from_block,
                value,
            }),
        }
        Ok(())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ForeignSetting> {
        self.0.iter()
    }

    /// Returns whether any remaining field is one of the settings `keys`, or is nested in one.
    pub(super) fn has(&self, keys: &[&str]) -> bool {
        self.0
            .iter()
            .any(|field| keys.iter().any(|key| field.is_in(key)))
    }

    /// Removes and returns the setting `key`, with all fields nested in it.
    pub(super) fn take_subtree(&mut self, key: &str) -> Vec<ForeignSetting> {
        self.take_all(|field| field.is_in(key))
    }

    pub(super) fn take_all(
        &mut self,
        mut is_wanted: impl FnMut(&ForeignSetting) -> bool,
    ) -> Vec<ForeignSetting> {
        self.0.extract_if(.., |field| is_wanted(field)).collect()
    }
}

/// Removes the `block` member from an item of a list of transitions, and returns its height.
fn take_block(item: &mut Value, path: &str) -> Result<Option<u64>, SettingFault> {
    let name = item.as_object().and_then(|item| {
        item.keys()
            .find(|name| name.eq_ignore_ascii_case("block"))
            .cloned()
    });
    let Some(value) = name.and_then(|name| item.as_object_mut()?.remove(&name)) else {
        return Ok(None);
    };

    let block = ForeignSetting {
        path_as_written: format!("{path}[].block"),
        normalized_path: String::new(),
        transition_block_or_time: 0,
        value,
    };
    block.number().map(Some)
}
