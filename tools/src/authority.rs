//! `axolotl authority`: what the holders of a chain's offline keys decide, and signatures for a registry without a key.

mod sign;

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context, bail, ensure};
use axolotl_client::{
    options::{OutputArgs, RpcArgs},
    output,
    table::{self, plain},
};
use axolotl_common::{
    Appointment, Approval, Authorities, Decision, Epoch, PublicKey, genesis::GenesisDocument,
    registry_api::ChangeReport,
};
use axolotl_service::user_file;
use axolotl_settings::Sources;
use clap::{Args, Subcommand};
use serde_json::json;

pub use self::sign::SignArgs;
use crate::approvals::{
    Approver, ChangesArgs, NewKeyArgs, Pending, RecordsArgs, new_key, read_decision, read_key,
    read_restart, write_decision,
};

/// Arguments of `axolotl authority`.
#[derive(Args, Clone, Debug)]
pub struct AuthorityArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: AuthorityCommand,
}

/// What can be decided with offline keys.
#[derive(Subcommand, Clone, Debug)]
pub enum AuthorityCommand {
    /// Create an offline key. Keep the file on an offline machine; the public key goes into the genesis.
    NewKey(NewKeyArgs),
    /// List pending validator set changes and what each is waiting for.
    Changes(ChangesArgs),
    /// Approve a validator set change so that it takes effect immediately.
    #[command(after_help = "Example:
  axolotl authority changes                 # shows epochs and records
  axolotl authority approve 12 --key offline1.key")]
    Approve(ApproveArgs),
    /// Appoint the authority key of another registry. Each holder adds an approval to the same file.
    #[command(
        after_help = "Example, with two of three keys, after the authority key was stolen or lost:
  axolotl authority appoint KEY --generation 1 --genesis genesis.json --key offline1.key --file appointment.json
  axolotl authority appoint KEY --generation 1 --genesis genesis.json --key offline2.key --file appointment.json
  axolotl registry adopt --genesis genesis.json --authority-key new.key --appointment appointment.json"
    )]
    Appoint(AppointArgs),
    /// Accept that blocks may be lost, so that the chain can continue after the loss of a quorum.
    AcceptLoss(AcceptLossArgs),
    /// Approve that new validators continue the chain from a snapshot. Each holder adds an approval to the record.
    #[command(after_help = "Example, with two of three keys:
  axolotl authority approve-restart --genesis genesis.json --key offline1.key --file restart.json
  axolotl authority approve-restart --genesis genesis.json --key offline2.key --file restart.json")]
    ApproveRestart(ApproveRestartArgs),
    /// Sign for a registry on another machine: the message on standard input, the signature on standard output.
    #[command(
        after_help = "Example: a script for the registry's AUTHORITY_COMMAND, where `vault` is the machine with the key:
  #!/bin/sh
  exec ssh signer@vault axolotl authority sign --key authority.key"
    )]
    Sign(SignArgs),
}

/// Arguments of `approve`.
#[derive(Args, Clone, Debug)]
pub struct ApproveArgs {
    /// Epoch that the change starts.
    #[arg(value_name = "EPOCH")]
    pub epoch: u64,
    /// Hash of the record, as the registry shows it. Another record of this epoch is then never approved.
    #[arg(long, value_name = "HASH")]
    pub record: Option<axolotl_common::Hash>,
    /// File with an offline key, or `node.key` of a validator that is leaving the validator set.
    #[arg(long, value_name = "FILE")]
    pub key: PathBuf,
    #[command(flatten)]
    rpc: RpcArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments that all decisions without a node have.
#[derive(Args, Clone, Debug)]
pub struct HolderArgs {
    /// Genesis document of the chain; every node keeps it as genesis.json.
    #[arg(long, env = "GENESIS_FILE", value_name = "FILE")]
    pub genesis: PathBuf,
    /// File with an offline key.
    #[arg(long, value_name = "FILE")]
    pub key: PathBuf,
    /// Decision file: created by the first key holder, completed by the others.
    #[arg(long, value_name = "FILE")]
    pub file: PathBuf,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Arguments of `appoint`.
#[derive(Args, Clone, Debug)]
pub struct AppointArgs {
    /// New authority public key.
    #[arg(value_name = "PUBLIC_KEY")]
    pub authority: PublicKey,
    /// Authority generation; must exceed the previous one. The genesis key is generation 0.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub generation: u64,
    #[command(flatten)]
    holder: HolderArgs,
    #[command(flatten)]
    records: RecordsArgs,
}

/// Arguments of `approve-restart`.
#[derive(Args, Clone, Debug)]
pub struct ApproveRestartArgs {
    #[command(flatten)]
    pub(crate) holder: HolderArgs,
    #[command(flatten)]
    pub(crate) records: RecordsArgs,
}

/// Arguments of `accept-loss`.
#[derive(Args, Clone, Debug)]
pub struct AcceptLossArgs {
    /// Epoch that lost its quorum, as `axolotl status` shows it.
    #[arg(long, value_name = "N")]
    pub epoch: u64,
    #[command(flatten)]
    holder: HolderArgs,
}

/// Runs a command of `axolotl authority`.
///
/// # Errors
/// When a file cannot be read or written, a key is not one of the chain's, or the node cannot be asked.
pub async fn run(args: AuthorityArgs, sources: &Sources) -> anyhow::Result<ExitCode> {
    match args.command {
        AuthorityCommand::NewKey(args) => new_key(&args, |key| {
            ("For a genesis", format!("--offline-key {key}"))
        })?,
        AuthorityCommand::Changes(args) => changes(&args, sources).await?,
        AuthorityCommand::Approve(args) => approve(&args, sources).await?,
        AuthorityCommand::Appoint(args) => appoint(&args)?,
        AuthorityCommand::AcceptLoss(args) => accept_loss(&args)?,
        AuthorityCommand::ApproveRestart(args) => approve_restart(&args)?,
        AuthorityCommand::Sign(args) => sign::sign(&args)?,
    }
    Ok(ExitCode::SUCCESS)
}

// Decisions that a node passes on.

/// Returns what a record changes about forks or parameters, or the first owners that it names.
fn rules(change: &ChangeReport) -> Option<String> {
    if change.first_owners {
        let owners = change.owners.iter();
        let owners: Vec<String> = owners
            .map(|share| format!("{} {} (seats: {})", share.name, share.key, share.seats))
            .collect();
        return Some(format!("first owners: {}", owners.join(", ")));
    }
    let fork = change.fork.map(|fork| fork.to_string());
    fork.or_else(|| change.params.as_ref().map(ToString::to_string))
}

async fn changes(args: &ChangesArgs, sources: &Sources) -> anyhow::Result<()> {
    let changes = Pending::at(&args.rpc, sources).await?.changes;
    if args.output.json {
        return output::print_json(&changes);
    }
    if changes.is_empty() {
        return output::print("No change of the validators waits.\n");
    }
    let row = |change: &ChangeReport| {
        let names = |nodes: &[axolotl_common::NodeId]| {
            let names: Vec<&str> = nodes.iter().map(|node| node.as_str()).collect();
            names.join(", ")
        };
        let waits_for = change.waits_for.as_ref();
        let state = waits_for.map_or("the next block".into(), |notice| notice.message.clone());
        [
            plain(change.epoch.to_string()),
            plain(names(&change.gains)),
            plain(names(&change.loses)),
            plain(rules(change).unwrap_or_default()),
            plain(change.approvals.to_string()),
            plain(state),
        ]
    };
    let headings = [
        "EPOCH",
        "GAIN A SEAT",
        "LOSE THEIR SEAT",
        "OTHER CHANGES",
        "APPROVALS",
        "WAITS FOR",
    ];
    let rows: Vec<_> = changes.iter().map(row).collect();
    output::print(&table::render(headings, &rows, false))
}

async fn approve(args: &ApproveArgs, sources: &Sources) -> anyhow::Result<()> {
    let key = read_key(&args.key)?;
    let pending = Pending::at(&args.rpc, sources).await?;
    let epoch = Epoch(args.epoch);
    let is_meant = |change: &&ChangeReport| {
        change.epoch == epoch && args.record.is_none_or(|record| record == change.record)
    };
    let mut meant = pending.changes.iter().filter(is_meant);
    let Some(change) = meant.next() else {
        let which = args
            .record
            .map_or(String::new(), |record| format!(" with record {record}"));
        bail!(
            "no change to epoch {epoch} is pending{which}; `axolotl authority changes` lists them"
        );
    };
    if meant.next().is_some() {
        bail!(
            "several records of epoch {epoch} are pending, so the authority key may be stolen; compare them with \
             `axolotl authority changes --json`, and name one with --record"
        );
    }
    if let Some(rules) = rules(change) {
        output::note(&format!("Epoch {epoch}: {rules}"));
    }
    let approval = pending.approve(change, &key).await?;
    match args.output.json {
        true => output::print_json(&json!({ "epoch": epoch, "approval": approval })),
        false => output::print(&format!(
            "Approved by {}. `axolotl authority changes` shows what is still missing.\n",
            approval.key
        )),
    }
}

// Decisions in files.

/// A chain and the keys that may decide about it.
struct Holder {
    approver: Approver,
    authorities: Authorities,
}

impl Holder {
    fn new(args: &HolderArgs) -> anyhow::Result<Self> {
        let name = || args.genesis.display().to_string();
        let text = user_file::read_up_to(&args.genesis, u64::MAX)
            .with_context(name)?
            .into_bytes();
        let document = GenesisDocument::parse(&text).with_context(name)?;
        let authorities = document.axolotl().authorities();
        let approver = Approver::new(document.chain(), &args.key)?;
        let key = &approver.key;
        let Some(offline) = &authorities.offline else {
            bail!("{}: the genesis names no offline keys", name());
        };
        ensure!(
            offline.keys.contains(&key.public()),
            "{}: {} is none of the offline keys in {}",
            args.key.display(),
            key.public(),
            name()
        );
        Ok(Self {
            approver,
            authorities,
        })
    }

    /// Returns how many approvals are still missing.
    fn missing(&self, decision: &Decision, approvals: &[Approval]) -> usize {
        // Owners of seats sign the same files.
        let holders = self
            .authorities
            .offline
            .as_ref()
            .map_or(&[][..], |o| &o.keys);
        let valid = approvals
            .iter()
            .filter(|approval| holders.contains(&approval.key))
            .filter(|approval| approval.verify(&self.approver.chain, decision))
            .count();
        let needed = self.authorities.offline.as_ref().map_or(0, |o| o.threshold);
        needed.saturating_sub(valid)
    }

    fn report(&self, args: &HolderArgs, missing: usize) -> anyhow::Result<()> {
        if args.output.json {
            return output::print_json(&json!({ "file": args.file, "missing": missing }));
        }
        output::print(&match missing {
            0 => format!("{} is complete.\n", args.file.display()),
            1 => format!("{} needs 1 more holder.\n", args.file.display()),
            k => format!("{} needs {k} more holders.\n", args.file.display()),
        })
    }
}

fn appoint(args: &AppointArgs) -> anyhow::Result<()> {
    let holder = Holder::new(&args.holder)?;
    let file = &args.holder.file;
    let blank = Appointment {
        generation: args.generation,
        key: args.authority,
        approvals: Vec::new(),
    };
    let mut appointment = read_decision(file)?.unwrap_or_else(|| blank.clone());
    ensure!(
        appointment.decision() == blank.decision(),
        "{}: it appoints {} with generation {}; specify another file",
        file.display(),
        appointment.key,
        appointment.generation
    );
    let (key, chain) = (&args.holder.key, &holder.approver.chain);
    args.records.reserve_generation(key, chain, &appointment)?;
    let decision = appointment.decision();
    holder.approver.add(&decision, &mut appointment.approvals);
    write_decision(file, &appointment)?;
    holder.report(
        &args.holder,
        holder.missing(&decision, &appointment.approvals),
    )
}

fn accept_loss(args: &AcceptLossArgs) -> anyhow::Result<()> {
    let holder = Holder::new(&args.holder)?;
    let (decision, approvals) = holder.approver.accept_loss(args.epoch, &args.holder.file)?;
    holder.report(&args.holder, holder.missing(&decision, &approvals))
}

pub(crate) fn approve_restart(args: &ApproveRestartArgs) -> anyhow::Result<()> {
    let (args, records) = (&args.holder, &args.records);
    let holder = Holder::new(args)?;
    let mut signed = read_restart(&args.file)?;
    let decision = holder
        .approver
        .approve_restart(&mut signed, &args.file, records)?;
    output::note(&format!(
        "{} validators continue the chain above block {}; every later block is given up",
        signed.record.members.len(),
        signed.record.base_height
    ));

    holder.report(args, holder.missing(&decision, &signed.approvals))
}
