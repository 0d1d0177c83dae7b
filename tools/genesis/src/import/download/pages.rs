//! The state by `debug_accountRange`, written as its pages. Storage is read apart, because a node gives up on a page with the
//! whole storage of a large contract.

use std::{collections::BTreeMap, io::Write, path::Path};

use alloy_primitives::{Address, B256, U64, keccak256};
use anyhow::{Context, ensure};
use axolotl_ledger::Account;
use base64::{Engine, engine::general_purpose::STANDARD};
use indicatif::ProgressBar;
use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};

use super::{journal::Journal, storage::StorageReader, traces::Untraceable};
use crate::import::{
    accounts::StateFault,
    begin,
    heights::OldHead,
    old_node::{OldNode, PageSize, is_unsupported},
};

const METHOD: &str = "debug_accountRange";
/// The most that geth returns.
const PAGE_ACCOUNTS: usize = 256;

/// The node cannot list its state. Besu's method of that name has other parameters, and returns no balances.
#[derive(Debug, thiserror::Error)]
#[error("the node cannot list its state")]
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
    fn params(self, head: u64, start: B256, accounts: usize, with_storage: bool) -> Value {
        let (start, flag) = match self {
            Self::Geth => (start.to_string(), true),
            Self::GoQuorum => (STANDARD.encode(start), false),
        };
        json!([U64::from(head), start, accounts, false, !with_storage, flag])
    }
}

/// The fields of an account, unparsed: a balance may be a number of any size.
type Fields = BTreeMap<String, Box<RawValue>>;

#[derive(Deserialize)]
struct Page {
    root: Option<String>,
    accounts: BTreeMap<String, Fields>,
    /// Base64, or hexadecimal in recent releases of geth.
    next: Option<String>,
}

impl Page {
    /// Returns the key at which the next page starts, if there is one.
    fn next_after(&self, start: B256) -> anyhow::Result<Option<B256>> {
        let Some(next) = &self.next else {
            return Ok(None);
        };
        let key = next
            .parse()
            .ok()
            .or_else(|| B256::try_from(&STANDARD.decode(next).ok()?[..]).ok());
        key.filter(|key| *key > start)
            .map(Some)
            .with_context(|| format!("{METHOD}: its `next` is not a later key"))
            .context(Unsupported)
    }

    /// Writes the page. `storage` reads the slots of the accounts that lack them.
    fn write(
        &self,
        out: &mut dyn Write,
        mut storage: Option<&mut StorageReader<'_>>,
    ) -> anyhow::Result<()> {
        let (root, next) = (json!(self.root), json!(self.next));
        write!(out, r#"{{"root":{root},"next":{next},"accounts":{{"#)?;
        for (index, (name, fields)) in self.accounts.iter().enumerate() {
            let hash = |field: &str| serde_json::from_str::<B256>(fields.get(field)?.get()).ok();
            // Without its preimage an account is named by its hash, or by the zero address.
            let address = name.parse::<Address>().ok();
            let address = address
                .filter(|address| hash("key").is_none_or(|key| key == keccak256(address)))
                .ok_or(StateFault::NoPreimage)?;
            let comma = if index == 0 { "" } else { "," };
            write!(out, r#"{comma}"{address:#x}":{{"#)?;
            let has_slots =
                hash("root").is_some_and(|root| root != Account::default().storage_root);
            let reader = storage.as_deref_mut().filter(|_| has_slots);
            let mut comma = "";
            for (field, value) in fields {
                if field != "storage" || reader.is_none() {
                    write!(out, "{comma}{}:{value}", json!(field))?;
                    comma = ",";
                }
            }
            if let Some(reader) = reader {
                write!(out, r#"{comma}"storage":"#)?;
                reader.write(address, out)?;
            }
            write!(out, "}}")?;
        }
        Ok(writeln!(out, "}}}}")?)
    }
}

struct Pager<'a> {
    node: &'a OldNode,
    head: u64,
    /// The one that worked last is in front.
    dialects: [Dialect; 2],
    size: PageSize,
}

impl Pager<'_> {
    fn without_storage(&mut self, start: B256) -> anyhow::Result<Page> {
        let fetch = |pager: &mut Self| {
            let (dialect, head) = (pager.dialects[0], pager.head);
            let params = |accounts| dialect.params(head, start, accounts, false);
            pager.node.page(METHOD, &mut pager.size, params)
        };
        match fetch(self) {
            Err(error) if is_unsupported(&error) => {
                self.dialects.reverse();
                fetch(self).map_err(|other| if is_unsupported(&other) { error } else { other })
            }
            page => page,
        }
    }

    /// Returns `None` if the page was too large, and the next one will be smaller.
    fn with_storage(&mut self, start: B256) -> anyhow::Result<Option<Page>> {
        let accounts = self.size.get();
        let params = self.dialects[0].params(self.head, start, accounts, true);
        match self.node.try_large(METHOD, &params) {
            Ok(page) => Ok(Some(page)),
            Err(error) if !error.is_overload() => Err(error).context(METHOD),
            Err(_) if self.size.shrink_below(accounts) => Ok(None),
            Err(error) => Err(error).context(METHOD).context(Unsupported),
        }
    }
}

/// Writes the pages of the state at `head` to the journal at `path`, whose cursor is the next key, if there is one.
pub(super) fn download(
    node: &OldNode,
    head: OldHead,
    path: &Path,
    progress: &ProgressBar,
) -> anyhow::Result<()> {
    let mut journal = Journal::<Option<B256>>::open(path)?;
    let mut storage = StorageReader::new(node, head);
    let mut pager = Pager {
        node,
        head: head.number,
        dialects: [Dialect::Geth, Dialect::GoQuorum],
        size: PageSize::new(PAGE_ACCOUNTS),
    };
    // Keys are hashes, so their first bytes measure the progress.
    begin(progress, "downloading accounts", 1 << 16);
    while let Some(start) = journal.cursor().copied().unwrap_or(Some(B256::ZERO)) {
        progress.set_position(u16::from_be_bytes([start[0], start[1]]).into());
        let mut page = match pager.without_storage(start) {
            Err(error) if start.is_zero() && is_unsupported(&error) => {
                return Err(error.context(Unsupported));
            }
            page => page?,
        };
        match page.write(&mut journal, Some(&mut storage)) {
            Err(error) if is_unsupported(&error) || error.is::<Untraceable>() => {
                journal.roll_back()?;
                let Some(whole) = pager.with_storage(start)? else {
                    continue;
                };
                page = whole;
                page.write(&mut journal, None)?;
            }
            written => written?,
        }
        let next = page.next_after(start)?;
        ensure!(next.is_none() || page.root.is_some(), Unsupported);
        journal.commit(next)?;
    }
    Ok(())
}
