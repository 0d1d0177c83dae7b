//! Approvals by offline keys and by owners: key files, records that are pending at a node, and decisions that travel as files.
//!
//! `axolotl authority` and `axolotl owner` differ in who may approve, and in what they print.

mod records;

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_client::{
    json_rpc::JsonRpc,
    options::{OutputArgs, RpcArgs, advise},
    output,
    password::PasswordArgs,
    table,
    wallet::store::write_new,
};
use axolotl_common::{
    Approval, ChainId, ChainRef, Decision, Epoch, KeyPair, PublicKey, SignedRecord, key_file,
    membership::RecordKind,
    registry_api::{ChangeReport, NodeSelfStatus},
};
use axolotl_service::user_file;
use axolotl_settings::Sources;
use clap::Args;
use serde_json::json;
use zeroize::Zeroizing;

pub use self::records::RecordsArgs;
use crate::locate;

/// Arguments of `new-key`.
#[derive(Args, Clone, Debug)]
pub struct NewKeyArgs {
    /// File for the key; it must not exist.
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `changes`.
#[derive(Args, Clone, Debug)]
pub struct ChangesArgs {
    #[command(flatten)]
    pub(crate) rpc: RpcArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// Creates a key file; `shown` returns the line with its public key.
pub(crate) fn new_key(
    args: &NewKeyArgs,
    shown: fn(PublicKey) -> (&'static str, String),
) -> anyhow::Result<()> {
    let key = KeyPair::generate();
    let text = Zeroizing::new(format!("{}\n", hex::encode(*key.seed())));
    write_new(&args.file, text.as_bytes(), 0o600)?;
    let public = key.public();
    match args.output.json {
        true => output::print_json(&json!({ "file": args.file, "public_key": public })),
        false => output::print(&table::facts(&[
            ("Key file", args.file.display().to_string()),
            shown(public),
        ])),
    }
}

/// Reads an offline key or an authority key.
pub(crate) fn read_key(path: &Path) -> anyhow::Result<KeyPair> {
    read_key_with(path, &PasswordArgs::default())
}

/// As [`read_key`]; the password may lie in a file.
pub(crate) fn read_key_with(path: &Path, password: &PasswordArgs) -> anyhow::Result<KeyPair> {
    let name = || path.display().to_string();
    let text = Zeroizing::new(user_file::read(path).with_context(name)?);
    // An encrypted key is asked for its password: its holder sits at the terminal.
    let password = match key_file::is_encrypted(&text) {
        true => Some(password.existing(&name())?),
        false => None,
    };
    let password = password.as_ref().map(|password| password.as_str());
    key_file::read(&text, password).with_context(name)
}

/// Reads the record of a restart.
pub(crate) fn read_restart(file: &Path) -> anyhow::Result<SignedRecord> {
    let signed: Option<SignedRecord> = read_decision(file)?;
    let signed = signed.filter(|signed| signed.record.kind == RecordKind::Restart);
    signed.with_context(|| {
        format!(
            "{}: it is not a restart record; specify the file that `axolotl snapshot restart sign` wrote",
            file.display()
        )
    })
}

/// Reads what an earlier holder wrote.
pub(crate) fn read_decision<T: serde::de::DeserializeOwned>(
    path: &Path,
) -> anyhow::Result<Option<T>> {
    let name = || path.display().to_string();
    match user_file::read(path).map(String::into_bytes) {
        Ok(text) => Ok(Some(serde_json::from_slice(&text).with_context(name)?)),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error).with_context(name),
    }
}

pub(crate) fn write_decision(path: &Path, decision: &impl serde::Serialize) -> anyhow::Result<()> {
    let text = format!("{}\n", serde_json::to_string_pretty(decision)?);
    fs::write(path, text).with_context(|| path.display().to_string())
}

/// The records that wait for approvals at a node.
pub(crate) struct Pending {
    node: JsonRpc,
    chain: Option<ChainRef>,
    pub(crate) changes: Vec<ChangeReport>,
}

impl Pending {
    pub(crate) async fn at(rpc: &RpcArgs, sources: &Sources) -> anyhow::Result<Self> {
        let node = locate::rpc(rpc, sources)?;
        let status = node.call("axolotl_status", json!([])).await;
        let status: NodeSelfStatus = serde_json::from_value(status.map_err(advise)?)?;
        let chain = status.chain_id.map(ChainId).zip(status.genesis_hash);
        Ok(Self {
            node,
            chain: chain.map(|(id, genesis)| ChainRef { id, genesis }),
            changes: status.changes,
        })
    }

    /// Approves one of them. The node passes the approval on.
    pub(crate) async fn approve(
        &self,
        change: &ChangeReport,
        key: &KeyPair,
    ) -> anyhow::Result<Approval> {
        let chain = self.chain.context("the node knows no chain yet")?;
        let approval = Approval::new(
            &chain,
            &Decision::Record {
                hash: change.record,
            },
            key,
        );
        let taken = self
            .node
            .call("axolotl_approveChange", json!([change.record, [approval]]))
            .await;
        ensure!(
            taken.map_err(advise)? == true,
            "approval of epoch {}: the node is busy; try again, or specify another with --rpc",
            change.epoch
        );
        Ok(approval)
    }
}

/// A key, and the chain whose decisions it approves in files.
pub(crate) struct Approver {
    pub(crate) chain: ChainRef,
    pub(crate) key: KeyPair,
    key_file: PathBuf,
}

impl Approver {
    pub(crate) fn new(chain: ChainRef, key_file: &Path) -> anyhow::Result<Self> {
        Ok(Self {
            chain,
            key: read_key(key_file)?,
            key_file: key_file.to_owned(),
        })
    }

    /// Adds an approval in the place of an earlier one of this key: nodes expect one of each key at most.
    pub(crate) fn add(&self, decision: &Decision, approvals: &mut Vec<Approval>) {
        approvals.retain(|earlier| earlier.key != self.key.public());
        approvals.push(Approval::new(&self.chain, decision, &self.key));
    }

    /// Accepts data loss in an epoch. Returns the decision, and all approvals in the file.
    pub(crate) fn accept_loss(
        &self,
        epoch: u64,
        file: &Path,
    ) -> anyhow::Result<(Decision, Vec<Approval>)> {
        let decision = Decision::DataLoss {
            epoch: Epoch(epoch),
        };
        let mut approvals = read_decision(file)?.unwrap_or_default();
        self.add(&decision, &mut approvals);
        write_decision(file, &approvals)?;
        Ok((decision, approvals))
    }

    /// Approves a restart, unless this key has signed another record with its number, and writes it back to its file.
    pub(crate) fn approve_restart(
        &self,
        signed: &mut SignedRecord,
        file: &Path,
        records: &RecordsArgs,
    ) -> anyhow::Result<Decision> {
        records.reserve_epoch(&self.key_file, &self.chain, &signed.record)?;
        let decision = Decision::Record {
            hash: signed.record.hash(&self.chain),
        };
        self.add(&decision, &mut signed.approvals);
        write_decision(file, signed)?;
        Ok(decision)
    }
}
