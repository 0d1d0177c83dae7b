//! `axolotl snapshot restart`: continues a chain from a snapshot file after all of its validators
//! are lost.
//!
//! The authority signs a *restart record*, which names the new validators. Its rules are in
//! [`axolotl_common::recovery::restart`], and [`Chain`] activates it.

pub(crate) mod limits;

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use axolotl_chain::{Chain, GenesisState, RecordActivation};
use axolotl_client::{
    options::OutputArgs,
    output::{self, UsageError},
    table,
    wallet::store::create_exclusive,
};
use axolotl_common::PublicKey;
use axolotl_common::{
    Appointment, Epoch, Hash, Height, Member, SignedRecord,
    genesis::GenesisDocument,
    membership::{MAX_EPOCH_STEP, RecordKind, check_members},
    owners::{
        Endorsement, OwnedSeat, Ownership, SeatEntitlement, check_succession, complete_charter,
    },
    recovery::{ChainRestartFault, find_reused_validator, restart_record},
    registry_api::EndorsementRequest,
    short_form::SignatureForm,
};
use axolotl_genesis::read_validator;
use axolotl_ledger::ChainSpec;
use axolotl_registry::signing::AuthorityKeyLocation;
use axolotl_registry_server::config::SigningArgs;
use axolotl_service::user_file;
use axolotl_storage::{DataDir, DiskAccess};
use clap::{Args, Subcommand};
use serde_json::json;

use super::{chain_spec_of, open_chain};
use crate::{
    approvals::read_key,
    keys::{KeyPasswordArgs, check_data_dir},
    local::old_site,
};

/// Steps of a restart.
#[derive(Subcommand, Clone, Debug)]
pub enum RestartCommand {
    /// Specify the new validator set and sign the restart record.
    ///
    /// Blocks after the snapshot and all their transactions are permanently discarded, and the chain records the loss.
    /// Do this only if no quorum of the old validators can be restored with their data directories.
    #[command(after_help = "Example:
  axolotl snapshot restart sign restart.json --data-dir data --authority-key authority_key --accept-data-loss \\
    --validator node1,0xKEY,0xVOLUME --validator node2,0xKEY,0xVOLUME
`axolotl keys show` prints the line of each validator. Where the genesis names offline keys, their holders then approve
the record: axolotl authority approve-restart")]
    Sign(Box<SignArgs>),
    /// Apply the restart record to a new node's data directory, before its first start.
    #[command(after_help = "Example, on each machine:
  axolotl snapshot import --genesis genesis.json --data-dir data chain.snapshot
  axolotl snapshot restart apply --data-dir data restart.json")]
    Apply(ApplyArgs),
}

/// Arguments of `axolotl snapshot restart sign`.
#[derive(Args, Clone, Debug)]
pub struct SignArgs {
    /// File for the record; it must not exist.
    #[arg(id = "file", value_name = "FILE")]
    pub restart_record_output_file: PathBuf,
    /// Data directory of one new node, into which the snapshot was imported. The chain continues above its last block.
    #[arg(long, env = "DATA_DIR", default_value = "data", value_name = "DIR")]
    pub data_dir: PathBuf,
    #[command(flatten)]
    pub(super) password: KeyPasswordArgs,
    /// A new validator: label, public key and volume ID. Repeat for each; none may have the key or the volume of an
    /// earlier validator.
    #[arg(long = "validator", required = true, value_name = "LABEL,KEY,VOLUME", value_parser = read_validator)]
    #[arg(id = "validators")]
    pub new_validators: Vec<Member>,
    /// On a chain with owners: a file that `axolotl owner endorse --out` wrote. Repeat for each validator.
    #[arg(id = "endorsements", long = "endorsement", value_name = "FILE")]
    pub owner_endorsement_files: Vec<PathBuf>,
    /// File with the authority key of the chain, unless AUTHORITY_COMMAND signs.
    #[arg(id = "authority_key", long = "authority-key", value_name = "FILE")]
    pub authority_key_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) authority_signing_program: SigningArgs,
    /// Appointment of the authority key, if it is not the one in the genesis: see `axolotl authority appoint`.
    #[arg(id = "appointment", long = "appointment", value_name = "FILE")]
    pub authority_appointment_file: Option<PathBuf>,
    /// Number of the new epoch. A second restart from one snapshot needs one above the last that the first reached.
    #[arg(id = "epoch", long = "epoch", value_name = "N")]
    pub new_epoch: Option<u64>,
    /// JSON-RPC address of an old validator or gateway; repeat for each. Nothing is signed while one responds, or a node of the
    /// chain runs on this machine.
    #[arg(id = "old_node", long = "old-node", value_name = "URL")]
    pub old_node_rpc_urls: Vec<String>,
    /// Accept the loss of all blocks after the snapshot.
    #[arg(long)]
    pub accept_data_loss: bool,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

/// Arguments of `axolotl snapshot restart apply`.
#[derive(Args, Clone, Debug)]
pub struct ApplyArgs {
    /// File with the record.
    #[arg(id = "file", value_name = "FILE")]
    pub restart_record_file: PathBuf,
    /// Data directory into which the snapshot was imported; its node must be stopped.
    #[arg(long, env = "DATA_DIR", default_value = "data", value_name = "DIR")]
    pub data_dir: PathBuf,
    #[command(flatten)]
    pub(super) password: KeyPasswordArgs,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

/// Runs a step of a restart.
///
/// # Errors
/// When the record is not valid for the chain, or a file cannot be read or written.
pub(super) fn run(command: &RestartCommand) -> anyhow::Result<()> {
    match command {
        RestartCommand::Sign(args) => tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(sign(args)),
        RestartCommand::Apply(args) => apply(args),
    }
}

/// Opens the chain of a stopped node.
fn open(path: &Path, password: &KeyPasswordArgs) -> anyhow::Result<(DataDir, Chain)> {
    check_data_dir(path)?;
    let dir = password.open(path)?;
    let head = dir.genesis_head()?.with_context(|| {
        format!(
            "{}: it holds no chain; import the snapshot into it first",
            path.display()
        )
    })?;

    let accounts = GenesisState::File(dir.genesis_path());
    let chain = open_chain(path, chain_spec_of(&head)?, accounts, DiskAccess::ReadWrite)?;
    Ok((dir, chain))
}

/// Closes a chain, so that its node starts as after an orderly stop.
fn close(dir: &DataDir, chain: &Chain) -> anyhow::Result<()> {
    chain.close()?;
    if dir.was_stopped() {
        dir.mark_stopped()?;
    }
    Ok(())
}

/// Reads a JSON file.
pub(crate) fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> anyhow::Result<T> {
    let name = || path.display().to_string();
    let text = user_file::read(path).with_context(name)?.into_bytes();
    serde_json::from_slice(&text).with_context(name)
}

/// Reads a file that `owner endorse` or `revoke` wrote.
pub(crate) fn read_endorsement_request(file: &Path) -> anyhow::Result<EndorsementRequest> {
    read_json(file)
        .context("expected a file that `axolotl owner endorse --out` or `revoke --out` wrote")
}

/// Reads a file that `owner endorse` wrote.
pub(crate) fn read_endorsement(file: &Path) -> anyhow::Result<Endorsement> {
    match read_endorsement_request(file)? {
        EndorsementRequest::Endorse(endorsement) => Ok(endorsement),
        EndorsementRequest::Revoke(_) => {
            bail!("{}: a revocation, not an endorsement", file.display())
        }
    }
}

/// Opens the chain of a stopped node for reading.
pub(crate) fn read_chain(path: &Path, password: &KeyPasswordArgs) -> anyhow::Result<Chain> {
    let (dir, chain) = open(path, password)?;
    close(&dir, &chain)?;
    Ok(chain)
}

/// Fails unless the operator accepted the loss of the blocks above `base`.
fn confirm_loss(is_accepted: bool, base: Height) -> Result<(), UsageError> {
    if is_accepted {
        return Ok(());
    }

    Err(UsageError(format!(
        "the chain would continue above block {base}, and every later block would be permanently lost; \
         if that is what you want, add --accept-data-loss"
    )))
}

/// Checks that a key may sign the records of a chain.
pub(crate) fn check_authority(
    spec: &ChainSpec,
    owners: Option<&Ownership>,
    key: PublicKey,
    appointment: Option<&Appointment>,
) -> anyhow::Result<()> {
    check_authority_in(&spec.genesis, owners, key, appointment)
}

/// Works like [`check_authority`] where only the genesis document is at hand.
pub(crate) fn check_authority_in(
    genesis: &GenesisDocument,
    owners: Option<&Ownership>,
    key: PublicKey,
    appointment: Option<&Appointment>,
) -> anyhow::Result<()> {
    let authorities = genesis.axolotl().authorities();
    let authority = authorities.appointed_authority(&genesis.chain(), owners, appointment);
    ensure!(
        authority.is_some_and(|authority| authority.key == key),
        "{key} is not the authority key of this chain; name that key, or its appointment with --appointment"
    );
    Ok(())
}

/// The operator's choices for a restart.
pub(crate) struct RestartChoices {
    pub(crate) new_validators: Vec<Member>,
    pub(crate) endorsements: Vec<Endorsement>,
    pub(crate) new_epoch: Option<u64>,
    pub(crate) appointment: Option<Appointment>,
}

impl RestartChoices {
    /// Signs the record that continues `chain` above its head.
    pub(crate) async fn sign(
        self,
        chain: &Chain,
        key: &AuthorityKeyLocation,
    ) -> anyhow::Result<SignedRecord> {
        let head = chain.head();
        let base = (head.height(), Hash(head.hash.0));
        let mut record = restart_record(&head.next_block_validators, base, self.new_validators);
        if let Some(number) = self.new_epoch {
            record.number = Epoch(number);
        }

        let number = record.number;
        let head_epoch = head.next_block_validators.epoch();
        ensure!(
            number > head_epoch && number.0 - head_epoch.0 <= MAX_EPOCH_STEP,
            "epoch {number}: it must be above {head_epoch}, by at most {MAX_EPOCH_STEP}"
        );
        check_members(&record)?;
        if let Some(old) = find_reused_validator(&record.members, &chain.validator_sets()) {
            bail!(ChainRestartFault::OldValidator(old.node_id.clone()));
        }

        // On a chain with owners, the owners stay, and each new validator needs an endorsement.
        if let Some(ownership) = head.next_block_validators.ownership() {
            let seat = |member| endorsed_seat(ownership, &self.endorsements, member);
            record.ownership = Some(Box::new(Ownership {
                owners: ownership.owners.clone(),
                charter: ownership.charter.clone(),
                governance: None,
                seats: record
                    .members
                    .iter()
                    .map(seat)
                    .collect::<anyhow::Result<_>>()?,
            }));
        }
        complete_charter(
            &mut record,
            head.next_block_validators.ownership(),
            self.appointment.as_ref(),
        );
        record.link_to_governance_of(&head.next_block_validators);
        check_succession(&chain.spec().chain, &head.next_block_validators, &record)?;

        // Sign in the form (short or full) that the chain's parameters specify. The registry learns
        // from this signature which form the chain uses.
        let form = SignatureForm::short_if(chain.params()?.newest().authority_signs_short_form);
        let message = record.signable(&chain.spec().chain).bytes(form);
        let signature = match key {
            AuthorityKeyLocation::Here(key) => key.sign(&message),
            AuthorityKeyLocation::Outside(command) => command.sign(&message).await?,
        };
        Ok(SignedRecord {
            authority_appointment: self.appointment.map(Box::new),
            ..record.with_signature(signature)
        })
    }
}

/// Returns the seat of a new validator, whose owner is the one that endorsed it.
fn endorsed_seat(
    ownership: &Ownership,
    endorsements: &[Endorsement],
    member: &Member,
) -> anyhow::Result<OwnedSeat> {
    let seat = endorsements
        .iter()
        .filter(|endorsement| endorsement.node_key == member.public_key)
        .find_map(|endorsement| {
            Some(OwnedSeat {
                owner: ownership
                    .owner_with_key(&endorsement.owner_key)?
                    .name
                    .clone(),
                entitlement: SeatEntitlement::Endorsed(endorsement.signature),
            })
        });

    seat.with_context(|| {
        format!(
            "{}: the seats of this chain have owners, and none has endorsed this node; pass its endorsement to \
             `axolotl snapshot restart sign --endorsement` (docs/consortium.md)",
            member.node_id
        )
    })
}

/// Activates a restart record in a data directory. Returns whether the record was new there.
pub(crate) fn activate(
    path: &Path,
    password: &KeyPasswordArgs,
    signed: &SignedRecord,
) -> anyhow::Result<bool> {
    let (dir, chain) = open(path, password)?;
    let activated = chain.recovery().activate(signed, None);
    close(&dir, &chain)?;
    Ok(matches!(activated?, RecordActivation::TookEffect { .. }))
}

async fn sign(args: &SignArgs) -> anyhow::Result<()> {
    let (key, key_source) = match (
        &args.authority_key_file,
        args.authority_signing_program.command(),
    ) {
        (Some(file), _) => (
            AuthorityKeyLocation::Here(read_key(file)?),
            file.display().to_string(),
        ),
        (None, Some(command)) => (
            AuthorityKeyLocation::Outside(command),
            "AUTHORITY_PUBLIC_KEY".to_owned(),
        ),
        (None, None) => bail!(UsageError(
            "specify --authority-key, or --authority-command and --authority-public-key".to_owned()
        )),
    };

    let restart = RestartChoices {
        new_validators: args.new_validators.clone(),
        endorsements: args
            .owner_endorsement_files
            .iter()
            .map(|file| read_endorsement(file))
            .collect::<anyhow::Result<_>>()?,
        new_epoch: args.new_epoch,
        appointment: args
            .authority_appointment_file
            .as_deref()
            .map(read_json)
            .transpose()?,
    };

    let chain = read_chain(&args.data_dir, &args.password)?;
    let head = chain.head();
    let spec = chain.spec();
    let base_height = head.height();
    let base_hash = Hash(head.hash.0);

    confirm_loss(args.accept_data_loss, base_height)?;
    check_authority(
        spec,
        head.next_block_validators.ownership(),
        key.public(),
        restart.appointment.as_ref(),
    )
    .context(key_source)?;
    old_site::ensure_no_survivors(spec.chain.genesis_hash, &args.old_node_rpc_urls, &[], None)
        .await?;
    old_site::warn_if_unnamed(&args.old_node_rpc_urls);

    let signed = restart.sign(&chain, &key).await?;
    let number = signed.record.number;
    let text = format!("{}\n", serde_json::to_string_pretty(&signed)?);
    create_exclusive(&args.restart_record_output_file, text.as_bytes(), 0o644)?;

    // Report which approvals the record still needs.
    let offline_keys = spec.authorities.offline_keys.as_ref();
    let missing_holders = offline_keys.map_or(0, |keys| keys.threshold);
    let missing_seats = head
        .next_block_validators
        .ownership()
        .map_or(0, Ownership::supermajority);
    if args.output.json {
        return output::print_json(&json!({
            "file": args.restart_record_output_file,
            "epoch": number,
            "height": base_height,
            "block_hash": base_hash,
            "missing": missing_holders,
            "missing_seats": missing_seats,
        }));
    }

    let holders =
        format!("axolotl authority approve-restart, by {missing_holders} holders of offline keys");
    let owners = format!("axolotl owner approve-restart, by the owners of {missing_seats} seats");
    let next = match (missing_holders, missing_seats) {
        (0, 0) => "axolotl snapshot restart apply, on each new machine".to_owned(),
        (_, 0) => holders,
        (0, _) => owners,
        _ => format!("{holders}; {owners}"),
    };
    output::print(&table::key_value_lines(&[
        (
            "Record",
            args.restart_record_output_file.display().to_string(),
        ),
        (
            "Continues above block",
            format!("{base_height} {base_hash}"),
        ),
        ("Epoch", number.to_string()),
        ("Next", next),
    ]))
}

fn apply(args: &ApplyArgs) -> anyhow::Result<()> {
    let name = || args.restart_record_file.display().to_string();
    let signed: SignedRecord = read_json(&args.restart_record_file)?;
    let record = &signed.record;
    ensure!(
        record.kind == RecordKind::Restart,
        "{}: it contains a different record; specify the file that `axolotl snapshot restart sign` wrote",
        name()
    );
    let is_new = activate(&args.data_dir, &args.password, &signed).with_context(name)?;

    let node = DataDir::identity(&args.data_dir)?;
    let is_validator = record
        .members
        .iter()
        .any(|member| member.public_key == node.public_key && member.volume_id == node.volume_id);
    if args.output.json {
        return output::print_json(&json!({
            "data_dir": args.data_dir,
            "epoch": record.number,
            "height": record.starts_after_height,
            "new": is_new,
            "validator": is_validator,
        }));
    }

    let role = if is_validator {
        "a validator of the new epoch"
    } else {
        "not a validator: the record does not name its key and volume"
    };
    output::print(&table::key_value_lines(&[
        ("Data directory", args.data_dir.display().to_string()),
        (
            "Continues above block",
            record.starts_after_height.to_string(),
        ),
        ("Epoch", record.number.to_string()),
        ("Its node", role.to_owned()),
    ]))
}
