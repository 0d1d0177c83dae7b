//! `axolotl bench fill`: generates the data directories of a chain with any number of blocks,
//! accounts and storage slots, to measure how the cost of a start, a join or a block scales.
//!
//! The blocks are executed and written by the node's own packages ([`BlockWriter`]), and certified
//! with the validators' keys from the directories. A node cannot tell them from blocks that were
//! voted on. The accounts and slots are part of the genesis, and each block changes some of them.

mod genesis;
mod writer;

use std::{
    fs::{self, File},
    io::{BufWriter, Write},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{
        Arc,
        mpsc::{Receiver, sync_channel},
    },
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use alloy_primitives::U256;
use anyhow::{Context, ensure};
use axolotl_chain::StorageOptions;
use axolotl_client::{
    accounts::{DEV_SECRETS, Eip1559Fees, SigningAccount},
    options::{self, OutputArgs},
    output, table,
};
use axolotl_common::{
    KeyPair, Member, NodeId, PublicKey, Round,
    genesis::{DEFAULT_LEADER_TERM_BLOCKS, DEV_CHAIN_ID},
    key_file,
};
use axolotl_files::{create_private_dir, remove_if_exists};
use axolotl_ledger::{BlockAttributes, Transaction, TransactionError, Tx, block::encode_record};
use axolotl_service::user_file;
use axolotl_storage::{
    DataDir,
    genesis_file::{GenesisHead, read_genesis},
};
use clap::Args;
use serde_json::json;

pub(super) use self::genesis::account;
pub use self::writer::BlockWriter;
use super::treasury::TreasuryTransactionIntent;

/// Arguments of `axolotl bench fill`.
#[derive(Args, Clone, Debug)]
pub struct FillArgs {
    /// Number of blocks after the genesis, one per second up to now.
    #[arg(
        id = "blocks",
        long = "blocks",
        default_value_t = 10_000,
        value_name = "N"
    )]
    pub block_count: u64,
    /// Number of accounts in addition to the ten development accounts.
    #[arg(
        id = "accounts",
        long = "accounts",
        default_value_t = 0,
        value_name = "N"
    )]
    pub extra_account_count: usize,
    /// Storage slots, shared by ten contracts.
    #[arg(id = "slots", long = "slots", default_value_t = 0, value_name = "N")]
    pub storage_slot_count: usize,
    /// Transactions in each block: transfers to the accounts, and writes to the slots.
    #[arg(
        id = "transactions",
        long = "transactions",
        default_value_t = 1,
        value_name = "N"
    )]
    pub transactions_per_block: usize,
    /// Data directories of the validators, with their keys; a missing one is created with a new key.
    #[arg(id = "keys", long = "keys", required = true, num_args = 1.., value_name = "DIR")]
    pub validator_data_dirs: Vec<PathBuf>,
    /// Key of the registry that may change the validators: its public key, or its unencrypted key file.
    #[arg(id = "authority_key", long = "authority-key", value_name = "KEY")]
    pub authority_public_key_or_file: Option<String>,
    /// Number of epochs after the first, evenly spaced, each with the same validators. --authority-key must be a file.
    #[arg(
        long = "epochs",
        default_value_t = 0,
        requires = "authority_key",
        value_name = "N"
    )]
    #[arg(id = "epochs")]
    pub extra_epoch_count: u64,
    /// Minimum interval between the blocks that nodes add later [default: none].
    #[arg(long, value_parser = options::parse_duration, value_name = "TIME")]
    pub min_block_interval: Option<Duration>,
    /// For tests: size of the block log's segments, so that a short chain has some to prune.
    #[arg(long = "segment-bytes", hide = true, default_value_t = StorageOptions::default().block_log_segment_bytes)]
    #[arg(id = "segment_bytes", value_name = "SEGMENT_BYTES")]
    block_log_segment_bytes: u64,
    #[command(flatten)]
    output: OutputArgs,
}

/// Blocks between two syncs to disk. A node syncs every block because it promises durability, which
/// this command does not.
const BLOCKS_PER_SYNC: u64 = 1_000;
/// Blocks whose transactions are signed ahead of their execution.
const BLOCKS_SIGNED_AHEAD: usize = 256;
/// Gas of a write to a slot.
const STORE_GAS: u64 = 50_000;
/// Name of the genesis document while it is written.
const GENESIS_DRAFT_FILE: &str = "genesis.draft";
/// Fees that are high enough for every block of a generated chain.
const FEES: Eip1559Fees = Eip1559Fees {
    max_fee_per_gas: 1_000_000_000_000,
    max_priority_fee_per_gas: 1,
};

/// Makes the chain and prints a summary.
///
/// # Errors
/// When a directory already holds a chain, the genesis is larger than nodes accept, or a write
/// fails.
pub fn run(args: &FillArgs) -> anyhow::Result<ExitCode> {
    let started = Instant::now();
    let (authority, signer) = authority(args)?;
    let mut validators = Vec::with_capacity(args.validator_data_dirs.len());
    for (path, number) in args.validator_data_dirs.iter().zip(1..) {
        validators.push(open_validator_dir(path, number)?);
    }
    let (first, others) = validators
        .split_first()
        .context("--keys names no directory")?;

    let genesis = install_genesis(
        args,
        &validators,
        authority,
        &first.path().join(GENESIS_DRAFT_FILE),
    )?;
    let hash = genesis.document.hash();

    // Files that appear from here on belong to the chain and are the same for every validator, so
    // write them once and copy them to the other directories.
    let preexisting_names = names_in(first.path())?;
    write_blocks(args, &validators, signer.as_ref(), genesis)?;
    let names = names_in(first.path())?;
    let chain_file_names: Vec<&PathBuf> = names
        .iter()
        .filter(|name| !preexisting_names.contains(name))
        .collect();
    for other in others {
        for name in &chain_file_names {
            copy(&first.path().join(name), &other.path().join(name))?;
        }
    }

    let seconds = started.elapsed().as_secs_f64();
    let mut bytes = size_of(&first.genesis_path())?;
    for name in &chain_file_names {
        bytes += size_of(&first.path().join(name))?;
    }

    if args.output.json {
        output::print_json(&json!({
            "blocks": args.block_count,
            "epochs": args.extra_epoch_count,
            "accounts": args.extra_account_count,
            "slots": args.storage_slot_count,
            "genesis_hash": hash,
            "seconds": seconds,
            "bytes_each": bytes,
            "validators": validators.iter().map(|data| json!({
                "data_dir": data.path(),
                "node_id": data.label(),
                "peer_id": data.key().public().peer_id(),
            })).collect::<Vec<_>>(),
        }))?;
        return Ok(ExitCode::SUCCESS);
    }

    let facts = table::key_value_lines(&[
        ("Blocks", args.block_count.to_string()),
        ("Genesis hash", hash.to_string()),
        (
            "Time",
            format!(
                "{seconds:.1} s, {:.0} blocks per second",
                args.block_count as f64 / seconds
            ),
        ),
        (
            "Size",
            format!("{:.1} MB in each directory", bytes as f64 / 1e6),
        ),
    ]);
    let row = |data: &DataDir| {
        let label = data.label().map_or_else(String::new, ToString::to_string);
        [
            table::plain(data.path().display().to_string()),
            table::plain(label),
            table::plain(data.key().public().peer_id()),
        ]
    };
    let rows: Vec<_> = validators.iter().map(row).collect();
    let rows = table::render(["DIRECTORY", "LABEL", "PEER ID"], &rows, false);
    output::print(&format!("{facts}\n{rows}"))?;
    Ok(ExitCode::SUCCESS)
}

/// Returns the public key of the authority, and the key pair if it was given.
fn authority(args: &FillArgs) -> anyhow::Result<(Option<PublicKey>, Option<KeyPair>)> {
    ensure!(
        args.extra_epoch_count <= args.block_count / 2,
        "--epochs: at most half of --blocks"
    );

    let Some(given) = &args.authority_public_key_or_file else {
        return Ok((None, None));
    };
    if let Ok(public) = given.parse() {
        ensure!(
            args.extra_epoch_count == 0,
            "--epochs needs the authority's signature: pass its key file to --authority-key"
        );
        return Ok((Some(public), None));
    }

    let read = || anyhow::Ok(key_file::read(&user_file::read(Path::new(given))?, None)?);
    let key = read()
        .with_context(|| format!("--authority-key {given}: expected a public key or a key file"))?;
    Ok((Some(key.public()), Some(key)))
}

/// Opens the data directory of a validator that has no chain yet.
fn open_validator_dir(path: &Path, number: u64) -> anyhow::Result<DataDir> {
    let mut data = DataDir::open(path)?;
    ensure!(
        !data.genesis_path().exists(),
        "{} already contains a chain: specify a new directory, or one from `axolotl keys init`",
        path.display()
    );
    if data.label().is_none() {
        data.set_label(NodeId::numbered(number))?;
    }
    Ok(data)
}

/// Writes the genesis document to the temporary file `draft`, and installs it for every validator.
fn install_genesis(
    args: &FillArgs,
    validators: &[DataDir],
    authority: Option<PublicKey>,
    draft: &Path,
) -> anyhow::Result<GenesisHead> {
    let member = |data: &DataDir| {
        Some(Member {
            node_id: data.label()?.clone(),
            public_key: data.key().public(),
            volume_id: data.volume_id(),
        })
    };
    let members: Vec<Member> = validators.iter().filter_map(member).collect();

    // Blocks are one second apart, so backdate the genesis to make the chain end at the present.
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    let timestamp = now.saturating_sub(args.block_count);

    let file = File::create(draft).with_context(|| draft.display().to_string())?;
    let mut text = BufWriter::new(file);
    let interval = args.min_block_interval.unwrap_or_default();
    let axolotl = serde_json::from_value(json!({
        "validators": members,
        "authorityKey": authority,
        "timing": { "minBlockIntervalMs": u64::try_from(interval.as_millis()).unwrap_or(u64::MAX) },
    }))?;
    genesis::write(
        &mut text,
        &axolotl,
        timestamp,
        args.extra_account_count,
        args.storage_slot_count,
    )?;
    text.flush()?;

    let directory = draft
        .parent()
        .context("the draft has no parent directory")?;
    let genesis = read_genesis(draft, directory)?;
    for data in validators {
        data.import_genesis(draft, &genesis)?;
    }
    remove_if_exists(draft)?;
    Ok(genesis)
}

/// Writes the blocks into the directory of the first validator.
fn write_blocks(
    args: &FillArgs,
    validators: &[DataDir],
    authority: Option<&KeyPair>,
    genesis: GenesisHead,
) -> anyhow::Result<()> {
    let keys: Vec<KeyPair> = validators.iter().map(|data| data.key().clone()).collect();
    let options = StorageOptions {
        block_log_segment_bytes: args.block_log_segment_bytes,
        ..StorageOptions::default()
    };
    let writer = BlockWriter::open_data(&validators[0], genesis, options)?;

    // One thread signs transactions while this thread executes and writes the blocks.
    let (signed_blocks, blocks) = sync_channel(BLOCKS_SIGNED_AHEAD);
    thread::scope(|scope| {
        scope.spawn(move || {
            let transactions_per_block = args.transactions_per_block as u64;
            let senders: Vec<SigningAccount> =
                (0..DEV_SECRETS.len()).map(SigningAccount::dev).collect();
            for block in 0..args.block_count {
                let numbers = block * transactions_per_block..(block + 1) * transactions_per_block;
                let transactions = numbers.map(|number| transaction(args, &senders, number));
                // The receiver is dropped when a block cannot be written.
                if signed_blocks.send(transactions.collect()).is_err() {
                    return;
                }
            }
        });
        append_all(args, &writer, &keys, authority, blocks)
    })?;
    writer.close()
}

/// The transactions of one block.
type BlockTransactions = Result<Vec<Tx>, TransactionError>;

fn append_all(
    args: &FillArgs,
    writer: &BlockWriter,
    keys: &[KeyPair],
    authority: Option<&KeyPair>,
    blocks: Receiver<BlockTransactions>,
) -> anyhow::Result<()> {
    let tip = writer.chain().tip();
    let signers = &keys[..tip.next_block_validators.quorum()];
    let bar = output::bar(args.block_count);

    // Do not put an epoch record into the last block: a registry waits for the first block of each
    // epoch.
    let blocks_per_epoch = args.block_count / (args.extra_epoch_count + 1);
    for (height, transactions) in (1..).zip(blocks) {
        let is_epoch_record_due =
            height % blocks_per_epoch == 0 && height / blocks_per_epoch <= args.extra_epoch_count;
        let record = authority
            .filter(|_| is_epoch_record_due)
            .map(|key| writer.next_record(key));

        let term = (height - 1) / DEFAULT_LEADER_TERM_BLOCKS;
        let leader = &keys[(term % keys.len() as u64) as usize];
        let attributes = BlockAttributes {
            timestamp_secs: tip.header.timestamp + height,
            builder_key: leader.public(),
            requests: record.iter().map(encode_record).collect(),
        };
        writer
            .append(attributes, transactions?, Round(0), signers)
            .context("choose fewer --transactions")?;

        if height % BLOCKS_PER_SYNC == 0 {
            writer.publish()?;
            bar.set_position(height);
            bar.set_message(format!("blocks, {} s left", bar.eta().as_secs()));
        }
    }
    bar.finish_and_clear();
    Ok(())
}

/// Returns transaction `number` of the chain. The senders take turns, and transfers to the accounts
/// alternate with writes to the slots.
fn transaction(
    args: &FillArgs,
    senders: &[SigningAccount],
    number: u64,
) -> Result<Tx, TransactionError> {
    let index = number as usize;
    let sender = &senders[index % senders.len()];
    let nonce = number / senders.len() as u64;

    let is_slot_write = args.storage_slot_count > 0 && !index.is_multiple_of(2);
    let action = if is_slot_write {
        let global_slot = index / 2 % args.storage_slot_count;
        let contract = global_slot % genesis::CONTRACTS;
        let slot = global_slot / genesis::CONTRACTS;
        let words = [U256::from(slot), U256::from(number + 2)];
        let words = words.map(|word| word.to_be_bytes::<32>());
        TreasuryTransactionIntent::call(
            genesis::contract(contract),
            words.concat().into(),
            STORE_GAS,
        )
    } else {
        let to = genesis::account(index / 2 % args.extra_account_count.max(1));
        TreasuryTransactionIntent::transfer(to, U256::ONE)
    };

    let signed = action.sign(sender, DEV_CHAIN_ID, nonce, FEES);
    // The sender is known, so skip recovering it from the signature.
    Transaction::from_stored(&signed.raw, sender.address()).map(Arc::new)
}

fn names_in(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let entries = fs::read_dir(directory).with_context(|| directory.display().to_string())?;
    entries.map(|entry| Ok(entry?.file_name().into())).collect()
}

/// Copies a file, or a directory recursively.
fn copy(from: &Path, to: &Path) -> anyhow::Result<()> {
    if !from.is_dir() {
        fs::copy(from, to).with_context(|| format!("copying to {}", to.display()))?;
        return Ok(());
    }
    create_private_dir(to)?;
    for name in names_in(from)? {
        copy(&from.join(&name), &to.join(&name))?;
    }
    Ok(())
}

/// Returns the size in bytes of a file, or of all files under a directory.
fn size_of(path: &Path) -> anyhow::Result<u64> {
    if !path.is_dir() {
        return Ok(fs::metadata(path)?.len());
    }
    let mut bytes = 0;
    for name in names_in(path)? {
        bytes += size_of(&path.join(name))?;
    }
    Ok(bytes)
}
