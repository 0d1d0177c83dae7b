//! `axolotl owner`: what an organisation does with the key that owns its seats.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, bail, ensure};
use axolotl_client::{
    options::{OutputArgs, RegistryArgs, RpcArgs},
    output, table,
};
use axolotl_common::{
    Hash, Member, NodeId, PublicKey,
    owners::{Endorsement, Revocation, Share},
    registry_api::{ChangeReport, EndorsementRequest, Notice, SeatReport},
};
use axolotl_genesis::{read_node_key, read_validator};
use axolotl_settings::Sources;
use clap::{Args, Subcommand};
use serde_json::json;

use super::{
    approvals::{
        Approver, ChangesArgs, NewKeyArgs, Pending, RecordsArgs, new_key, read_key, read_restart,
    },
    locate,
    snapshot::restart::read_json,
};

/// Arguments of `axolotl owner`.
#[derive(Args, Clone, Debug)]
pub struct OwnerArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: OwnerCommand,
}

/// What can be done with an owner key.
#[derive(Subcommand, Clone, Debug)]
pub enum OwnerCommand {
    /// Create an owner key. Keep the file away from the nodes; the public key goes into the genesis.
    NewKey(NewKeyArgs),
    /// Allow a node to join without a token, and to take one of your seats.
    #[command(after_help = "Examples (`axolotl keys show` prints LABEL,KEY,VOLUME):
  axolotl owner endorse node6,0xKEY,0xVOLUME --key owner.key --genesis genesis.json
  axolotl owner endorse node6,0xKEY,0xVOLUME --key owner.key --genesis genesis.json --out node6.json    # offline")]
    Endorse(EndorseArgs),
    /// Permanently bar a node key from your seats. A validator is replaced as soon as you have a spare.
    Revoke(RevokeArgs),
    /// Send the registry an endorsement or a revocation that was signed with --out.
    Submit(SubmitArgs),
    /// Show the changes that are waiting for the owners' approval. Ask a node of your own.
    Changes(ChangesArgs),
    /// Approve a change that `changes` shows.
    Approve(ApproveArgs),
    /// Accept that blocks may be lost, so that the chain can continue after the loss of a quorum. Each owner adds an approval to
    /// the same file.
    AcceptLoss(AcceptLossArgs),
    /// Approve that new validators continue the chain from a snapshot. Each owner adds an approval to the record.
    ApproveRestart(ApproveRestartArgs),
}

/// An owner key, and the chain for which it signs.
#[derive(Args, Clone, Debug)]
pub struct SignerArgs {
    /// File with the owner key.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Genesis document of the chain; every node keeps it as genesis.json.
    #[arg(long, env = "GENESIS_FILE", value_name = "FILE")]
    genesis: PathBuf,
}

impl SignerArgs {
    fn read(&self) -> anyhow::Result<Approver> {
        Approver::new(axolotl_genesis::read(&self.genesis)?.0.chain, &self.key)
    }
}

/// Where a signed decision about a node goes.
#[derive(Args, Clone, Debug)]
pub struct DeliveryArgs {
    /// Write the signature to this file for `axolotl owner submit`, instead of sending it to the registry.
    #[arg(long, value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `endorse`.
#[derive(Args, Clone, Debug)]
pub struct EndorseArgs {
    /// The node: label, public key and volume ID.
    #[arg(value_name = "LABEL,KEY,VOLUME", value_parser = read_validator)]
    node: Member,
    #[command(flatten)]
    signer: SignerArgs,
    #[command(flatten)]
    delivery: DeliveryArgs,
}

/// Arguments of `revoke`.
#[derive(Args, Clone, Debug)]
pub struct RevokeArgs {
    /// Public key or peer ID of the node; `axolotl nodes --json` shows the peer ID.
    #[arg(value_name = "NODE_KEY", value_parser = read_node_key)]
    node: PublicKey,
    #[command(flatten)]
    signer: SignerArgs,
    #[command(flatten)]
    delivery: DeliveryArgs,
}

/// Arguments of `submit`.
#[derive(Args, Clone, Debug)]
pub struct SubmitArgs {
    /// File that `endorse` or `revoke` wrote.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    registry: RegistryArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `approve`.
#[derive(Args, Clone, Debug)]
pub struct ApproveArgs {
    /// Hash of the record that you have reviewed. An epoch number would not do: the registry can sign two records with one.
    #[arg(value_name = "RECORD")]
    record: Hash,
    /// File with the owner key.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    #[command(flatten)]
    rpc: RpcArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `accept-loss`.
#[derive(Args, Clone, Debug)]
pub struct AcceptLossArgs {
    /// Epoch that lost its quorum, as `axolotl status` shows it.
    #[arg(long, value_name = "N")]
    epoch: u64,
    /// File with the approvals for `axolotl recover`: created by the first signer, completed by the others.
    #[arg(long, value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    signer: SignerArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `approve-restart`.
#[derive(Args, Clone, Debug)]
pub struct ApproveRestartArgs {
    /// File that `axolotl snapshot restart sign` wrote.
    #[arg(long, value_name = "FILE")]
    file: PathBuf,
    #[command(flatten)]
    signer: SignerArgs,
    #[command(flatten)]
    records: RecordsArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Runs a command of `axolotl owner`.
///
/// # Errors
/// When a file cannot be read or written, the key is not an owner's, or the registry or the node refuses.
pub async fn run(args: OwnerArgs, sources: &Sources) -> anyhow::Result<ExitCode> {
    match args.command {
        OwnerCommand::NewKey(args) => {
            new_key(&args, |key| ("Owner key", key.to_string()))?;
        }
        OwnerCommand::Endorse(args) => {
            let Approver { chain, key, .. } = args.signer.read()?;
            let endorsement = Endorsement::new(&chain, &args.node, &key);
            deliver(
                EndorsementRequest::Endorse(endorsement),
                &args.delivery,
                sources,
            )
            .await?;
        }
        OwnerCommand::Revoke(args) => {
            let Approver { chain, key, .. } = args.signer.read()?;
            let revocation = Revocation::new(&chain, args.node, &key);
            deliver(
                EndorsementRequest::Revoke(revocation),
                &args.delivery,
                sources,
            )
            .await?;
        }
        OwnerCommand::Submit(args) => {
            submit(
                read_signed(&args.file)?,
                &args.registry,
                &args.output,
                sources,
            )
            .await?;
        }
        OwnerCommand::Changes(args) => changes(&args, sources).await?,
        OwnerCommand::Approve(args) => approve(&args, sources).await?,
        OwnerCommand::AcceptLoss(args) => accept_loss(&args)?,
        OwnerCommand::ApproveRestart(args) => approve_restart(&args)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Reads a file that `endorse` or `revoke` wrote.
pub(crate) fn read_signed(file: &Path) -> anyhow::Result<EndorsementRequest> {
    read_json(file)
        .context("expected a file that `axolotl owner endorse --out` or `revoke --out` wrote")
}

async fn deliver(
    request: EndorsementRequest,
    to: &DeliveryArgs,
    sources: &Sources,
) -> anyhow::Result<()> {
    let Some(file) = &to.out else {
        return submit(request, &to.registry, &to.output, sources).await;
    };
    let text = format!("{}\n", serde_json::to_string_pretty(&request)?);
    axolotl_client::wallet::store::write_new(file, text.as_bytes(), 0o644)?;
    match to.output.json {
        true => output::print_json(&json!({ "file": file })),
        false => output::print(&format!(
            "Signed, and not in effect yet. Next: axolotl owner submit {}\n",
            file.display()
        )),
    }
}

async fn submit(
    request: EndorsementRequest,
    to: &RegistryArgs,
    format: &OutputArgs,
    sources: &Sources,
) -> anyhow::Result<()> {
    let registry = locate::registry(to, sources)?;
    let answer = registry.post("/endorsements", &request).await?;
    let decided: Notice = registry.whole(answer).await?.json()?;
    match format.json {
        true => output::print_json(&decided),
        false => output::print(&format!("{}\n", decided.message)),
    }
}

async fn changes(args: &ChangesArgs, sources: &Sources) -> anyhow::Result<()> {
    let mut changes = Pending::at(&args.rpc, sources).await?.changes;
    changes.retain(|change| !change.deciders.is_empty());
    if args.output.json {
        return output::print_json(&changes);
    }
    if changes.is_empty() {
        return output::print("No change is waiting for the owners.\n");
    }
    let described: Vec<String> = changes.iter().map(describe).collect();
    output::print(&described.join("\n"))
}

/// Returns everything that an owner agrees to by approving a record.
fn describe(change: &ChangeReport) -> String {
    let labels = |nodes: &[NodeId]| {
        nodes
            .iter()
            .map(NodeId::as_str)
            .collect::<Vec<_>>()
            .join(", ")
    };
    let waits_for = change.waits_for.as_ref();
    let mut facts = vec![
        ("Record", change.record.to_string()),
        ("Epoch", change.epoch.to_string()),
        ("Gain a seat", labels(&change.gains)),
        ("Lose their seat", labels(&change.loses)),
        (
            "Fork",
            change.fork.map(|fork| fork.to_string()).unwrap_or_default(),
        ),
        (
            "Parameters",
            change
                .params
                .as_ref()
                .map(ToString::to_string)
                .unwrap_or_default(),
        ),
        (
            "Waits for",
            waits_for.map(|why| why.message.clone()).unwrap_or_default(),
        ),
    ];
    facts.retain(|(_, value)| !value.is_empty());
    let row = |share: &Share, state: &str| {
        [
            share.name.to_string(),
            share.key.to_string(),
            share.seats.to_string(),
            state.to_owned(),
        ]
        .map(table::plain)
    };
    let named = |shares: &'_ [Share], share: &Share| {
        shares
            .iter()
            .find(|other| other.name == share.name)
            .cloned()
    };
    let after = change.owners.iter().map(|share| {
        let state = match named(&change.deciders, share) {
            _ if change.first_owners => "new".to_owned(),
            None => "new".to_owned(),
            Some(before) if before.key != share.key => "new key".to_owned(),
            Some(before) if before.seats != share.seats => format!("had {}", before.seats),
            Some(_) => String::new(),
        };
        row(share, &state)
    });
    let removed = change
        .deciders
        .iter()
        .filter(|share| named(&change.owners, share).is_none());
    let rows: Vec<_> = after
        .chain(removed.map(|share| row(share, "removed")))
        .collect();
    let owners = table::render(["OWNER", "KEY", "SEATS", "CHANGE"], &rows, false);
    let seat = |seat: &SeatReport| {
        [
            seat.owner.to_string(),
            seat.node_id.to_string(),
            seat.public_key.to_string(),
        ]
        .map(table::plain)
    };
    let rows: Vec<_> = change.seats.iter().map(seat).collect();
    let seats = table::render(["SEAT OF", "NODE", "NODE KEY"], &rows, false);
    format!("{}\n{owners}\n{seats}", table::facts(&facts))
}

async fn approve(args: &ApproveArgs, sources: &Sources) -> anyhow::Result<()> {
    let key = read_key(&args.key)?;
    let pending = Pending::at(&args.rpc, sources).await?;
    let record = args.record;
    let Some(change) = pending
        .changes
        .iter()
        .find(|change| change.record == record)
    else {
        bail!(
            "record {record} is not pending at this node; `axolotl owner changes` lists those that are"
        );
    };
    let Some(owner) = change
        .deciders
        .iter()
        .find(|owner| owner.key == key.public())
    else {
        bail!(
            "{}: not the key of an owner who decides about this record",
            args.key.display()
        );
    };
    let approval = pending.approve(change, &key).await?;
    match args.output.json {
        true => output::print_json(
            &json!({ "record": record, "owner": owner.name, "approval": approval }),
        ),
        false => output::print(&format!(
            "{}\nApproved by {}. `axolotl owner changes` shows what is still missing.\n",
            describe(&ChangeReport {
                waits_for: None,
                ..change.clone()
            }),
            owner.name
        )),
    }
}

fn accept_loss(args: &AcceptLossArgs) -> anyhow::Result<()> {
    let (_, approvals) = args.signer.read()?.accept_loss(args.epoch, &args.file)?;
    // The owners of that epoch are not in the genesis if they have changed since.
    match args.output.json {
        true => output::print_json(&json!({ "file": args.file, "approvals": approvals.len() })),
        false => output::print(&format!(
            "Approvals in {}: {}. POST /recover needs those of the owners of more than two thirds of the seats.\n",
            args.file.display(),
            approvals.len()
        )),
    }
}

fn approve_restart(args: &ApproveRestartArgs) -> anyhow::Result<()> {
    let approver = args.signer.read()?;
    let mut signed = read_restart(&args.file)?;
    let ownership = signed
        .record
        .ownership
        .clone()
        .context("the chain of this record has no owners")?;
    ensure!(
        ownership.owner_with(&approver.key.public()).is_some(),
        "{}: not the key of an owner in {}",
        args.signer.key.display(),
        args.file.display()
    );
    approver.approve_restart(&mut signed, &args.file, &args.records)?;
    let base = signed.record.base_height;
    output::note(&format!(
        "every block above {base} is given up, and the seats are these:"
    ));
    for Share { name, key, seats } in ownership.shares() {
        output::note(&format!("  {name} {key}: {seats}"));
    }
    for (member, seat) in signed.record.members.iter().zip(&ownership.seats) {
        output::note(&format!(
            "  {} {} takes a seat of {}",
            member.node_id, member.public_key, seat.owner
        ));
    }

    // A restart may change the shares, and those of the snapshot count: `snapshot restart apply` decides.
    let approves = |share: &Share| {
        signed
            .approvals
            .iter()
            .any(|approval| approval.key == share.key)
    };
    let approving: Vec<_> = ownership
        .shares()
        .into_iter()
        .filter(approves)
        .map(|share| share.name)
        .collect();
    if args.output.json {
        return output::print_json(&json!({ "file": args.file, "approved_by": approving }));
    }
    let names: Vec<String> = approving.iter().map(ToString::to_string).collect();
    output::print(&format!(
        "Approved by {}. `axolotl snapshot restart apply` needs the owners of more than two thirds of the seats.\n",
        names.join(", ")
    ))
}
