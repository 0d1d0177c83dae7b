//! The target of the Helm chart and the playbooks: two empty directories or volume claims.
//!
//! The restart names one validator, and the registry adds the others. A pod that filled a claim for each validator would tie all
//! their volumes to its own zone, or host.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_client::output::{self, Usage};
use axolotl_common::{NodeId, SignedRecord};
use axolotl_files::{At, remove_if_there, sync_dir, write_atomic};
use axolotl_registry::store;
use axolotl_settings::{Role, Sources, saved::SavedSettings};

use super::{
    RestoreArgs,
    new_site::UnapprovedRestart,
    settings::lacking,
    trees::{copy_tree, names_in},
};
use crate::{local::home::WORK, snapshot::restart::read_json, up::staging::Staging};

/// The chart's values for `--old-site-is-off` and `--accept-data-loss`.
pub(super) const CONSENTS: [&str; 2] = ["restore.oldSiteIsOff=true", "restore.acceptDataLoss=true"];
/// The file in the work directory that stands in for `AUTHORITY_KEY_FILE`.
const KEY_COPY: &str = "authority_key";

/// Fails unless both consents are given. A Job cannot be asked.
pub(super) fn check_consents(args: &RestoreArgs) -> anyhow::Result<()> {
    ensure!(
        args.old_site_is_off && args.accept_data_loss,
        Usage(format!(
            "nothing was restored; to accept this plan, run `helm uninstall`, and install again with --set {}",
            CONSENTS.join(",")
        ))
    );
    Ok(())
}

/// Writes to the Job's log what becomes of a restart that is signed, but has failed with `error`.
pub(super) fn explain(error: &anyhow::Error, staging: &Staging) -> anyhow::Result<()> {
    let Some(signed) = staging.restart()? else {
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

/// Refuses values with which the chain would lose protection, spares or history.
pub(super) fn check_settings(saved: &SavedSettings, sources: &Sources) -> anyhow::Result<()> {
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
pub(super) fn take_approvals(file: &Path, staging: &Staging) -> anyhow::Result<()> {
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
pub(super) struct MountedClaims {
    node: PathBuf,
    registry: PathBuf,
}

impl MountedClaims {
    pub(super) fn under(mounts: &Path) -> Self {
        Self {
            node: mounts.join("node1"),
            registry: mounts.join("registry"),
        }
    }

    /// Makes the arguments name the site in which the restart is staged, and the registry's key. In node1's claim, a staged validator
    /// outlives a Job that lacks approvals, and needs no copy.
    pub(super) fn direct(&self, args: &mut RestoreArgs, sources: &mut Sources) {
        const KEY: &str = "AUTHORITY_KEY_FILE";
        let home = self.node.join(WORK);
        let file = |name: &str| {
            sources
                .get(Role::Registry, name)
                .map(|value| PathBuf::from(value.text))
        };
        if let Some(key) = file(KEY) {
            if key.exists() || file("AUTHORITY_COMMAND").is_none() {
                args.authority_key.get_or_insert(key);
            }
            // Adoption writes the key, and a mounted Secret is read-only.
            sources.set(KEY, home.join(KEY_COPY).display().to_string());
        }
        args.site.home = Some(home);
    }

    /// Undoes an interrupted run, and checks that the claims are empty.
    pub(super) fn open(&self, staging: &Staging) -> anyhow::Result<()> {
        self.roll_back(&staging.node(&NodeId::numbered(1)))?;
        self.check_empty()
    }

    /// Moves a staged restart into the claims.
    pub(super) fn fill(&self, staging: &Staging) -> anyhow::Result<()> {
        self.publish(&staging.node(&NodeId::numbered(1)), &staging.registry())?;
        output::note("Restored node1 and the registry, which will add the other validators.");
        Ok(())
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

#[cfg(test)]
mod tests;
