//! Approvals by offline keys and by owners: key files, records that are pending at a node, and
//! decisions that are passed from signer to signer as files.
//!
//! `axolotl authority` and `axolotl owner` differ in who may approve, and in what they print.

mod appointment;
mod file;
pub(crate) mod history;
mod key;
pub(crate) mod pending;
mod records;
mod review;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::Context;
use axolotl_client::{
    options::OutputArgs, output, password::PasswordArgs, table, wallet::store::create_exclusive,
};
use axolotl_common::{
    ApprovableDecision, Approval, Epoch, KeyPair, PublicKey, SignedRecord, key_file,
    membership::RecordKind, registry_api::PendingRecordReport,
};
use axolotl_ledger::ChainSpec;
use axolotl_service::user_file;
use axolotl_settings::SettingSources;
use clap::Args;
use serde_json::json;
use zeroize::Zeroizing;

pub(crate) use self::{
    appointment::AppointmentDraft,
    file::{read_approvals, read_decision, write_decision},
    key::SigningKey,
    review::VerifiedChange,
};
pub use self::{key::KeyArgs, pending::PendingArgs, records::RecordsArgs};

/// Arguments of `new-key`.
#[derive(Args, Clone, Debug)]
pub struct NewKeyArgs {
    /// File for the key; it must not exist.
    #[arg(id = "file", value_name = "FILE")]
    pub key_output_file: PathBuf,
    #[command(flatten)]
    output: OutputArgs,
}

/// Arguments of `changes`.
#[derive(Args, Clone, Debug)]
pub struct ChangesArgs {
    #[command(flatten)]
    pub(crate) pending_changes_source: PendingArgs,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

impl ChangesArgs {
    /// Prints the pending changes that `is_selected` accepts, or `text_if_none` if there are none.
    pub(crate) async fn show(
        &self,
        sources: &SettingSources,
        is_selected: fn(&PendingRecordReport) -> bool,
        text_if_none: &str,
    ) -> anyhow::Result<()> {
        let mut changes = self.pending_changes_source.open(sources)?.changes().await?;
        changes.retain(|change| is_selected(&change.report));

        if self.output.json {
            output::print_json(&changes)
        } else if changes.is_empty() {
            output::print(text_if_none)
        } else {
            let descriptions: Vec<_> = changes.iter().map(VerifiedChange::describe).collect();
            output::print(&descriptions.join("\n"))
        }
    }
}

/// Creates a key file. `public_key_facts` returns the lines to print for the public key.
pub(crate) fn new_key(
    args: &NewKeyArgs,
    public_key_facts: fn(PublicKey) -> Vec<(&'static str, String)>,
) -> anyhow::Result<()> {
    let key = KeyPair::generate();
    let text = Zeroizing::new(format!("{}\n", hex::encode(*key.seed())));
    create_exclusive(&args.key_output_file, text.as_bytes(), 0o600)?;

    let public = key.public();
    if args.output.json {
        return output::print_json(&json!({ "file": args.key_output_file, "public_key": public }));
    }
    let mut facts = vec![("Key file", args.key_output_file.display().to_string())];
    facts.extend(public_key_facts(public));
    output::print(&table::key_value_lines(&facts))
}

/// Reads an offline key or an authority key.
pub(crate) fn read_key(path: &Path) -> anyhow::Result<KeyPair> {
    read_key_with(path, &PasswordArgs::default())
}

/// Reads a key like [`read_key`], but may take the password from a file.
pub(crate) fn read_key_with(path: &Path, password: &PasswordArgs) -> anyhow::Result<KeyPair> {
    let name = || path.display().to_string();
    let text = Zeroizing::new(user_file::read(path).with_context(name)?);

    // Prompting for the password is acceptable, because the key's holder is at the terminal.
    let password = if key_file::is_encrypted(&text) {
        Some(password.existing(&name())?)
    } else {
        None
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

/// Returns a sentence on how many holders of offline keys, and the owners of how many seats, have
/// yet to sign a file.
pub(crate) fn still_missing(file: &Path, holders: usize, seats: usize) -> String {
    let plural = |count| if count == 1 { "" } else { "s" };
    let missing = [
        (holders > 0).then(|| format!("{holders} more holder{}", plural(holders))),
        (seats > 0).then(|| format!("the owner{0} of {seats} more seat{0}", plural(seats))),
    ];
    let missing = Vec::from_iter(missing.into_iter().flatten()).join(" and ");

    if missing.is_empty() {
        format!("{} is complete.\n", file.display())
    } else {
        format!("{} needs {missing}.\n", file.display())
    }
}

/// A key, and the chain whose decisions it approves in files.
pub(crate) struct Approver {
    pub(crate) spec: Arc<ChainSpec>,
    pub(crate) signing_key: SigningKey,
}

impl Approver {
    pub(crate) fn new(genesis: &Path, key: &KeyArgs) -> anyhow::Result<Self> {
        Ok(Self {
            spec: axolotl_genesis::read(genesis)?.0,
            signing_key: key.open()?,
        })
    }

    /// Returns how many holders of offline keys have yet to approve.
    pub(crate) fn missing_holders(
        &self,
        decision: &ApprovableDecision,
        approvals: &[Approval],
    ) -> usize {
        let approves = |key: &&PublicKey| {
            approvals.iter().any(|approval| {
                approval.signer_key == **key && approval.verify(&self.spec.chain, decision)
            })
        };
        let offline = self.spec.authorities.offline_keys.as_ref();
        offline.map_or(0, |offline| {
            offline
                .threshold
                .saturating_sub(offline.keys.iter().filter(approves).count())
        })
    }

    /// Approves the loss of data in an epoch, or only the loss of the timeline to `disown`. Returns
    /// the decision, and all approvals in the file.
    pub(crate) async fn accept_loss(
        &self,
        epoch: u64,
        disown: Option<u64>,
        file: &Path,
    ) -> anyhow::Result<(ApprovableDecision, Vec<Approval>)> {
        let epoch = Epoch(epoch);
        let decision = match disown.map(Epoch) {
            Some(timeline) => ApprovableDecision::Disown {
                epoch_in_force: epoch,
                disowned_timeline: timeline,
            },
            None => ApprovableDecision::DataLoss { lost_epoch: epoch },
        };

        let mut approvals = read_decision(file)?.unwrap_or_default();
        self.signing_key
            .approve(&self.spec.chain, &decision, &mut approvals)
            .await?;
        write_decision(file, &approvals)?;
        Ok((decision, approvals))
    }

    /// Approves a restart record, and writes it back to its file. Fails if this key has signed
    /// another record with the same number.
    pub(crate) async fn approve_restart(
        &self,
        signed: &mut SignedRecord,
        file: &Path,
        records: &RecordsArgs,
    ) -> anyhow::Result<ApprovableDecision> {
        let chain = &self.spec.chain;
        records.reserve_epoch(
            self.signing_key.path(),
            chain,
            signed.record.number,
            signed.record.hash(chain),
        )?;

        let decision = ApprovableDecision::Record {
            hash: signed.record.hash(chain),
        };
        self.signing_key
            .approve(chain, &decision, &mut signed.approvals)
            .await?;
        write_decision(file, signed)?;
        Ok(decision)
    }
}
