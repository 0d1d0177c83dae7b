//! Downloads the state with `debug_accountRange`, and writes it in the form of that method's pages.
//! Storage is read separately, because a node gives up on a page that includes the whole storage of
//! a large contract.

use std::{collections::BTreeMap, io::Write, path::Path};

use alloy_primitives::{Address, B256, U64, keccak256};
use anyhow::{Context, ensure};
use axolotl_ledger::Account;
use base64::{Engine, engine::general_purpose::STANDARD};
use indicatif::ProgressBar;
use serde::Deserialize;
use serde_json::{Value, json, value::RawValue};

use super::{journal::DownloadJournal, storage::StorageReader, traces::NoWorkingTracer};
use crate::import::{
    accounts::StateImportFault,
    begin_progress_step,
    heights::OldHead,
    old_node::{AdaptivePageSize, OldNode, is_unsupported},
};

const METHOD: &str = "debug_accountRange";
/// The most accounts that geth returns in a page.
const PAGE_ACCOUNTS: usize = 256;

/// The node cannot list its state. This includes Besu, whose `debug_accountRange` has other
/// parameters and returns no balances.
#[derive(Debug, thiserror::Error)]
#[error("the node cannot list its state")]
pub(super) struct StateListingUnsupported;

/// How a node reads the parameters of `debug_accountRange`. A node refuses the first request in the
/// other dialect, because the start key is encoded differently.
#[derive(Clone, Copy)]
enum AccountRangeDialect {
    /// The key is hexadecimal, and the last flag includes accounts without a preimage.
    Geth,
    /// The key is Base64, and the last flag excludes accounts without a preimage (geth 1.10.3).
    GoQuorum,
}

impl AccountRangeDialect {
    fn params(self, head: u64, start: B256, accounts: usize, with_storage: bool) -> Value {
        let (start, flag) = match self {
            Self::Geth => (start.to_string(), true),
            Self::GoQuorum => (STANDARD.encode(start), false),
        };
        json!([U64::from(head), start, accounts, false, !with_storage, flag])
    }
}

/// The fields of an account, unparsed: a balance may be a number of any size.
type AccountFields = BTreeMap<String, Box<RawValue>>;

#[derive(Deserialize)]
struct Page {
    root: Option<String>,
    accounts: BTreeMap<String, AccountFields>,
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
            .context(StateListingUnsupported)
    }

    /// Writes the page. `storage` reads the slots of the accounts that lack them.
    fn write(
        &self,
        out: &mut dyn Write,
        mut storage: Option<&mut StorageReader<'_>>,
    ) -> anyhow::Result<()> {
        let root = json!(self.root);
        let next = json!(self.next);
        write!(out, r#"{{"root":{root},"next":{next},"accounts":{{"#)?;

        for (index, (name, fields)) in self.accounts.iter().enumerate() {
            let hash = |field: &str| serde_json::from_str::<B256>(fields.get(field)?.get()).ok();

            // Without its preimage, an account is named by its hash, or by the zero address.
            let address = name.parse::<Address>().ok();
            let address = address
                .filter(|address| hash("key").is_none_or(|key| key == keccak256(address)))
                .ok_or(StateImportFault::NoPreimage)?;
            let comma = if index == 0 { "" } else { "," };
            write!(out, r#"{comma}"{address:#x}":{{"#)?;

            // If the storage is read separately, it replaces the page's own `storage` field.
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

struct AccountRangePager<'a> {
    node: &'a OldNode,
    head_height: u64,
    /// The dialect that worked last comes first.
    dialects_by_preference: [AccountRangeDialect; 2],
    page_size: AdaptivePageSize,
}

impl AccountRangePager<'_> {
    /// Fetches a page without storage. Tries the other dialect if the node refuses the request.
    fn fetch_without_storage(&mut self, start: B256) -> anyhow::Result<Page> {
        let fetch = |pager: &mut Self| {
            let dialect = pager.dialects_by_preference[0];
            let head = pager.head_height;
            let params = |accounts| dialect.params(head, start, accounts, false);
            pager.node.page(METHOD, &mut pager.page_size, params)
        };

        match fetch(self) {
            Err(error) if is_unsupported(&error) => {
                self.dialects_by_preference.reverse();
                fetch(self).map_err(|other| if is_unsupported(&other) { error } else { other })
            }
            page => page,
        }
    }

    /// Fetches a page that includes storage. Returns `None` if the page was too large, in which
    /// case the next attempt asks for fewer accounts.
    fn fetch_with_storage(&mut self, start: B256) -> anyhow::Result<Option<Page>> {
        let accounts = self.page_size.get();
        let params = self.dialects_by_preference[0].params(self.head_height, start, accounts, true);
        match self.node.try_large(METHOD, &params) {
            Ok(page) => Ok(Some(page)),
            Err(error) if !error.is_overload() => Err(error).context(METHOD),
            Err(_) if self.page_size.shrink_below(accounts) => Ok(None),
            Err(error) => Err(error).context(METHOD).context(StateListingUnsupported),
        }
    }
}

/// Writes the pages of the state at `head` to the journal at `path`. The journal's cursor is the
/// start key of the next page, or `None` after the last page.
pub(super) fn download(
    node: &OldNode,
    head: OldHead,
    path: &Path,
    progress: &ProgressBar,
) -> anyhow::Result<()> {
    let mut journal = DownloadJournal::<Option<B256>>::open(path)?;
    let mut storage = StorageReader::new(node, head);
    let mut pager = AccountRangePager {
        node,
        head_height: head.number,
        dialects_by_preference: [AccountRangeDialect::Geth, AccountRangeDialect::GoQuorum],
        page_size: AdaptivePageSize::new(PAGE_ACCOUNTS),
    };

    // Keys are hashes and thus evenly distributed, so their first two bytes measure the progress.
    begin_progress_step(progress, "downloading accounts", 1 << 16);
    while let Some(start) = journal.cursor().copied().unwrap_or(Some(B256::ZERO)) {
        progress.set_position(u16::from_be_bytes([start[0], start[1]]).into());
        let mut page = match pager.fetch_without_storage(start) {
            Err(error) if start.is_zero() && is_unsupported(&error) => {
                return Err(error.context(StateListingUnsupported));
            }
            page => page?,
        };

        match page.write(&mut journal, Some(&mut storage)) {
            // The node cannot serve storage separately, so fetch the page again with its storage.
            Err(error) if is_unsupported(&error) || error.is::<NoWorkingTracer>() => {
                journal.roll_back()?;
                let Some(page_with_storage) = pager.fetch_with_storage(start)? else {
                    continue;
                };
                page = page_with_storage;
                page.write(&mut journal, None)?;
            }
            written => written?,
        }

        let next = page.next_after(start)?;
        ensure!(
            next.is_none() || page.root.is_some(),
            StateListingUnsupported
        );
        journal.commit(next)?;
    }
    Ok(())
}
