//! Allow lists of JSON-RPC methods.

use std::{collections::BTreeSet, fmt, str::FromStr};

use super::reading::READING_METHODS;

/// The entry of a list that stands for all [`READING_METHODS`].
const READ: &str = "read";
/// The prefixes of all methods.
const GROUPS: [&str; 11] = [
    "axolotl_",
    "debug_",
    "erigon_",
    "eth_",
    "net_",
    "ots_",
    "personal_",
    "rpc_",
    "trace_",
    "txpool_",
    "web3_",
];

/// Methods that may be called: all, or those that are named or begin with a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AllowedMethods(Option<BTreeSet<String>>);

/// Why a text names no methods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected `*`, `read`, or methods and prefixes, such as eth_,net_version; methods start with {}", GROUPS.join(", "))]
pub struct NoMethods;

impl FromStr for AllowedMethods {
    type Err = NoMethods;

    fn from_str(text: &str) -> Result<Self, NoMethods> {
        if text.trim() == "*" {
            return Ok(Self(None));
        }

        let mut names: BTreeSet<String> =
            text.split(',').map(|name| name.trim().to_owned()).collect();
        if names.remove(READ) {
            names.extend(READING_METHODS.iter().copied().map(str::to_owned));
        }

        let is_name = |name: &String| {
            let is_part = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
            name.find('_').is_some_and(|at| at > 0) && name.bytes().all(is_part)
        };
        // Other clients' groups, such as `admin_`, do no harm beside ours; `ETH_` is a mistake.
        let is_ours = |name: &str| GROUPS.iter().any(|group| name.starts_with(group));
        let is_miscased = |name: &String| !is_ours(name) && is_ours(&name.to_lowercase());
        let allows_some = names.iter().any(|name| is_ours(name));
        match names.iter().all(is_name) && allows_some && !names.iter().any(is_miscased) {
            true => Ok(Self(Some(names))),
            false => Err(NoMethods),
        }
    }
}

impl AllowedMethods {
    /// Reads Besu's claim `permissions`, whose entries are `*:*`, `eth:*` or `eth:blockNumber`. Any other entry allows
    /// nothing. Returns `None` if no entry has such a form.
    pub(super) fn of_permissions<'a>(entries: impl Iterator<Item = &'a str>) -> Option<Self> {
        let is_word = |text: &str| text.starts_with(|first: char| first.is_ascii_alphanumeric());

        let mut names = BTreeSet::new();
        for entry in entries {
            match entry.split_once(':') {
                Some(("*", "*")) => return Some(Self(None)),
                Some((group, "*")) if is_word(group) => {
                    names.insert(format!("{group}_"));
                }
                Some((group, method)) if is_word(group) && is_word(method) => {
                    names.insert(format!("{group}_{method}"));
                }
                _ => {}
            }
        }
        (!names.is_empty()).then_some(Self(Some(names)))
    }

    /// Returns whether every method may be called.
    pub fn is_all(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the entries that are neither a prefix nor a method that `exists`.
    pub fn unknown(&self, exists: fn(&str) -> bool) -> Vec<UnknownMethod> {
        let names = self.0.iter().flatten();
        names
            .filter(|name| !GROUPS.contains(&name.as_str()) && !exists(name))
            .map(|name| UnknownMethod {
                name: name.clone(),
                line: None,
            })
            .collect()
    }

    /// Returns whether a method may be called.
    pub fn allow(&self, method: &str) -> bool {
        self.0.as_ref().is_none_or(|names| {
            // A prefix ends where the name of its group does.
            let group = method.find('_').map(|end| &method[..=end]);
            names.contains(method) || group.is_some_and(|group| names.contains(group))
        })
    }
}

/// An entry of an allow list that allows nothing. It is no error, because the list may be meant for a later release.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownMethod {
    /// The entry.
    pub name: String,
    /// Its line in a token file, from 1.
    pub line: Option<usize>,
}

impl fmt::Display for UnknownMethod {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "lists {}", self.name)?;
        if let Some(line) = self.line {
            write!(f, " in line {line}")?;
        }
        f.write_str(", which matches no method; names are case-sensitive, and a prefix is a whole namespace such as eth_")
    }
}
