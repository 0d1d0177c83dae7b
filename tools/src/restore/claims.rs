//! For the Helm chart and the playbooks: restarts a chain in two empty directories or volume claims, and starts nothing.
//!
//! The restart names one validator, and the registry adds the others. A pod that filled a claim for each validator would tie all
//! their volumes to its own zone, or host.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_client::output::{self, Usage};
use axolotl_common::{NodeId, SignedRecord};
use axolotl_registry::store;
use axolotl_settings::{Role, Sources, saved::SavedSettings};
use axolotl_storage::files::{At, create_private_dir, remove_if_there, sync_dir, write_atomic};

use super::{
    Restore, RestoreArgs, backup::Backup, report::Report, restart, settings::lacking, site::Site,
    survey::Survey,
};
use crate::{
    local::{Environment, home::WORK},
    settings::{Settings, report},
    snapshot::restart::read_json,
    up::{
        new_site::{UnapprovedRestart, probe_authority_command},
        staging::Staging,
    },
};

/// The chart's values for `--old-site-is-off` and `--accept-data-loss`.
const CONSENTS: [&str; 2] = ["restore.oldSiteIsOff=true", "restore.acceptDataLoss=true"];
/// The file in the work directory that stands in for `AUTHORITY_KEY_FILE`.
const KEY_COPY: &str = "authority_key";

/// Prints the plan and, with both consents, fills the claims that are mounted in `mounts`.
pub(super) async fn fill(
    mounts: &Path,
    mut args: RestoreArgs,
    mut settings: Settings,
    environment: &Environment,
) -> anyhow::Result<()> {
    let claims = Claims::under(mounts);
    // There the staged validator outlives a Job that lacks approvals, and needs no copy.
    let home = claims.node.join(WORK);
    args.site.home = Some(home.clone());
    use_registry_files(&mut args, &mut settings.sources, &home);
    let staging = Staging::of(&args.site)?;
    let validator = staging.node(&NodeId::numbered(1));
    claims.roll_back(&validator)?;
    claims.check_empty()?;
    let mut report = Box::pin(stage(&args, &settings, environment, &staging)).await?;
    if !args.dry_run {
        claims.publish(&validator, &staging.registry())?;
        output::note("Restored node1 and the registry, which will add the other validators.");
        report.restored = true;
    }
    if args.output.json {
        output::print_json(&report)?;
    }
    Ok(())
}

/// Takes the secrets from the registry's settings, which may be in its own table.
fn use_registry_files(args: &mut RestoreArgs, sources: &mut Sources, home: &Path) {
    const KEY: &str = "AUTHORITY_KEY_FILE";
    let file = |name: &str| {
        sources
            .get(Role::Registry, name)
            .map(|value| PathBuf::from(value.text))
    };
    args.access.password_file = file("BACKUP_PASSWORD_FILE");
    args.access.credentials_file = file("BACKUP_CREDENTIALS_FILE");
    if let Some(key) = file(KEY) {
        if key.exists() || file("AUTHORITY_COMMAND").is_none() {
            args.authority_key.get_or_insert(key);
        }
        // Adoption writes the key, and a mounted Secret is read-only.
        sources.set(KEY, home.join(KEY_COPY).display().to_string());
    }
}

async fn stage(
    args: &RestoreArgs,
    settings: &Settings,
    environment: &Environment,
    staging: &Staging,
) -> anyhow::Result<Report> {
    let sources = &settings.sources;
    report(&sources.unknown_keys(), Vec::new())?;
    let mut up = args.up(settings, environment)?;
    // Not in `args`, where it would discard the number of validators that an operator requested.
    up.nodes = Some(1);
    let site = Site::open(&up, sources, false)?;
    let work = args.work()?;
    let open = |source| Backup::open(source, &args.access, sources, work.path());
    let backup = args.source.as_deref().map(open).transpose()?;
    let saved = backup
        .as_ref()
        .map(|backup| backup.settings().cloned().unwrap_or_default());
    let mut survey = Survey::take(&site, None, backup, (args, &up), sources, work.path()).await?;
    let plan = survey.plan(args)?;
    // With --json, the caller asks for the consents in its own terms.
    let needs = if args.output.json {
        Vec::new()
    } else {
        CONSENTS.to_vec()
    };
    let mut report = Report::new(&survey, &plan, needs);
    report.show(args.output.json)?;
    saved
        .iter()
        .try_for_each(|saved| check_settings(saved, sources))?;
    let restore = Restore {
        args,
        up,
        site: &site,
        work: work.path(),
        survey,
        plan,
    };
    if args.dry_run {
        restart::check_unowned(&restore.plan.end)?;
        // Without a backup, the key file and the appointment may arrive only once the survivors are stopped.
        if args.authority_key.is_none()
            && probe_authority_command(&restore.up).await?.is_some()
            && restore.survey.backup.is_some()
        {
            restart::signer(&restore).await?;
        }
        return Ok(report);
    }
    restart::check(&restore).await?;
    ensure!(
        args.old_site_is_off && args.accept_data_loss,
        Usage(format!(
            "nothing was restored; to accept this plan, run `helm uninstall`, and install again with --set {}",
            CONSENTS.join(",")
        ))
    );
    if let Some(file) = &args.approvals {
        take_approvals(file, staging)?;
    }
    let staged = restart::stage(&restore, staging).await;
    if let Err(error) = &staged
        && !args.output.json
        && let Some(signed) = staging.restart()?
    {
        output::note(
            "The claim of node1 keeps this restart for the next install; delete that claim to discard it.",
        );
        if error.is::<UnapprovedRestart>() {
            output::note(
                "Holders of offline keys approve this record; pass the result with --set-file restore.approvals=FILE:",
            );
            output::note(&serde_json::to_string(&signed)?);
        }
    }
    staged.map_err(|error| report.fail(error, args.output.json))?;
    Ok(report)
}

/// Refuses values with which the chain would lose protection, spares or history.
fn check_settings(saved: &SavedSettings, sources: &Sources) -> anyhow::Result<()> {
    let with_value = |name: String| match name.as_str() {
        "SPARE_NODES" => format!("{name} (in Helm, nodes.spares)"),
        _ => format!("{name} (in Helm, settings.{})", name.to_lowercase()),
    };
    let missing: Vec<String> = lacking(saved, sources)
        .into_iter()
        .map(with_value)
        .collect();
    ensure!(
        missing.is_empty(),
        Usage(format!(
            "the chain had settings that are missing now: {}. Add them to the inventory or the chart's values; \
             `axolotl restore SOURCE --unpack DIR` writes the saved \
             settings and their files to DIR/settings",
            missing.join(", ")
        ))
    );
    if !saved.is_complete() {
        output::note(
            "warning: the backup lacks some or all of the chain's settings; check that it gets its tokens and TLS",
        );
    }
    Ok(())
}

/// Replaces the staged record by its approved copy.
fn take_approvals(file: &Path, staging: &Staging) -> anyhow::Result<()> {
    let approved: SignedRecord = read_json(file).context("restore.approvals")?;
    ensure!(
        staging
            .restart()?
            .is_some_and(|staged| staged.record == approved.record),
        "restore.approvals is for another restart; install without it, and have the record in the log approved"
    );
    Ok(write_atomic(
        &staging.record(),
        &serde_json::to_vec_pretty(&approved)?,
    )?)
}

/// Where the two claims are mounted.
struct Claims {
    node: PathBuf,
    registry: PathBuf,
}

impl Claims {
    fn under(mounts: &Path) -> Self {
        Self {
            node: mounts.join("node1"),
            registry: mounts.join("registry"),
        }
    }

    fn check_empty(&self) -> anyhow::Result<()> {
        for (owner, claim) in [("node1", &self.node), ("the registry", &self.registry)] {
            ensure!(
                data_in(claim)?.is_empty(),
                "the claim of {owner} holds data, which a restore never overwrites. If an earlier restore has finished, install \
                 without restore.source; otherwise use empty claims (docs/kubernetes.md)"
            );
        }
        Ok(())
    }

    /// Undoes an interrupted [`Self::publish`]. The staged validator must survive: a key signs only one record for each epoch.
    fn roll_back(&self, node: &Path) -> anyhow::Result<()> {
        let copy = self.registry.join(WORK);
        if !node.exists()
            || !store::directory(&copy).exists()
            || store::directory(&self.registry).exists()
        {
            return Ok(());
        }
        for (claim, staged) in [(&self.registry, copy.as_path()), (&self.node, node)] {
            for name in data_in(claim)? {
                let place = staged.join(&name);
                if !place.exists() {
                    fs::rename(claim.join(name), &place).at("move to", &place)?;
                }
            }
            sync_dir(staged)?;
        }
        Ok(())
    }

    /// Moves the staged directories into place. The store comes last: without it, a registry neither starts the validator nor,
    /// since it sees that claim, forms a chain.
    fn publish(&self, node: &Path, registry: &Path) -> anyhow::Result<()> {
        self.check_empty()?;
        let copy = self.registry.join(WORK);
        if copy.exists() {
            fs::remove_dir_all(&copy).at("remove", &copy)?;
        }
        copy_tree(registry, &copy)?;
        // No interruption may leave the authority key on the validator's claim. A repeated restore stages the registry again.
        let spent = self.node.join(WORK).join("spent");
        if spent.exists() {
            fs::remove_dir_all(&spent).at("remove", &spent)?;
        }
        fs::rename(registry, &spent)
            .and_then(|()| fs::remove_dir_all(&spent))
            .at("remove", registry)?;
        remove_if_there(&self.node.join(WORK).join(KEY_COPY))?;
        for (from, claim) in [(node, &self.node), (copy.as_path(), &self.registry)] {
            let mut names = names_in(from)?;
            names.sort_by_key(|name| from.join(name) == store::directory(from));
            for name in names {
                let place = claim.join(&name);
                fs::rename(from.join(name), &place).at("move to", &place)?;
                sync_dir(claim)?;
            }
        }
        for claim in [&self.node, &self.registry] {
            let rest = claim.join(WORK);
            fs::remove_dir_all(&rest).at("remove", &rest)?;
            sync_dir(claim)?;
        }
        Ok(())
    }
}

fn data_in(claim: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = names_in(claim)?;
    // Storage systems add directories such as `.snapshot`.
    names.retain(|name| name != WORK && name != "lost+found" && !name.starts_with('.'));
    Ok(names)
}

fn names_in(directory: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory).at("list", directory)? {
        names.push(
            entry
                .at("list", directory)?
                .file_name()
                .to_string_lossy()
                .into_owned(),
        );
    }
    Ok(names)
}

/// Copies a directory durably, with the modes of its files.
fn copy_tree(from: &Path, to: &Path) -> anyhow::Result<()> {
    create_private_dir(to)?;
    for name in names_in(from)? {
        let (from, to) = (from.join(&name), to.join(&name));
        if from.is_dir() {
            copy_tree(&from, &to)?;
        } else {
            fs::copy(&from, &to)
                .and_then(|_| File::open(&to)?.sync_all())
                .at("write", &to)?;
        }
    }
    Ok(sync_dir(to)?)
}

#[cfg(test)]
mod tests;
