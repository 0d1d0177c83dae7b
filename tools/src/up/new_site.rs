//! Stages new validators and their registry, which continue a lost chain from a snapshot (decision 20).
//!
//! Once the restart record is signed, a repeated command resumes with the same keys, so approvals of the record stay valid.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use axolotl_common::{
    Appointment, Hash, KeyPair, Member, NodeId, SignedRecord, key_file,
    recovery::{RestartFault, check_restart},
};
use axolotl_ledger::ChainSpec;
use axolotl_registry::signing::{AuthorityKey, SigningCommand};
use axolotl_registry_server::adopt::{Credentials, adopt, adopt_outside, adopt_restart};
use axolotl_service::{
    password::{Password, of_keys},
    user_file,
};
use axolotl_settings::Role;
use axolotl_storage::files::{
    copy_text, create_private_dir, remove_if_there, sync_dir, write_atomic,
};
use serde::Serialize;
use zeroize::Zeroizing;

use super::{UpArgs, staging::Staging};
use crate::{
    backup::single::GENESIS,
    keys::KeyPasswordArgs,
    local::home::quoted,
    snapshot::{
        self,
        restart::{self, Restart, read_json},
    },
};

/// The key that signs the restart.
pub(crate) struct Signer {
    pub(crate) key: AuthorityKey,
    pub(crate) appointment: Option<Appointment>,
}

/// A staged restart that lacks only approvals. Both files stay until it is finished or discarded.
#[derive(Clone, Debug, Serialize, thiserror::Error)]
#[error(
    "the restart needs the approval of {needed} offline keys, and has {have}. Each holder runs:\n  axolotl authority \
     approve-restart --genesis {} --key KEY --file {}\nThen repeat this command",
    quoted(&.genesis.to_string_lossy()),
    quoted(&.record.to_string_lossy())
)]
pub(crate) struct UnapprovedRestart {
    record: PathBuf,
    genesis: PathBuf,
    #[serde(skip)]
    needed: usize,
    #[serde(skip)]
    have: usize,
}

/// Returns the registry's `AUTHORITY_COMMAND`, if it has one, once that has signed what the registry needs to start.
pub(crate) async fn probe_authority_command(
    args: &UpArgs,
) -> anyhow::Result<Option<SigningCommand>> {
    let setting = |name| {
        args.plan
            .text(Role::Registry, name)
            .filter(|text| !text.is_empty())
    };
    let (program, key) = match (
        setting("AUTHORITY_COMMAND"),
        setting("AUTHORITY_PUBLIC_KEY"),
    ) {
        // The registry runs in the home.
        (Some(program), Some(key)) => (args.site.home()?.join(program), key),
        (None, None) => return Ok(None),
        _ => bail!("AUTHORITY_COMMAND and AUTHORITY_PUBLIC_KEY must be set together"),
    };
    // Only the registry's container has it.
    if args.site.docker && !program.exists() {
        return Ok(None);
    }
    let command = SigningCommand::new(program, key.trim().parse().context("AUTHORITY_PUBLIC_KEY")?);
    command.derive().await?;
    Ok(Some(command))
}

/// Returns what the registry encrypts the authority key with.
pub(crate) fn key_password(args: &UpArgs) -> anyhow::Result<Option<Password>> {
    Ok(of_keys(
        args.plan
            .text(Role::Registry, "KEY_PASSWORD_FILE")
            .map(Path::new),
    )?)
}

/// Returns the password that the registry passes to its nodes.
pub(crate) fn node_password(args: &UpArgs) -> KeyPasswordArgs {
    KeyPasswordArgs {
        key_password_file: args
            .plan
            .text(Role::Node, "KEY_PASSWORD_FILE")
            .map(PathBuf::from),
    }
}

/// Returns the file in which the staged registry will look for the authority key.
pub(crate) fn key_path(args: &UpArgs, staging: &Staging) -> anyhow::Result<PathBuf> {
    let (named, home) = (
        args.plan.text(Role::Registry, "AUTHORITY_KEY_FILE"),
        args.site.home()?,
    );
    Ok(named.map_or_else(
        || staging.registry().join("authority_key"),
        |file| home.join(file),
    ))
}

pub(crate) fn read_authority_key(args: &UpArgs, file: &Path) -> anyhow::Result<KeyPair> {
    let name = || file.display().to_string();
    let text = Zeroizing::new(user_file::read(file).with_context(name)?);
    key_file::read(&text, key_password(args)?.as_deref().map(String::as_str)).with_context(name)
}

/// A restart that the operator has accepted.
pub(crate) struct NewSite<'a> {
    pub(crate) args: &'a UpArgs,
    pub(crate) staging: &'a Staging,
    pub(crate) spec: &'a ChainSpec,
    pub(crate) genesis: &'a Path,
    /// It is not read once the record is signed.
    pub(crate) snapshot: &'a Path,
    /// Hash of the snapshot's block.
    pub(crate) base: Hash,
    /// Their number without `--nodes`.
    pub(crate) validators: usize,
    pub(crate) epoch: Option<u64>,
    pub(crate) signer: &'a Signer,
}

impl NewSite<'_> {
    /// Stages the site, and returns its restart record once that has its approvals. `ensure_alone` fails if the old chain runs.
    pub(crate) async fn build(
        &self,
        ensure_alone: impl Future<Output = anyhow::Result<()>>,
    ) -> anyhow::Result<SignedRecord> {
        if !self.staging.record().exists() {
            // Nothing is signed yet. The next run removes whatever stays.
            self.stage()
                .await
                .inspect_err(|_| drop(self.staging.remove()))?;
        }
        let signed = read_json(&self.staging.record())?;
        self.check_record(&signed)?;
        // The imports may have taken hours.
        ensure_alone.await?;
        self.activate(&signed)?;
        Ok(signed)
    }

    /// Imports the snapshot for each new validator, and signs the record that names them.
    async fn stage(&self) -> anyhow::Result<()> {
        let (staging, password) = (self.staging, node_password(self.args));
        staging.remove()?;
        let mut validators = Vec::new();
        for node_id in (1..)
            .map(NodeId::numbered)
            .take(self.args.nodes.map_or(self.validators, usize::from))
        {
            self.args.note(&format!("Importing into {node_id} …"));
            let data = staging.node(&node_id);
            create_private_dir(&data)?;
            sync_dir(&staging.path().join("nodes"))?;
            let (_, identity) =
                snapshot::import_into(&data, self.genesis, self.snapshot, &password)?;
            validators.push(Member {
                node_id,
                public_key: identity.public_key,
                volume_id: identity.volume_id,
            });
            // Lets Ctrl-C take effect.
            tokio::task::yield_now().await;
        }
        let chain = restart::read_chain(&staging.node(&NodeId::numbered(1)), &password)?;
        let restart = Restart {
            endorsements: Vec::new(),
            validators,
            epoch: self.epoch,
            appointment: self.signer.appointment.clone(),
        };
        let text = serde_json::to_vec_pretty(&restart.sign(&chain, &self.signer.key).await?)?;
        Ok(write_atomic(&staging.record(), &text)?)
    }

    /// Checks that the staged record is the one asked for, and has its approvals.
    fn check_record(&self, signed: &SignedRecord) -> anyhow::Result<()> {
        let (record, spec, staging) = (&signed.record, self.spec, self.staging);
        ensure!(
            record
                .handover
                .as_ref()
                .is_some_and(|handover| handover.base == self.base)
                && self
                    .args
                    .nodes
                    .is_none_or(|nodes| usize::from(nodes) == record.members.len())
                && self.epoch.is_none_or(|epoch| epoch == record.number.0),
            "there is an unfinished restart from another block, or with another --nodes or epoch. Repeat that command, or discard it with `{}`",
            staging.discard()
        );
        match (
            check_restart(&spec.chain, &spec.authorities, signed),
            &spec.authorities.offline,
        ) {
            (Err(RestartFault::NotApproved), Some(offline)) => {
                let genesis = staging.path().join(GENESIS);
                copy_text(self.genesis, &genesis)?;
                bail!(UnapprovedRestart {
                    record: staging.record(),
                    genesis,
                    needed: offline.threshold,
                    have: signed.approvals.len()
                })
            }
            (checked, _) => Ok(checked?),
        }
    }

    /// Creates the registry's store, and puts the record into force on the validators. It can be repeated.
    fn activate(&self, signed: &SignedRecord) -> anyhow::Result<()> {
        self.adopt().context("creating the registry")?;
        for validator in &signed.record.members {
            restart::activate(
                &self.staging.node(&validator.node_id),
                &node_password(self.args),
                signed,
            )?;
        }
        Ok(())
    }

    fn adopt(&self) -> anyhow::Result<()> {
        let (data, record, signer) = (self.staging.registry(), self.staging.record(), self.signer);
        create_private_dir(&data)?;
        let [key, appointment] =
            ["authority_key", "appointment.json"].map(|name| self.staging.path().join(name));
        if let Some(appointed) = &signer.appointment {
            write_atomic(&appointment, &serde_json::to_vec(appointed)?)?;
        }
        let credentials = Credentials {
            appointment: signer.appointment.as_ref().map(|_| appointment.as_path()),
            records: None,
            restart: Some(&record),
        };
        let outside = self.args.plan.text(Role::Registry, "AUTHORITY_PUBLIC_KEY");
        let document = match (&signer.key, outside) {
            (AuthorityKey::Outside(command), _) => {
                adopt_outside(&data, self.genesis, command.public(), credentials)?
            }
            (_, Some(key)) => adopt_outside(&data, self.genesis, key.trim().parse()?, credentials)?,
            (AuthorityKey::Here(pair), None) => {
                let (password, place) =
                    (key_password(self.args)?, key_path(self.args, self.staging)?);
                let password = password.as_deref().map(String::as_str);
                write_atomic(&key, key_file::write(pair, password).as_bytes())?;
                let adopted = adopt(&data, &place, self.genesis, &key, credentials, password);
                remove_if_there(&key)?;
                adopted?
            }
        };
        adopt_restart(&data, &document, &record)
    }
}
