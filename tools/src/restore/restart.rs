//! The last resort: new validators continue from the highest block of backup and disks.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_chain::Position;
use axolotl_client::output;
use axolotl_common::{Appointment, BlockRanges, Height, PublicKey};
use axolotl_files::{At, copy_text, create_private_dir, write_atomic};
use axolotl_registry::signing::AuthorityKey;
use axolotl_registry_core::features::history::types::AcceptedLoss;
use axolotl_registry_server::adopt::{accept_loss, appointment_path, carry_over, read_appointment};
use axolotl_settings::Role;

use super::{
    chain::Inputs,
    history::{Deferred, Readable},
    new_site::{NewSite, Signer},
    pipeline::Restore,
    settings,
};
use crate::{
    backup::single::{CHAIN, GENESIS, REGISTRY},
    local::{home::quoted, old_site},
    snapshot::restart::{check_authority, read_json},
    up::{
        keys::{probe_authority_command, read_authority_key},
        staging::Staging,
    },
};

const ADMIN_TOKEN: &str = "admin_token";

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
        && let Some(command) = probe_authority_command(&restore.startup).await?
    {
        return Ok(AuthorityKey::Outside(command));
    }
    let setting = restore
        .startup
        .plan
        .text(Role::Registry, "AUTHORITY_KEY_FILE")
        .map(PathBuf::from);
    let own = setting
        .or_else(|| Some(survey.registry.as_ref()?.join("authority_key")))
        .filter(|file| file.exists());
    Ok(AuthorityKey::Here(match named.or(own.as_ref()) {
        Some(file) => read_authority_key(&restore.startup, file)?,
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

/// Stages the new validators and their registry; returns the history that they start without. The site is stopped.
pub(super) async fn stage(restore: &Restore<'_>, staging: &Staging) -> anyhow::Result<Deferred> {
    let (inputs, signer, end) = (
        Inputs::of(restore)?,
        signer(restore).await?,
        &restore.plan.end,
    );
    check_authority(
        &inputs.spec,
        None,
        signer.key.public(),
        signer.appointment.as_ref(),
    )?;

    let sources = Readable::of_restart(restore, inputs.disk.as_deref())?;
    let deferred = Deferred::of_restart(restore, &sources);
    let chain = restore.work.join("chain");
    if !staging.record().exists() {
        let above_deferred = deferred.blocks.last().map(Height::next);
        let oldest = above_deferred.unwrap_or(restore.history.oldest_block());
        inputs.assemble(restore, &chain, &sources, oldest)?;
    }

    let site = NewSite {
        startup: &restore.startup,
        staging,
        spec: &inputs.spec,
        genesis: &inputs.genesis,
        genesis_head: &inputs.genesis_head,
        chain: &chain,
        base: end.hash,
        nodes: restore.target.nodes(restore.args),
        default_nodes: end.validators.len().min(restore.site.max_validators()),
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
    if let Some(old) = restore.survey.store_to_keep(end) {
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

    let loss = AcceptedLoss {
        blocks: accepted_loss(restore),
        restart: signed.record.number,
    };
    accept_loss(&staging.registry(), loss)?;
    Ok(deferred)
}

/// Returns the old blocks that the restored chain will not miss. For any other that no node holds,
/// its check fails.
fn accepted_loss(restore: &Restore<'_>) -> BlockRanges {
    let survey = &restore.survey;
    let below =
        |height: Height| BlockRanges::of(survey.origin().first_block(), Height(height.0 - 1));
    let old_store = survey.store_to_keep(&restore.plan.end);
    let accepted_before = old_store.map(|stored| stored.accepted_loss.blocks.clone());
    let still_lost =
        below(restore.history.oldest_block()).intersection(&accepted_before.unwrap_or_default());

    // Blocks that a surviving site was missing already must not be forgotten by its restart.
    let site_survives =
        survey.own_store().is_some() && survey.disks.iter().any(|disk| disk.is_in_site);
    if site_survives {
        return still_lost;
    }
    still_lost.union(&below(restore.history.floor()))
}

/// Writes the files from which each owner makes its own validator, or an operator a registry.
pub(super) fn unpack(restore: &Restore<'_>, directory: &Path) -> anyhow::Result<()> {
    let (inputs, files) = (Inputs::of(restore)?, restore.work.join("unpacked"));
    create_private_dir(&files)?;
    let sources = Readable::of_restart(restore, inputs.disk.as_deref())?;
    let oldest = restore.history.oldest_block();
    let chain = inputs.assemble(restore, &restore.work.join("chain"), &sources, oldest)?;

    let snapshot = files.join(CHAIN);
    let mut file = File::create_new(&snapshot).at("create", &snapshot)?;
    chain.snapshots().stream(&mut file, true)?;
    file.sync_all().at("sync", &snapshot)?;
    copy_text(&inputs.genesis, &files.join(GENESIS))?;

    if let Some(refusal) = restore.plan.refusal {
        // Without the registry's backup, the files lack the key that would sign a restart.
        fs::rename(&files, directory).at("rename to", directory)?;
        output::note(&format!(
            "warning: {refusal}. So {} has only the snapshot and the genesis, from which you can export the state to a new chain \
             (docs/export.md).",
            directory.display()
        ));
        return Ok(());
    }

    if let Some(backup) = restore.survey.registry_backup() {
        write_atomic(&files.join(REGISTRY), &backup.encrypted)?;
        backup
            .contents
            .settings
            .iter()
            .try_for_each(|saved| settings::write(saved, &files.join("settings")))?;
    }
    fs::rename(&files, directory).at("rename to", directory)?;
    // The chain may well run: these files also bring back a registry alone. `snapshot restart sign` looks for its nodes.
    let addresses = restore.known_addresses();
    let old_nodes = addresses
        .iter()
        .map(|url| format!(" --old-node {}", quoted(url)));
    output::note(&format!(
        "Wrote {}, and started nothing. Only if the validators are lost too, restart from its snapshot with --epoch {}{} (docs/disasters.md).",
        directory.display(),
        restore.plan.epoch.unwrap_or_default(),
        old_nodes.collect::<String>()
    ));
    Ok(())
}
