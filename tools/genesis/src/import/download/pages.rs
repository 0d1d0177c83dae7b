//! The state by `debug_accountRange`. A page has the whole storage of its accounts, so it goes straight to disk.

use std::{collections::BTreeMap, path::Path};

use alloy_primitives::{B256, U64};
use anyhow::{Context, ensure};
use axolotl_client::json_rpc::RpcError;
use base64::{Engine, engine::general_purpose::STANDARD};
use indicatif::ProgressBar;
use serde::{Deserialize, de::IgnoredAny};
use serde_json::{Value, json};

use super::journal::Journal;
use crate::import::{
    accounts::StateFault,
    begin,
    old_node::{OldNode, is_unsupported},
    reader::{HASHED_ADDRESS, quoted},
};

const METHOD: &str = "debug_accountRange";
/// The most that geth returns.
const PAGE_ACCOUNTS: usize = 256;

/// The node refuses the first page. Besu's method of that name has other parameters, and returns no balances.
#[derive(Debug, thiserror::Error)]
#[error("{METHOD} is unavailable")]
pub(super) struct Unsupported;

/// How a node reads the parameters. Each refuses the other's first key.
#[derive(Clone, Copy)]
enum Dialect {
    /// The key is hexadecimal, and the last flag includes accounts without a preimage.
    Geth,
    /// The key is Base64, and that flag excludes them, as in geth 1.10.3.
    GoQuorum,
}

impl Dialect {
    fn params(self, head: u64, start: B256) -> Value {
        let (start, flag) = match self {
            Self::Geth => (start.to_string(), true),
            Self::GoQuorum => (STANDARD.encode(start), false),
        };
        json!([U64::from(head), start, PAGE_ACCOUNTS, false, false, flag])
    }
}

#[derive(Deserialize)]
struct Response {
    result: Option<Page>,
    error: Option<ErrorObject>,
}

#[derive(Deserialize)]
struct ErrorObject {
    code: i64,
    message: String,
}

#[derive(Deserialize)]
struct Page {
    accounts: BTreeMap<String, IgnoredAny>,
    /// Base64, or hexadecimal in recent releases of geth.
    next: Option<String>,
}

/// Writes the pages of the state at block `head` to the journal at `path`, whose cursor is the next key, if there is one.
pub(super) fn download(
    node: &OldNode,
    head: u64,
    path: &Path,
    progress: &ProgressBar,
) -> anyhow::Result<()> {
    let mut journal = Journal::<Option<B256>>::open(path)?;
    let mut dialects = [Dialect::Geth, Dialect::GoQuorum];
    // Keys are hashes, so their first bytes measure the progress.
    begin(progress, "downloading accounts", 1 << 16);
    while let Some(start) = journal.cursor().copied().unwrap_or(Some(B256::ZERO)) {
        progress.set_position(u16::from_be_bytes([start[0], start[1]]).into());
        let mut fetch = |dialect: Dialect| {
            node.with_retries(|| append(node, &dialect.params(head, start), &mut journal))
        };
        let page = match fetch(dialects[0]) {
            Err(error) if is_unsupported(&error) => {
                dialects.reverse();
                fetch(dialects[0])
                    .map_err(|other| if is_unsupported(&other) { error } else { other })
            }
            page => page,
        };
        let page = page.map_err(|error| match start.is_zero() && is_unsupported(&error) {
            true => error.context(Unsupported),
            false => error.context(format!("cannot read the state of block {head}: {METHOD}")),
        })?;
        ensure!(
            !page
                .accounts
                .keys()
                .any(|name| name.starts_with(HASHED_ADDRESS)),
            StateFault::NoPreimage
        );
        let next = page.next.map(|next| {
            let key = next
                .parse()
                .ok()
                .or_else(|| B256::try_from(&STANDARD.decode(&next).ok()?[..]).ok());
            key.filter(|key| *key > start)
                .context("its `next` is not a later key")
                .context(Unsupported)
        });
        journal.commit(next.transpose()?)?;
    }
    Ok(())
}

/// Appends a response to the journal, in place of what is not committed.
fn append(
    node: &OldNode,
    params: &Value,
    journal: &mut Journal<Option<B256>>,
) -> anyhow::Result<Page> {
    journal.roll_back()?;
    node.stream(METHOD, params, journal)?;
    let unexpected = |answer: &str| RpcError::Unexpected {
        method: METHOD.to_owned(),
        answer: quoted(answer),
    };
    let response = serde_json::from_reader(journal.read_from(journal.committed_bytes())?);
    let Response { result, error } = response.map_err(|error| unexpected(&error.to_string()))?;
    if let Some(ErrorObject { code, message }) = error {
        return Err(RpcError::Refused {
            code,
            message: quoted(&message),
            reason: None,
            revert: None,
        }
        .into());
    }
    Ok(result.ok_or_else(|| unexpected("null"))?)
}
