//! Restores into two empty volume claims, one for `node1` and one for the registry.
//!
//! The Helm chart runs this restore as a Job. The playbooks run it on two plain directories.
//!
//! The restart names only one validator, and the registry adds the others later. If one pod filled
//! a claim for each validator, all their volumes would be bound to that pod's zone or host.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_client::output::{self, UsageError};
use axolotl_common::{NodeId, SignedRecord};
use axolotl_files::{At, remove_if_exists, sync_dir, write_atomic};
use axolotl_registry::store;
use axolotl_settings::{Role, SettingSources, saved::SavedSettings};

use super::{
    RestoreArgs,
    new_site::UnapprovedRestart,
    settings::omitted_settings,
    trees::{copy_tree, names_in},
};
use crate::{local::home::WORK, snapshot::restart::read_json, up::staging::StagingDir};

/// The chart's values for `--old-site-is-off` and `--accept-data-loss`.
pub(super) const HELM_CONSENTS: [&str; 2] =
    ["restore.oldSiteIsOff=true", "restore.acceptDataLoss=true"];
/// The file in the work directory that stands in for `AUTHORITY_KEY_FILE`.
const AUTHORITY_KEY_COPY: &str = "authority_key";

/// Fails unless both consents are given as flags, because a Job cannot prompt the operator.
pub(super) fn check_consents(args: &RestoreArgs) -> anyhow::Result<()> {
    ensure!(
        args.old_site_is_off && args.accept_data_loss,
        UsageError(format!(
            "nothing was restored; to accept this plan, run `helm uninstall`, and install again with --set {}",
            HELM_CONSENTS.join(",")
        ))
    );
    Ok(())
}

/// Explains in the Job's log how to continue a restart that has failed with `error` after its
/// record was signed. Writes nothing if no record is signed yet.
pub(super) fn explain_failed_restart(
    error: &anyhow::Error,
    staging: &StagingDir,
) -> anyhow::Result<()> {
    let Some(signed) = staging.staged_restart_record()? else {
        return Ok(());
    };
    output::note(
        "The claim of node1 keeps this restart for the next install; delete that claim to discard it.",
    );
    if error.is::<UnapprovedRestart>() {
        output::note(
            "Holders of offline keys approve this record; pass the result with --set-file restore.approvals=FILE:",
        );
        output::note(&serde_json::to_string(&signed)?);
    }
    Ok(())
}

/// Fails if the chart's values or the inventory lack saved settings, so that the chain would lose
/// security settings, spares or history.
pub(super) fn check_settings(
    saved: &SavedSettings,
    sources: &SettingSources,
) -> anyhow::Result<()> {
    let with_helm_name = |name: String| match name.as_str() {
        "SPARE_NODES" => format!("{name} (in Helm, nodes.spares)"),
        _ => format!("{name} (in Helm, settings.{})", name.to_lowercase()),
    };
    let missing: Vec<String> = omitted_settings(saved, sources)
        .into_iter()
        .map(with_helm_name)
        .collect();
    ensure!(
        missing.is_empty(),
        UsageError(format!(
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

/// Replaces the staged restart record by the copy in `file`, which carries the approvals.
pub(super) fn take_approvals(file: &Path, staging: &StagingDir) -> anyhow::Result<()> {
    let approved: SignedRecord = read_json(file).context("restore.approvals")?;
    ensure!(
        staging
            .staged_restart_record()?
            .is_some_and(|staged| staged.record == approved.record),
        "restore.approvals is for another restart; install without it, and have the record in the log approved"
    );
    Ok(write_atomic(
        &staging.record_path(),
        &serde_json::to_vec_pretty(&approved)?,
    )?)
}

/// Where the two claims are mounted.
pub(super) struct MountedVolumeClaims {
    node_volume_dir: PathBuf,
    registry_volume_dir: PathBuf,
}

impl MountedVolumeClaims {
    /// Returns the claims that are mounted in the directory `mounts`.
    pub(super) fn under(mounts: &Path) -> Self {
        Self {
            node_volume_dir: mounts.join("node1"),
            registry_volume_dir: mounts.join("registry"),
        }
    }

    /// Points the restore at its home, in which the restart is staged, and at the authority key.
    ///
    /// The home is inside node1's claim. A staged validator therefore outlives a Job that fails for
    /// lack of approvals, and can be moved into place without a copy.
    pub(super) fn adjust_arguments(&self, args: &mut RestoreArgs, sources: &mut SettingSources) {
        const KEY_SETTING: &str = "AUTHORITY_KEY_FILE";
        let home = self.node_volume_dir.join(WORK);
        let path_setting = |name: &str| {
            sources
                .get(Role::Registry, name)
                .map(|value| PathBuf::from(value.text))
        };

        if let Some(key_file) = path_setting(KEY_SETTING) {
            // The key file need not exist if `AUTHORITY_COMMAND` signs instead.
            if key_file.exists() || path_setting("AUTHORITY_COMMAND").is_none() {
                args.authority_key_file.get_or_insert(key_file);
            }

            // Creating the registry's store writes the key to `AUTHORITY_KEY_FILE`. A mounted
            // Secret is read-only, so the setting must name another file.
            let key_copy = home.join(AUTHORITY_KEY_COPY);
            sources.set(KEY_SETTING, key_copy.display().to_string());
        }
        args.site.home = Some(home);
    }

    /// Undoes an interrupted run, and checks that the claims are empty.
    pub(super) fn prepare(&self, staging: &StagingDir) -> anyhow::Result<()> {
        self.roll_back(&staging.node_dir(&NodeId::numbered(1)))?;
        self.check_empty()
    }

    /// Moves a staged restart into the claims.
    pub(super) fn fill(&self, staging: &StagingDir) -> anyhow::Result<()> {
        self.publish(
            &staging.node_dir(&NodeId::numbered(1)),
            &staging.registry_dir(),
        )?;
        output::note("Restored node1 and the registry, which will add the other validators.");
        Ok(())
    }

    fn check_empty(&self) -> anyhow::Result<()> {
        for (owner, claim) in [
            ("node1", &self.node_volume_dir),
            ("the registry", &self.registry_volume_dir),
        ] {
            ensure!(
                data_in(claim)?.is_empty(),
                "the claim of {owner} holds data, which a restore never overwrites. If an earlier restore has finished, install \
                 without restore.source; otherwise use empty claims (docs/kubernetes.md)"
            );
        }
        Ok(())
    }

    /// Undoes an interrupted [`Self::publish`] by moving the files back to where they were staged.
    ///
    /// The validator must not be deleted and created again. Its new key would need a second restart
    /// record, and the authority key signs only one record for each epoch.
    fn roll_back(&self, staged_node: &Path) -> anyhow::Result<()> {
        let registry_copy = self.registry_volume_dir.join(WORK);

        // `publish` moves the registry's database last, so an interrupted run leaves it in the work
        // directory. If it is not there, the volumes hold a finished restore or unrelated data, and
        // neither may be touched.
        let was_interrupted = staged_node.exists()
            && store::directory(&registry_copy).exists()
            && !store::directory(&self.registry_volume_dir).exists();
        if !was_interrupted {
            return Ok(());
        }

        for (claim, staged) in [
            (&self.registry_volume_dir, registry_copy.as_path()),
            (&self.node_volume_dir, staged_node),
        ] {
            for name in data_in(claim)? {
                let destination = staged.join(&name);
                if !destination.exists() {
                    fs::rename(claim.join(name), &destination).at("move to", &destination)?;
                }
            }
            sync_dir(staged)?;
        }
        Ok(())
    }

    /// Moves the staged validator and registry into their claims.
    fn publish(&self, staged_node: &Path, staged_registry: &Path) -> anyhow::Result<()> {
        self.check_empty()?;

        // Copy the registry's files to its own volume first. They were built on node1's volume, and
        // a rename cannot cross file systems.
        let registry_copy = self.registry_volume_dir.join(WORK);
        if registry_copy.exists() {
            fs::remove_dir_all(&registry_copy).at("remove", &registry_copy)?;
        }
        copy_tree(staged_registry, &registry_copy)?;

        // Remove the authority key from node1's volume before the validator's data is moved into
        // place, so that no interruption leaves the key there. This deletes the staged registry,
        // which a rerun of the restore would build again.
        let trash = self.node_volume_dir.join(WORK).join("spent");
        if trash.exists() {
            fs::remove_dir_all(&trash).at("remove", &trash)?;
        }
        fs::rename(staged_registry, &trash)
            .and_then(|()| fs::remove_dir_all(&trash))
            .at("remove", staged_registry)?;
        remove_if_exists(&self.node_volume_dir.join(WORK).join(AUTHORITY_KEY_COPY))?;

        // Move the registry's database last, which makes an interruption harmless. A registry
        // without a database does not start the validator, and creates no new chain while node1's
        // volume claim exists.
        for (staged, claim) in [
            (staged_node, &self.node_volume_dir),
            (registry_copy.as_path(), &self.registry_volume_dir),
        ] {
            let mut names = names_in(staged)?;
            names.sort_by_key(|name| staged.join(name) == store::directory(staged));
            for name in names {
                let destination = claim.join(&name);
                fs::rename(staged.join(name), &destination).at("move to", &destination)?;
                sync_dir(claim)?;
            }
        }

        for claim in [&self.node_volume_dir, &self.registry_volume_dir] {
            let work = claim.join(WORK);
            fs::remove_dir_all(&work).at("remove", &work)?;
            sync_dir(claim)?;
        }
        Ok(())
    }
}

/// Returns the names of a claim's entries, except those of the work directory and the file system.
fn data_in(claim: &Path) -> anyhow::Result<Vec<String>> {
    let mut names = names_in(claim)?;
    // Storage systems add directories such as `.snapshot`.
    names.retain(|name| name != WORK && name != "lost+found" && !name.starts_with('.'));
    Ok(names)
}

#[cfg(test)]
mod tests;
