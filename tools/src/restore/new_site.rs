//! Stages new validators and their registry, which continue a lost chain from its last surviving block (decision 20).
//!
//! Once the restart record is signed, a repeated command resumes with the same keys, so approvals of the record stay valid.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail, ensure};
use axolotl_common::{
    Appointment, Hash, Member, NodeId, SignedRecord, key_file,
    recovery::{RestartFault, check_restart},
};
use axolotl_files::{copy_text, create_private_dir, remove_if_there, sync_dir, write_atomic};
use axolotl_ledger::ChainSpec;
use axolotl_registry::signing::AuthorityKey;
use axolotl_registry_server::adopt::{Credentials, adopt, adopt_outside, adopt_restart};
use axolotl_settings::Role;
use axolotl_storage::genesis_file::GenesisHead;
use serde::Serialize;

use super::trees::{copy_tree, move_entries};
use crate::{
    backup::single::GENESIS,
    local::home::quoted,
    snapshot::restart::{self, Restart, read_json},
    up::{
        Startup,
        keys::{key_password, key_path, node_password},
        staging::Staging,
    },
};

/// The key that signs the restart.
pub(super) struct Signer {
    pub(super) key: AuthorityKey,
    pub(super) appointment: Option<Appointment>,
}

/// A staged restart that lacks only approvals. Both files stay until it is finished or discarded.
#[derive(Clone, Debug, Serialize, thiserror::Error)]
#[error(
    "the restart needs the approval of {needed} offline keys, and has {have}. Each holder runs:\n  axolotl authority \
     approve-restart --genesis {} --key KEY --file {}\nThen repeat this command",
    quoted(&.genesis.to_string_lossy()),
    quoted(&.record.to_string_lossy())
)]
pub(super) struct UnapprovedRestart {
    record: PathBuf,
    genesis: PathBuf,
    #[serde(skip)]
    needed: usize,
    #[serde(skip)]
    have: usize,
}

/// A restart that the operator has accepted.
pub(super) struct NewSite<'a> {
    pub(super) startup: &'a Startup,
    pub(super) staging: &'a Staging,
    pub(super) spec: &'a ChainSpec,
    pub(super) genesis: &'a Path,
    pub(super) genesis_head: &'a GenesisHead,
    /// Directory with the verified chain. It is not read once the record is signed.
    pub(super) chain: &'a Path,
    /// Hash of its last block.
    pub(super) base: Hash,
    /// Number of validators: the one that was asked for, if any, and the one that counts otherwise.
    pub(super) nodes: Option<usize>,
    pub(super) default_nodes: usize,
    pub(super) epoch: Option<u64>,
    pub(super) signer: &'a Signer,
}

impl NewSite<'_> {
    /// Stages the site, and returns its restart record once that has its approvals. `ensure_alone` fails if the old chain runs.
    pub(super) async fn build(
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
        // Copying a large state may have taken hours.
        ensure_alone.await?;
        self.activate(&signed)?;
        Ok(signed)
    }

    /// Gives each new validator a copy of the chain, and signs the record that names them.
    async fn stage(&self) -> anyhow::Result<()> {
        let (staging, password) = (self.staging, node_password(self.startup));
        staging.remove()?;
        let (mut validators, count) = (Vec::new(), self.nodes.unwrap_or(self.default_nodes));
        for node_id in (1..).map(NodeId::numbered).take(count) {
            self.startup.note(&format!("Copying it to {node_id} …"));
            let data = staging.node(&node_id);
            create_private_dir(&data)?;
            sync_dir(&staging.path().join("nodes"))?;
            let directory = password.open(&data)?;
            directory.take_genesis(self.genesis, self.genesis_head)?;
            match validators.len() + 1 == count {
                true => move_entries(self.chain, &data)?,
                false => copy_tree(self.chain, &data)?,
            }
            directory.mark_stopped()?;
            validators.push(Member {
                node_id,
                public_key: directory.key().public(),
                volume_id: directory.volume_id(),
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
                && self.nodes.is_none_or(|nodes| nodes == record.members.len())
                && self.epoch.is_none_or(|epoch| epoch == record.number.0),
            "there is an unfinished restart from another block, or with another --nodes or epoch. Repeat that command, or discard it with `{}`",
            staging.discard()
        );
        match (
            check_restart(&spec.chain, &spec.authorities, signed),
            &spec.authorities.offline_keys,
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
                &node_password(self.startup),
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
        let outside = self
            .startup
            .plan
            .text(Role::Registry, "AUTHORITY_PUBLIC_KEY");
        let document = match (&signer.key, outside) {
            (AuthorityKey::Outside(command), _) => {
                adopt_outside(&data, self.genesis, command.public(), credentials)?
            }
            (_, Some(key)) => adopt_outside(&data, self.genesis, key.trim().parse()?, credentials)?,
            (AuthorityKey::Here(pair), None) => {
                let (password, place) = (
                    key_password(self.startup)?,
                    key_path(self.startup, self.staging)?,
                );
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
