//! The accounts of the old chain: checked against its roots, and written to the template.
//!
//! Computing a trie's root needs its leaves in the order of their hashed keys, so the state is
//! sorted on disk twice. The first sort orders the slots within each account. It identifies an
//! account by its position in the input, because the address may come after the slots. The second
//! sort orders the accounts, which by then have their storage roots.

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
    state::{StateRootBuilder, StorageRootBuilder},
};
use axolotl_storage::{
    genesis_file::MAX_ENTRY_BYTES,
    sorter::{ExternalSorter, SortedRecords},
};
use indicatif::ProgressBar;
use serde_json::Value;

use super::{
    ImportOptions,
    allow_lists::{AllowLists, MAX_MEMBERS},
    begin_progress_step,
    contracts::AffectedContracts,
    heights::OldChainAncestry,
    own::DumpedSystemAccounts,
    report::{FieldDeviationReason, ImportReport, MAX_PER_REASON},
    translate::OldChainClient,
};

/// The kinds of record in the first sort. A record's key is the position of its account in the
/// input, then its kind, and for a slot the slot's hash. An account thus sorts before its slots.
const ACCOUNT_RECORD: u8 = 0;
const SLOT_RECORD: u8 = 1;
/// The offset of the kind in a record's key.
const KIND_OFFSET: usize = size_of::<u64>();

/// The most names of dropped account fields that are reported.
const MAX_DROPPED_FIELDS: usize = 16;
/// If the sum of all balances overflows, as with the faucet of `geth --dev`, each balance is capped
/// at 2 to this power. The sum then fits in 256 bits, because no dump has 2^32 accounts.
const CAPPED_BALANCE_BITS: usize = 224;
const PREIMAGES: &str = "dump a node that had --cache.preimages since `geth init`";

/// Why accounts cannot be imported.
#[derive(Debug, thiserror::Error)]
pub(super) enum StateImportFault {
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

impl StateImportFault {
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

impl From<io::Error> for StateImportFault {
    fn from(error: io::Error) -> Self {
        Self::Writing(error)
    }
}

/// An account without its storage.
pub(super) struct OldAccount {
    pub(super) address: Address,
    pub(super) nonce: u64,
    pub(super) balance: U256,
    /// The storage root that the dump states, if any.
    pub(super) storage_root: Option<B256>,
    pub(super) code: Bytes,
}

impl OldAccount {
    fn encode(&self) -> Vec<u8> {
        let nonce = self.nonce.to_be_bytes();
        let balance = B256::from(self.balance);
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

/// An account or a storage slot of the old state.
pub(super) enum OldStateEntry {
    Account(OldAccount),
    Slot(Address, B256, U256),
}

impl OldStateEntry {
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

/// Collects the accounts on disk. They may be added in any order, each one after its slots.
pub(super) struct AccountCollector {
    record_sorter: ExternalSorter,
    scratch_path: PathBuf,
    account_count: u64,
    slot_count: u64,
    /// The names of account fields that a template has no counterpart for.
    dropped_field_names: BTreeSet<String>,
    /// The sum of the balances, or `None` if it overflows.
    total_supply: Option<U256>,
    /// An account whose nonce has no `0x`, and would have another value if read as hexadecimal.
    pub(super) account_with_ambiguous_nonce: Option<Address>,
    /// Addresses with fewer than 40 digits, as they were written.
    short_addresses: Vec<String>,
    pub(super) affected_contracts: AffectedContracts,
}

impl AccountCollector {
    pub(super) fn new(scratch: &Path) -> Self {
        Self {
            record_sorter: ExternalSorter::new(scratch),
            scratch_path: scratch.to_owned(),
            account_count: 0,
            slot_count: 0,
            dropped_field_names: BTreeSet::new(),
            total_supply: Some(U256::ZERO),
            account_with_ambiguous_nonce: None,
            short_addresses: Vec::new(),
            affected_contracts: AffectedContracts::default(),
        }
    }

    /// Returns an empty set with the same scratch directory.
    pub(super) fn empty_sibling(&self) -> Self {
        Self::new(&self.scratch_path)
    }

    /// Adds a slot of the next account.
    pub(super) fn add_slot(&mut self, slot: B256, value: B256) -> Result<(), StateImportFault> {
        if value.is_zero() {
            return Ok(());
        }
        self.slot_count += 1;
        let key = [
            &self.account_count.to_be_bytes()[..],
            &[SLOT_RECORD],
            keccak256(slot).as_slice(),
        ]
        .concat();
        Ok(self.record_sorter.push(&key, &[slot.0, value.0].concat())?)
    }

    pub(super) fn add(&mut self, account: &OldAccount) -> Result<(), StateImportFault> {
        let key = [&self.account_count.to_be_bytes()[..], &[ACCOUNT_RECORD]].concat();
        self.account_count += 1;
        self.affected_contracts
            .inspect(account.address, &account.code);
        self.total_supply = self
            .total_supply
            .and_then(|sum| sum.checked_add(account.balance));
        Ok(self.record_sorter.push(&key, &account.encode())?)
    }

    pub(super) fn note_dropped(&mut self, field: String) {
        if self.dropped_field_names.len() < MAX_DROPPED_FIELDS {
            self.dropped_field_names.insert(field);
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
        mut visit: impl FnMut(OldStateEntry) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut records = self.record_sorter.sorted()?;
        let mut address = Address::ZERO;
        while let Some((key, record)) = records.next()? {
            let entry = if key[KIND_OFFSET] == ACCOUNT_RECORD {
                let account = OldAccount::decode(&record);
                address = account.address;
                OldStateEntry::Account(account)
            } else {
                let (slot, value) = record.split_at(32);
                OldStateEntry::Slot(address, B256::from_slice(slot), U256::from_be_slice(value))
            };
            visit(entry)?;
        }
        Ok(())
    }

    /// Writes the accounts, and checks their state root against `stated_root` and against the root
    /// of the old head. Allow lists that are found in the state replace those in `lists`.
    ///
    /// Returns the requested standard contracts that have no account yet, and the contents of the
    /// system accounts if the old chain is an Axolotl chain.
    pub(super) fn write(
        self,
        writer: &mut TemplateWriter<'_>,
        stated_root: Option<B256>,
        mut lists: Option<&mut AllowLists>,
        options: &ImportOptions,
        report: &mut ImportReport,
        progress: &ProgressBar,
    ) -> Result<(Vec<StandardContract>, DumpedSystemAccounts), StateImportFault> {
        for field in &self.dropped_field_names {
            report.unsupported(
                &format!("alloc.*.{field}"),
                FieldDeviationReason::AccountField,
            );
        }
        for field in self.short_addresses {
            // Only Besu is known to accept these; elsewhere a digit was lost.
            if report.old_chain_client != Some(OldChainClient::Besu) {
                let why = Box::new(FieldFault::NoAddress);
                return Err(StateImportFault::Field { field, why });
            }
            report.differs(
                &format!("alloc.{field}"),
                FieldDeviationReason::ShortAddress,
            );
        }

        begin_progress_step(progress, "writing", self.account_count + self.slot_count);
        let mut missing_contracts = options.standard_contracts.contracts().to_vec();
        let mut records = self.record_sorter.sorted()?;
        let mut accounts_by_hash = ExternalSorter::new(&self.scratch_path);
        // The EIP-2935 contract, which stores the hashes of recent blocks.
        let history = history_account();
        let mut unwritten_block_hashes = options
            .ancestry
            .as_ref()
            .map(OldChainAncestry::history_slots);
        let is_axolotl_chain = report.old_chain_client == Some(OldChainClient::Axolotl);
        let mut system_accounts = DumpedSystemAccounts::default();
        let mut missing_rules_contract = options.account_rules_contract;

        let is_slot = |(key, _): &(Vec<u8>, Vec<u8>)| key[KIND_OFFSET] == SLOT_RECORD;
        let mut next_record = records.next()?;
        while let Some((_, record)) = next_record {
            let old = OldAccount::decode(&record);
            let address = old.address;
            next_record = records.next()?;
            let has_storage = next_record.as_ref().is_some_and(is_slot);

            // Choose the nonce and code that the account has on the new chain.
            let standard_contract = missing_contracts
                .extract_if(.., |contract| contract.address == address)
                .next();
            let (nonce, code) = match standard_contract {
                _ if address == history.address => (history.account.nonce, history.code.clone()),
                Some(contract) if old.code.is_empty() => (old.nonce.max(1), contract.code()),
                _ if has_storage && old.nonce == 0 && old.code.is_empty() => {
                    report.differs(
                        &format!("alloc.{address}"),
                        FieldDeviationReason::StorageAlone,
                    );
                    (1, Bytes::new())
                }
                _ => (old.nonce, old.code.clone()),
            };

            system_accounts.has_permissions_contract |= address == PERMISSIONS_ADDRESS;
            missing_rules_contract.take_if(|contract| *contract == address && !code.is_empty());
            let is_fork_schedule = is_axolotl_chain && address == FORKS_ADDRESS;

            // The hashes of the last old blocks replace the matching slots of the history contract.
            // For every other account, this map is empty.
            let block_hash_slots = unwritten_block_hashes
                .take_if(|_| address == history.address)
                .unwrap_or_default();

            // If the heights restart, the old block hashes would only serve to preserve the state
            // root: each hash is overwritten before a contract can ask for it.
            let keeps_storage =
                is_axolotl_chain || options.ancestry.is_some() || address != history.address;
            if has_storage && !keeps_storage {
                report.differs(
                    &format!("alloc.{address}"),
                    FieldDeviationReason::BlockHashes,
                );
            }

            let balance = match self.total_supply {
                Some(_) => old.balance,
                None => old.balance.min(U256::ONE << CAPPED_BALANCE_BITS),
            };
            if balance != old.balance {
                report.differs(&format!("alloc.{address}"), FieldDeviationReason::Supply);
            }

            if is_fork_schedule {
                report.differs(&format!("alloc.{address}"), FieldDeviationReason::Schedules);
            } else {
                writer.begin_account(&address, balance, nonce, &code)?;
            }

            // Every slot counts towards the old storage root, even if the template omits it.
            let mut allow_list = lists
                .as_deref_mut()
                .and_then(|lists| lists.reset_for_account(&address));
            let mut storage = StorageRootBuilder::default();
            let mut previous_slot = None;
            while let Some((key, record)) = next_record.take_if(|record| is_slot(record)) {
                let slot = B256::from_slice(&record[..32]);
                let value = U256::from_be_slice(&record[32..]);
                if previous_slot.replace(slot) == Some(slot) {
                    return Err(StateImportFault::SlotTwice(address, slot));
                }
                storage.push(B256::from_slice(&key[KIND_OFFSET + 1..]), value);

                if is_fork_schedule {
                    system_accounts.add_schedule_slot(slot, value);
                } else if keeps_storage
                    && !block_hash_slots.contains_key(&U256::from_be_bytes(slot.0))
                {
                    writer.slot(slot.into(), value)?;
                }
                if let Some(list) = allow_list.as_mut()
                    && !list.add_slot(slot, value)
                {
                    return Err(StateImportFault::LongList(address));
                }

                progress.inc(1);
                next_record = records.next()?;
            }
            if !is_fork_schedule {
                writer.slots(block_hash_slots)?;
                writer.end_account()?;
            }

            // The roots are checked against the account as it was on the old chain, without the
            // changes above.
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
                return Err(StateImportFault::Storage(address));
            }
            accounts_by_hash.push(
                keccak256(address).as_slice(),
                &[address.as_slice(), &account.encode()].concat(),
            )?;

            report.state.contracts += u64::from(account.has_code());
            progress.inc(1);
        }
        drop(records);

        // If the old state has no history contract, add one to hold the last block hashes.
        if let Some(block_hash_slots) = unwritten_block_hashes {
            writer.begin_account(
                &history.address,
                U256::ZERO,
                history.account.nonce,
                &history.code,
            )?;
            writer.slots(block_hash_slots)?;
            writer.end_account()?;
        }

        begin_progress_step(progress, "computing the state root", self.account_count);
        let computed_root = state_root(accounts_by_hash.sorted()?, progress)?;
        if let Some(stated) = stated_root
            && stated != computed_root
        {
            return Err(StateImportFault::Root {
                accounts: self.account_count,
                found: computed_root,
                stated,
            });
        }
        if let Some(ancestry) = &options.ancestry
            && ancestry.state_root != computed_root
        {
            return Err(StateImportFault::OtherBlock {
                number: ancestry.head.number,
                found: computed_root,
                expected: ancestry.state_root,
            });
        }
        if let Some(contract) = missing_rules_contract {
            return Err(StateImportFault::NoRules(contract));
        }

        report.state.accounts = self.account_count;
        report.state.slots = self.slot_count;
        report.state.old_state_root = computed_root;
        report.state.is_root_verified = stated_root.is_some() || options.ancestry.is_some();
        Ok((missing_contracts, system_accounts))
    }
}

/// Computes the state root of accounts that are sorted by the hash of their address.
fn state_root(
    mut accounts: SortedRecords,
    progress: &ProgressBar,
) -> Result<B256, StateImportFault> {
    let mut root = StateRootBuilder::default();
    let mut previous_address = None;
    while let Some((key, record)) = accounts.next()? {
        let (address, account) = record.split_at(Address::len_bytes());
        let address = Address::from_slice(address);
        if previous_address.replace(address) == Some(address) {
            return Err(StateImportFault::AccountTwice(address));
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
    has_written_accounts: bool,
    /// Whether the current account has slots.
    current_account_has_slots: bool,
}

impl<'a> TemplateWriter<'a> {
    pub(super) fn begin(out: &'a mut dyn Write) -> Result<Self, StateImportFault> {
        write!(out, "{{\n  \"alloc\": {{")?;
        Ok(Self {
            out,
            has_written_accounts: false,
            current_account_has_slots: false,
        })
    }

    /// Writes the key of the next entry of `alloc`.
    fn write_key(&mut self, address: &Address) -> io::Result<()> {
        let comma = if mem::replace(&mut self.has_written_accounts, true) {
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
        self.write_key(address)?;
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
        let separator = if mem::replace(&mut self.current_account_has_slots, true) {
            ","
        } else {
            ",\"storage\":{"
        };
        write!(self.out, "{separator}\n      \"{slot:#x}\":\"{value:#x}\"")
    }

    fn slots(&mut self, slots: BTreeMap<U256, U256>) -> io::Result<()> {
        slots
            .into_iter()
            .try_for_each(|(slot, value)| self.slot(slot, value))
    }

    fn end_account(&mut self) -> io::Result<()> {
        let end = if mem::take(&mut self.current_account_has_slots) {
            "}}"
        } else {
            "}"
        };
        self.out.write_all(end.as_bytes())
    }

    /// Adds an entry of `alloc`.
    pub(super) fn account(
        &mut self,
        address: &Address,
        account: &Value,
    ) -> Result<(), StateImportFault> {
        self.write_key(address)?;
        Ok(write!(self.out, "{account}")?)
    }

    /// Closes `alloc`, and adds the fields of `settings`, which must be a non-empty object.
    pub(super) fn finish(self, settings: &Value) -> Result<(), StateImportFault> {
        let fields = format!("{settings:#}");
        Ok(writeln!(
            self.out,
            "\n  }},{}",
            fields.trim_start_matches('{')
        )?)
    }
}
