//! The last resort: joins backup and disk into one snapshot, from which new validators continue.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_chain::{Chain, GenesisState, Position, StorageOptions};
use axolotl_client::output;
use axolotl_common::{Appointment, BlockRanges, Height, PublicKey};
use axolotl_registry::signing::AuthorityKey;
use axolotl_registry_core::features::history::types::AcceptedLoss;
use axolotl_registry_server::adopt::{accept_loss, appointment_path, carry_over, read_appointment};
use axolotl_settings::Role;
use axolotl_storage::files::{At, copy_text, create_private_dir, write_atomic};

use super::{Restore, history, settings};
use crate::{
    backup::single::{CHAIN, GENESIS, REGISTRY},
    snapshot::{
        genesis_of,
        restart::{check_authority, read_json},
        stopped::StoppedNode,
    },
    up::{
        new_site::{NewSite, Signer, node_password, probe_authority_command, read_authority_key},
        old_site,
        staging::Staging,
    },
};

const ADMIN_TOKEN: &str = "admin_token";
/// Blocks that are copied from a disk at a time, and their most bytes.
const BATCH: (usize, usize) = (1_024, 4 << 20);

pub(super) fn check_unowned(end: &Position) -> anyhow::Result<()> {
    ensure!(
        end.ownership.is_none(),
        "the owners of this chain start their own validators, and approve a restart; write its files with --unpack DIR, and \
         continue with docs/disasters.md"
    );
    Ok(())
}

/// Checks, before anything is stopped, that the chain can be restarted here and runs nowhere.
pub(super) async fn check(restore: &Restore<'_>) -> anyhow::Result<()> {
    let (survey, end) = (&restore.survey, &restore.plan.end);
    check_unowned(end)?;
    let voting = survey
        .disks
        .iter()
        .chain(&survey.forked)
        .find(|disk| disk.state.is_running && disk.has_seat_at(disk.position()));
    if let Some(disk) = voting {
        anyhow::bail!(
            "the validator {} still runs, and a restart would fork its chain; stop it first (`axolotl down`)",
            disk.name
        );
    }
    signer(restore).await?;
    if survey.stores.is_empty() {
        old_site::warn_if_unnamed(&restore.args.old_node);
    }
    restore.ensure_alone().await
}

/// Finds the authority key: the one that was named, that of `AUTHORITY_COMMAND`, the surviving registry's, or the backup's.
async fn authority_key(restore: &Restore<'_>) -> anyhow::Result<AuthorityKey> {
    let (named, survey) = (restore.args.authority_key.as_ref(), &restore.survey);
    if named.is_none()
        && let Some(command) = probe_authority_command(&restore.up).await?
    {
        return Ok(AuthorityKey::Outside(command));
    }
    let setting = restore
        .up
        .plan
        .text(Role::Registry, "AUTHORITY_KEY_FILE")
        .map(PathBuf::from);
    let own = setting
        .or_else(|| Some(survey.registry.as_ref()?.join("authority_key")))
        .filter(|file| file.exists());
    Ok(AuthorityKey::Here(match named.or(own.as_ref()) {
        Some(file) => read_authority_key(&restore.up, file)?,
        None => survey.registry_backup().and_then(|backup| backup.key.clone()).context(
            "the authority key is lost; name a backup that has it, pass --authority-key, or set AUTHORITY_COMMAND and AUTHORITY_PUBLIC_KEY",
        )?,
    }))
}

/// Finds the newest appointment of a key: in the registry, the backup and the chain's records, or else beside the key's file.
fn appointment_of(restore: &Restore<'_>, key: PublicKey) -> anyhow::Result<Option<Appointment>> {
    let survey = &restore.survey;
    let read = |directory: Option<&Path>| {
        directory.map_or(Ok(None), |directory| {
            read_appointment(&appointment_path(directory))
        })
    };
    let is_current =
        |one: &Appointment| one.key == key && one.generation >= restore.plan.end.generation;
    let used = read(survey.registry.as_deref())?
        .into_iter()
        .chain(
            survey
                .registry_backup()
                .and_then(|backup| backup.contents.appointment.clone()),
        )
        .chain(
            survey
                .disks
                .iter()
                .filter_map(|disk| disk.state.appointment.clone()),
        )
        .map(|one| *one)
        .filter(is_current)
        .max_by_key(|one| one.generation);
    if used.is_some() {
        return Ok(used);
    }
    // Last, since that file may still be collecting approvals.
    let beside = read(restore.args.authority_key.as_deref().and_then(Path::parent))?;
    Ok(beside.map(|one| *one).filter(is_current))
}

/// Returns the key that signs the restart, checked against the backup's genesis.
pub(super) async fn signer(restore: &Restore<'_>) -> anyhow::Result<Signer> {
    let key = authority_key(restore).await?;
    let appointment = match &restore.args.appointment {
        Some(file) => Some(read_json(file)?),
        None => appointment_of(restore, key.public())?,
    };
    let generation = Appointment::generation_of(appointment.as_ref());
    ensure!(
        generation >= restore.plan.end.generation,
        "this authority key was replaced; name its successor with --authority-key and --appointment"
    );
    if let Some(backup) = &restore.survey.backup {
        check_authority(&backup.spec, None, key.public(), appointment.as_ref())?;
    }
    Ok(Signer { key, appointment })
}

/// The files from which the snapshot is made.
struct Inputs {
    genesis: PathBuf,
    disk: Option<PathBuf>,
}

impl Inputs {
    fn of(restore: &Restore<'_>) -> anyhow::Result<Self> {
        let disk = restore
            .plan
            .disk
            .as_ref()
            .map(|disk| match disk.is_in_site {
                true => restore.site.disk(&disk.name, restore.work),
                false => Ok(PathBuf::from(&disk.name)),
            });
        let (disk, survey) = (disk.transpose()?, &restore.survey);
        let copies = disk
            .iter()
            .chain(&survey.registry)
            .map(|directory| directory.join(GENESIS));
        let genesis = survey
            .backup
            .iter()
            .map(|backup| backup.genesis.clone())
            .chain(copies)
            .find(|file| file.exists());
        let genesis = genesis.context("the genesis document is lost; name a backup, or copy genesis.json into the node's data directory")?;
        Ok(Self { genesis, disk })
    }

    /// Writes the snapshot of the plan's last block.
    fn assemble(&self, restore: &Restore<'_>, snapshot: &Path) -> anyhow::Result<()> {
        let (end, scratch) = (&restore.plan.end, restore.work.join("chain"));
        restore.up.note(&format!(
            "Collecting the chain up to block {} …",
            end.height
        ));
        let opened = self
            .disk
            .as_deref()
            .map(|path| StoppedNode::open(path, &node_password(&restore.up)))
            .transpose()?;
        let disk = opened.as_ref().map(|node| &node.chain);
        let chain = match restore
            .survey
            .backup
            .as_ref()
            .zip(restore.plan.span.as_ref())
        {
            Some((backup, span)) => {
                create_private_dir(&scratch)?;
                let accounts = GenesisState::File(self.genesis.clone());
                let chain = Chain::open(
                    &scratch,
                    backup.spec.clone(),
                    accounts,
                    StorageOptions::default(),
                    &mut |_| {},
                )?;
                backup.load_base(span, &chain)?;
                if !restore.starts_chain() {
                    history::load(
                        &chain,
                        &mut *backup.history(&end.timelines),
                        span.holdings.oldest_block,
                    )?;
                }
                backup.replay(span, &chain)?;
                while let Some(disk) =
                    disk.filter(|disk| disk.head().height() > chain.head().height())
                {
                    let next = chain.head().height().next();
                    let blocks = disk.raw_blocks(next, BATCH.0, BATCH.1)?;
                    ensure!(!blocks.is_empty(), "the surviving disk lacks block {next}");
                    chain.replay(&blocks)?;
                }
                chain.close()?;
                chain
            }
            None => disk.context("the plan has no source")?.clone(),
        };
        ensure!(
            chain.head().hash.0 == end.hash.0,
            "the surviving node has received more blocks since the plan was made; repeat this command"
        );
        let mut file = File::create_new(snapshot).at("create", snapshot)?;
        // Each import verifies the older blocks.
        chain.stream_snapshot(&mut file, true)?;
        file.sync_all().at("sync", snapshot)?;
        drop(chain);
        if scratch.exists() {
            fs::remove_dir_all(&scratch).at("remove", &scratch)?;
        }
        Ok(())
    }
}

/// Stages the new validators and their registry. The site is stopped.
pub(super) async fn stage(restore: &Restore<'_>, staging: &Staging) -> anyhow::Result<()> {
    let (inputs, signer, end) = (
        Inputs::of(restore)?,
        signer(restore).await?,
        &restore.plan.end,
    );
    let ((_, spec), snapshot) = (genesis_of(&inputs.genesis)?, restore.work.join(CHAIN));
    check_authority(
        &spec,
        None,
        signer.key.public(),
        signer.appointment.as_ref(),
    )?;

    if !staging.record().exists() {
        inputs.assemble(restore, &snapshot)?;
    }
    let site = NewSite {
        args: &restore.up,
        staging,
        spec: &spec,
        genesis: &inputs.genesis,
        snapshot: &snapshot,
        base: end.hash,
        validators: end.validators.len().min(restore.site.max_validators()),
        epoch: restore.plan.epoch.map(|epoch| epoch.0),
        signer: &signer,
    };
    let signed = site.build(restore.ensure_alone()).await?;
    if let Some(token) = restore
        .survey
        .registry
        .as_ref()
        .map(|old| old.join(ADMIN_TOKEN))
        .filter(|file| file.exists())
    {
        copy_text(&token, &staging.registry().join(ADMIN_TOKEN))?;
    }
    if let Some(old) = restore.survey.stores.first() {
        // A target that the validators have not reached may have been overridden by a setting since.
        let is_reached = old
            .target
            .is_some_and(|scaled| scaled.target == end.validators.len());
        carry_over(
            &staging.registry(),
            old,
            is_reached && restore.args.nodes.is_none(),
        )?;
    }
    let Some(Height(floor)) = restore.promised_history().first() else {
        return Ok(());
    };
    // The registry would otherwise take the blocks that the new validators start without for lost.
    let loss = AcceptedLoss {
        blocks: BlockRanges::of(spec.origin().first_block(), Height(floor - 1)),
        restart: signed.record.number,
    };
    accept_loss(&staging.registry(), loss)
}

/// Writes the files with which a chain is restarted on several machines.
pub(super) fn unpack(restore: &Restore<'_>, directory: &Path) -> anyhow::Result<()> {
    let (inputs, files) = (Inputs::of(restore)?, restore.work.join("unpacked"));
    create_private_dir(&files)?;
    inputs.assemble(restore, &files.join(CHAIN))?;
    copy_text(&inputs.genesis, &files.join(GENESIS))?;
    if let Some(backup) = restore.survey.registry_backup() {
        write_atomic(&files.join(REGISTRY), &backup.encrypted)?;
        backup
            .contents
            .settings
            .iter()
            .try_for_each(|saved| settings::write(saved, &files.join("settings")))?;
    }
    fs::rename(&files, directory).at("rename to", directory)?;
    output::note(&format!(
        "Wrote {}, and started nothing. Only if the validators are lost too, restart from its snapshot with --epoch {} (docs/disasters.md).",
        directory.display(),
        restore.plan.epoch.unwrap_or_default()
    ));
    Ok(())
}
