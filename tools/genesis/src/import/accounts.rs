//! The accounts of the old chain: checked against its roots, and written to the template.
//!
//! A trie takes its leaves in the order of their hashed keys, so they are sorted on disk twice: slots within the account
//! that they were read with, whose address may come after them, and then accounts with their storage roots.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Write},
    mem,
    path::{Path, PathBuf},
};

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};
use axolotl_files::FileError;
use axolotl_ledger::{
    Account, FieldFault,
    forks::FORKS_ADDRESS,
    genesis::history_account,
    permissions::PERMISSIONS_ADDRESS,
    standard_contracts::StandardContract,
    state::{AccountsRoot, StorageRoot},
};
use axolotl_storage::{
    genesis_file::MAX_ENTRY_BYTES,
    sorter::{Sorted, Sorter},
};
use indicatif::ProgressBar;
use serde_json::Value;

use super::{
    Options,
    allow_lists::{AllowLists, MAX_MEMBERS},
    begin,
    contracts::AffectedContracts,
    heights::Ancestry,
    own::SystemAccounts,
    report::{MAX_PER_REASON, Reason, Report},
    translate::Client,
};

/// What a record is; after the number of its account.
const ACCOUNT: u8 = 0;
const SLOT: u8 = 1;
const KIND: usize = size_of::<u64>();
/// Most names of dropped fields that are reported.
const MAX_DROPPED: usize = 16;
/// Bits of a balance where their sum would overflow, as with the faucet of `geth --dev`. No dump has 2^32 accounts.
const CAPPED_BALANCE_BITS: usize = 224;
const PREIMAGES: &str = "dump a node that had --cache.preimages since `geth init`";

/// Why accounts cannot be imported.
#[derive(Debug, thiserror::Error)]
pub(super) enum StateFault {
    #[error("the file is empty")]
    Empty,
    #[error(
        "the file is compressed; unpack it with gunzip, or let `anvil --dump-state FILE` write it"
    )]
    Compressed,
    #[error("{detail}")]
    NotJson { detail: String },
    #[error("the file is cut short; write or copy it again")]
    Truncated,
    #[error(
        "an account without its storage, or the fields beside the accounts, have more than {MAX_ENTRY_BYTES} bytes"
    )]
    LongEntry,
    #[error(
        "not a state dump: expected `accounts`, accounts by address, or a first line with only the `root`, as `geth dump`, \
         `anvil --dump-state` and `vm.dumpState` write them"
    )]
    NoDump,
    #[error(
        "the dump is cut short (it has `next`); append the other pages, or run `geth dump` without --limit"
    )]
    Paged,
    #[error("`{field}`: {why}")]
    Field { field: String, why: Box<FieldFault> },
    #[error("an account lacks its address (a missing preimage); {PREIMAGES}")]
    NoPreimage,
    #[error(
        "{0}: the code does not have the account's `codeHash`; dump the state without --nocode"
    )]
    Code(Address),
    #[error(
        "{0}: the storage does not have the account's `root`, so slots or their preimages are missing; omit \
         --nostorage, and {PREIMAGES}"
    )]
    Storage(Address),
    #[error(
        "the {accounts} accounts have the state root {found}, but the dump states {stated}: it is cut short, was edited, or \
         omits accounts with missing preimages; {PREIMAGES}"
    )]
    Root {
        accounts: u64,
        found: B256,
        stated: B256,
    },
    #[error(
        "the accounts have the state root {found}, but block {number} has {expected}; name the block of the dump with \
         --at-block, or dump the whole state again"
    )]
    OtherBlock {
        number: u64,
        found: B256,
        expected: B256,
    },
    #[error("--account-rules: the old chain has no contract at {0}; check the address")]
    NoRules(Address),
    #[error("the account {0} appears twice")]
    AccountTwice(Address),
    #[error("{0}: the slot {1} appears twice")]
    SlotTwice(Address, B256),
    #[error("{0}: the allow list has more than {MAX_MEMBERS} members")]
    LongList(Address),
    #[error(transparent)]
    Sorting(#[from] FileError),
    #[error("cannot write the template: {0}")]
    Writing(io::Error),
}

impl StateFault {
    /// Returns whether missing preimages can be the cause.
    pub(super) fn is_incomplete(&self) -> bool {
        matches!(
            self,
            Self::NoPreimage
                | Self::Storage(_)
                | Self::Root { .. }
                | Self::AccountTwice(Address::ZERO)
        )
    }
}

impl From<io::Error> for StateFault {
    fn from(error: io::Error) -> Self {
        Self::Writing(error)
    }
}

/// An account without its storage.
pub(super) struct OldAccount {
    pub(super) address: Address,
    pub(super) nonce: u64,
    pub(super) balance: U256,
    /// As the dump states it.
    pub(super) storage_root: Option<B256>,
    pub(super) code: Bytes,
}

impl OldAccount {
    fn encode(&self) -> Vec<u8> {
        let (nonce, balance) = (self.nonce.to_be_bytes(), B256::from(self.balance));
        let root = self.storage_root.unwrap_or_default();
        [
            self.address.as_slice(),
            &nonce,
            balance.as_slice(),
            root.as_slice(),
            &self.code,
        ]
        .concat()
    }

    fn decode(record: &[u8]) -> Self {
        Self {
            address: Address::from_slice(&record[..20]),
            nonce: U256::from_be_slice(&record[20..28]).to(),
            balance: U256::from_be_slice(&record[28..60]),
            storage_root: Some(B256::from_slice(&record[60..92])).filter(|root| !root.is_zero()),
            code: Bytes::copy_from_slice(&record[92..]),
        }
    }
}

/// A part of a state.
pub(super) enum Entry {
    Account(OldAccount),
    Slot(Address, B256, U256),
}

impl Entry {
    pub(super) fn hash(&self) -> B256 {
        keccak256(match self {
            Self::Account(account) => account.encode(),
            Self::Slot(address, slot, value) => [
                address.as_slice(),
                slot.as_slice(),
                &value.to_be_bytes::<32>(),
            ]
            .concat(),
        })
    }
}

/// Takes accounts in any order, each after its slots.
pub(super) struct Accounts {
    records: Sorter,
    scratch: PathBuf,
    accounts: u64,
    slots: u64,
    /// Names of fields that no account of a template has.
    dropped: BTreeSet<String>,
    /// Sum of the balances; `None` when it overflows.
    supply: Option<U256>,
    /// An account whose nonce has no `0x`, and would be another one in hexadecimal.
    pub(super) decimal_nonce: Option<Address>,
    /// Addresses with fewer than 40 digits, as they were written.
    short_addresses: Vec<String>,
    pub(super) contracts: AffectedContracts,
}

impl Accounts {
    pub(super) fn new(scratch: &Path) -> Self {
        Self {
            records: Sorter::new(scratch),
            scratch: scratch.to_owned(),
            accounts: 0,
            slots: 0,
            dropped: BTreeSet::new(),
            supply: Some(U256::ZERO),
            decimal_nonce: None,
            short_addresses: Vec::new(),
            contracts: AffectedContracts::default(),
        }
    }

    /// Returns an empty set with the same scratch directory.
    pub(super) fn another(&self) -> Self {
        Self::new(&self.scratch)
    }

    /// Adds a slot of the next account.
    pub(super) fn add_slot(&mut self, slot: B256, value: B256) -> Result<(), StateFault> {
        if value.is_zero() {
            return Ok(());
        }
        self.slots += 1;
        let key = [
            &self.accounts.to_be_bytes()[..],
            &[SLOT],
            keccak256(slot).as_slice(),
        ]
        .concat();
        Ok(self.records.push(&key, &[slot.0, value.0].concat())?)
    }

    pub(super) fn add(&mut self, account: &OldAccount) -> Result<(), StateFault> {
        let key = [&self.accounts.to_be_bytes()[..], &[ACCOUNT]].concat();
        self.accounts += 1;
        self.contracts.inspect(account.address, &account.code);
        self.supply = self.supply.and_then(|sum| sum.checked_add(account.balance));
        Ok(self.records.push(&key, &account.encode())?)
    }

    pub(super) fn note_dropped(&mut self, field: String) {
        if self.dropped.len() < MAX_DROPPED {
            self.dropped.insert(field);
        }
    }

    pub(super) fn note_short_address(&mut self, written: &str) {
        if self.short_addresses.len() < MAX_PER_REASON {
            self.short_addresses.push(written.to_owned());
        }
    }

    /// Visits each account, followed by its slots.
    pub(super) fn for_each(
        self,
        mut visit: impl FnMut(Entry) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let (mut records, mut address) = (self.records.sorted()?, Address::ZERO);
        while let Some((key, record)) = records.next()? {
            visit(if key[KIND] == ACCOUNT {
                let account = OldAccount::decode(&record);
                address = account.address;
                Entry::Account(account)
            } else {
                let (slot, value) = record.split_at(32);
                Entry::Slot(address, B256::from_slice(slot), U256::from_be_slice(value))
            })?;
        }
        Ok(())
    }

    /// Writes the accounts, and checks them against the `stated` root and that of the old head. Allow lists in the state
    /// replace those in `lists`.
    /// Returns the standard contracts that are wanted and have no account yet, and what the system accounts of an Axolotl
    /// chain hold.
    pub(super) fn write(
        self,
        writer: &mut TemplateWriter<'_>,
        stated: Option<B256>,
        mut lists: Option<&mut AllowLists>,
        options: &Options,
        report: &mut Report,
        progress: &ProgressBar,
    ) -> Result<(Vec<StandardContract>, SystemAccounts), StateFault> {
        for field in &self.dropped {
            report.unsupported(&format!("alloc.*.{field}"), Reason::AccountField);
        }
        for field in self.short_addresses {
            // Only Besu is known to accept these; elsewhere a digit was lost.
            if report.client != Some(Client::Besu) {
                let why = Box::new(FieldFault::NoAddress);
                return Err(StateFault::Field { field, why });
            }
            report.differs(&format!("alloc.{field}"), Reason::ShortAddress);
        }
        begin(progress, "writing", self.accounts + self.slots);
        let mut missing = options.standard_contracts.contracts().to_vec();
        let (mut records, mut by_key) = (self.records.sorted()?, Sorter::new(&self.scratch));
        let history = history_account();
        let mut last_hashes = options.ancestry.as_ref().map(Ancestry::history_slots);
        let is_own = report.client == Some(Client::Axolotl);
        let mut system = SystemAccounts::default();
        let mut missing_rules = options.account_rules;
        let is_slot = |(key, _): &(Vec<u8>, Vec<u8>)| key[KIND] == SLOT;
        let mut next = records.next()?;
        while let Some((_, record)) = next {
            let old = OldAccount::decode(&record);
            let address = old.address;
            next = records.next()?;
            let has_storage = next.as_ref().is_some_and(is_slot);
            let contract = missing
                .extract_if(.., |contract| contract.address == address)
                .next();
            let (nonce, code) = match contract {
                _ if address == history.address => (history.account.nonce, history.code.clone()),
                Some(contract) if old.code.is_empty() => (old.nonce.max(1), contract.code()),
                _ if has_storage && old.nonce == 0 && old.code.is_empty() => {
                    report.differs(&format!("alloc.{address}"), Reason::StorageAlone);
                    (1, Bytes::new())
                }
                _ => (old.nonce, old.code.clone()),
            };
            system.has_roles |= address == PERMISSIONS_ADDRESS;
            missing_rules.take_if(|contract| *contract == address && !code.is_empty());
            let is_schedule = is_own && address == FORKS_ADDRESS;
            let seeded = last_hashes
                .take_if(|_| address == history.address)
                .unwrap_or_default();
            // Where heights restart, old block hashes only preserve the state root: each is overwritten before a contract
            // can ask for it.
            let keeps_storage = is_own || options.ancestry.is_some() || address != history.address;
            if has_storage && !keeps_storage {
                report.differs(&format!("alloc.{address}"), Reason::BlockHashes);
            }
            let balance = match self.supply {
                Some(_) => old.balance,
                None => old.balance.min(U256::ONE << CAPPED_BALANCE_BITS),
            };
            if balance != old.balance {
                report.differs(&format!("alloc.{address}"), Reason::Supply);
            }
            if is_schedule {
                report.differs(&format!("alloc.{address}"), Reason::Schedules);
            } else {
                writer.begin_account(&address, balance, nonce, &code)?;
            }
            let mut list = lists
                .as_deref_mut()
                .and_then(|lists| lists.in_state(&address));
            let (mut storage, mut last) = (StorageRoot::default(), None);
            while let Some((key, record)) = next.take_if(|record| is_slot(record)) {
                let (slot, value) = (
                    B256::from_slice(&record[..32]),
                    U256::from_be_slice(&record[32..]),
                );
                if last.replace(slot) == Some(slot) {
                    return Err(StateFault::SlotTwice(address, slot));
                }
                storage.push(B256::from_slice(&key[KIND + 1..]), value);
                if is_schedule {
                    system.add_schedule_slot(slot, value);
                } else if keeps_storage && !seeded.contains_key(&U256::from_be_bytes(slot.0)) {
                    writer.slot(slot.into(), value)?;
                }
                if list
                    .as_mut()
                    .is_some_and(|list| !list.add_slot(slot, value))
                {
                    return Err(StateFault::LongList(address));
                }
                progress.inc(1);
                next = records.next()?;
            }
            if !is_schedule {
                writer.slots(seeded)?;
                writer.end_account()?;
            }
            let account = Account {
                nonce: old.nonce,
                balance: old.balance,
                code_hash: keccak256(&old.code),
                storage_root: storage.finish(),
            };
            if old
                .storage_root
                .is_some_and(|stated| stated != account.storage_root)
            {
                return Err(StateFault::Storage(address));
            }
            by_key.push(
                keccak256(address).as_slice(),
                &[address.as_slice(), &account.encode()].concat(),
            )?;
            report.state.contracts += u64::from(account.has_code());
            progress.inc(1);
        }
        drop(records);
        if let Some(seeded) = last_hashes {
            writer.begin_account(
                &history.address,
                U256::ZERO,
                history.account.nonce,
                &history.code,
            )?;
            writer.slots(seeded)?;
            writer.end_account()?;
        }

        begin(progress, "computing the state root", self.accounts);
        let (accounts, found) = (self.accounts, state_root(by_key.sorted()?, progress)?);
        if let Some(stated) = stated.filter(|stated| *stated != found) {
            return Err(StateFault::Root {
                accounts,
                found,
                stated,
            });
        }
        if let Some(old) = options
            .ancestry
            .as_ref()
            .filter(|old| old.state_root != found)
        {
            return Err(StateFault::OtherBlock {
                number: old.head.number,
                found,
                expected: old.state_root,
            });
        }
        if let Some(contract) = missing_rules {
            return Err(StateFault::NoRules(contract));
        }
        let state = &mut report.state;
        (state.accounts, state.slots) = (accounts, self.slots);
        (state.root, state.root_checked) = (found, stated.is_some() || options.ancestry.is_some());
        Ok((missing, system))
    }
}

fn state_root(mut accounts: Sorted, progress: &ProgressBar) -> Result<B256, StateFault> {
    let (mut root, mut last) = (AccountsRoot::default(), None);
    while let Some((key, record)) = accounts.next()? {
        let (address, account) = record.split_at(Address::len_bytes());
        let address = Address::from_slice(address);
        if last.replace(address) == Some(address) {
            return Err(StateFault::AccountTwice(address));
        }
        root.push(
            B256::from_slice(&key),
            Account::decode(account).map_err(io::Error::other)?,
        );
        progress.inc(1);
    }
    Ok(root.finish())
}

/// Writes a template: a line for each account and slot, then the settings.
pub(super) struct TemplateWriter<'a> {
    out: &'a mut dyn Write,
    has_accounts: bool,
    /// Whether the current account has slots.
    has_slots: bool,
}

impl<'a> TemplateWriter<'a> {
    pub(super) fn begin(out: &'a mut dyn Write) -> Result<Self, StateFault> {
        write!(out, "{{\n  \"alloc\": {{")?;
        Ok(Self {
            out,
            has_accounts: false,
            has_slots: false,
        })
    }

    fn name(&mut self, address: &Address) -> io::Result<()> {
        let comma = if mem::replace(&mut self.has_accounts, true) {
            ","
        } else {
            ""
        };
        write!(self.out, "{comma}\n    \"{address:#x}\": ")
    }

    fn begin_account(
        &mut self,
        address: &Address,
        balance: U256,
        nonce: u64,
        code: &Bytes,
    ) -> io::Result<()> {
        self.name(address)?;
        write!(self.out, "{{\"balance\":\"{balance:#x}\"")?;
        if nonce > 0 {
            write!(self.out, ",\"nonce\":\"{nonce:#x}\"")?;
        }
        if !code.is_empty() {
            write!(self.out, ",\"code\":\"{code}\"")?;
        }
        Ok(())
    }

    fn slot(&mut self, slot: U256, value: U256) -> io::Result<()> {
        let before = if mem::replace(&mut self.has_slots, true) {
            ","
        } else {
            ",\"storage\":{"
        };
        write!(self.out, "{before}\n      \"{slot:#x}\":\"{value:#x}\"")
    }

    fn slots(&mut self, slots: BTreeMap<U256, U256>) -> io::Result<()> {
        slots
            .into_iter()
            .try_for_each(|(slot, value)| self.slot(slot, value))
    }

    fn end_account(&mut self) -> io::Result<()> {
        let end = if mem::take(&mut self.has_slots) {
            "}}"
        } else {
            "}"
        };
        self.out.write_all(end.as_bytes())
    }

    /// Adds an entry of `alloc`.
    pub(super) fn account(&mut self, address: &Address, account: &Value) -> Result<(), StateFault> {
        self.name(address)?;
        Ok(write!(self.out, "{account}")?)
    }

    /// Adds the fields of `settings`, an object that is not empty.
    pub(super) fn finish(self, settings: &Value) -> Result<(), StateFault> {
        let fields = format!("{settings:#}");
        Ok(writeln!(
            self.out,
            "\n  }},{}",
            fields.trim_start_matches('{')
        )?)
    }
}
