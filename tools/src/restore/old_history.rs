//! Brings back the *old history* of a moved chain: the blocks before its genesis, which a gateway
//! serves from its `HISTORY_URL`.
//!
//! ```text
//! plan     decides what becomes of the old history; pure
//! source   finds out whether HISTORY_URL has survived
//! ```
//!
//! If that source is lost, the gateway is pointed at a directory of the site, and the archive's
//! copy is written there only once the chain runs. The gateway refuses old blocks and unknown
//! hashes until the copy has the last old block, which is written last.

mod plan;
mod source;
#[cfg(test)]
mod tests;

use std::{
    fs::{self, Permissions},
    net::Ipv4Addr,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf, absolute},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, bail, ensure};
use axolotl_archive::{Archive, OldHistory};
use axolotl_client::output::{self, UsageError};
use axolotl_common::Height;
use axolotl_files::{At, create_private_dir};
use axolotl_service::http_url;
use axolotl_settings::{
    Role, SettingSources,
    without::{WITHOUT, Waiver, Without},
};
use serde_json::json;
use tokio::time::sleep;

pub(super) use self::plan::OldHistoryPlan;
use self::{
    plan::{OldHistorySituation, OldHistoryState},
    source::LastOldBlock,
};
use super::{
    RestoreArgs, backup::Backup, history::unless_interrupted, pipeline::PlannedRestore, settings,
    trees::names_in,
};
use crate::{
    backup::single::{CLEAR, run_detached},
    local::{SiteArgs, home::RESTORED},
    status::gateway::GatewayStatus,
    up::StartupOptions,
};

const HISTORY_URL: &str = "HISTORY_URL";
/// The directory in [`RESTORED`] that gets the archive's copy.
const DIRECTORY: &str = "old-history";
/// Code of the gateway's warning that it cannot read its source.
const HISTORY_UNREACHABLE: &str = "history_unreachable";
/// Time for the gateway to withdraw that warning. It checks a failing source every second.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The old blocks that an archive holds, up to the last one.
struct ArchivedOldHistory {
    archive: Arc<Archive>,
    contents: OldHistory,
    first_block: Height,
    last_block: LastOldBlock,
}

impl ArchivedOldHistory {
    /// Returns `None` unless the backup is an archive that holds the last old block.
    fn of(backup: &Backup) -> anyhow::Result<Option<Self>> {
        let (Some(archive), Some(last_block)) = (backup.archive(), LastOldBlock::of(&backup.spec))
        else {
            return Ok(None);
        };

        let contents = OldHistory::list(archive, &backup.spec)
            .with_context(|| format!("{}: listing the old history", backup.url))?;
        Ok(contents.and_then(|contents| {
            Some(Self {
                archive: Arc::clone(archive),
                first_block: contents.restorable_from()?,
                contents,
                last_block,
            })
        }))
    }

    /// Writes the copy, or what an interrupted run has left of that work.
    async fn write(self, directory: PathBuf) -> anyhow::Result<()> {
        run_detached(move || {
            let first = self.first_block.0;
            let bar = output::long_bar(self.last_block.height.0 - first).with_finish(CLEAR);
            let mut show = |written: Height| bar.set_position(written.0.saturating_sub(first));
            self.contents
                .restore(&self.archive, &directory, &mut show)?;

            ensure!(
                source::is_copy(&directory, self.last_block),
                "the copy in {} is damaged; empty that directory, and repeat this command",
                directory.display()
            );
            Ok(())
        })
        .await
    }

    /// Returns the sentence to print once the copy is in `directory`.
    fn describe_written(&self, directory: &Path) -> String {
        let mut text = format!(
            "Blocks {} to {} of the old chain are back, in {}.",
            self.first_block,
            self.last_block.height,
            directory.display()
        );
        if self.first_block > Height(0) {
            text += " The backup lacks the earlier ones.";
        }
        text
    }
}

/// An archive's copy that this command writes for the site's gateway, once the chain runs.
pub(super) struct OldHistoryDelivery {
    archived: ArchivedOldHistory,
    directory: PathBuf,
    /// Whether `HISTORY_URL` names something other than `directory` so far.
    pub(super) changes_settings: bool,
}

/// Decides what becomes of the old history, and changes nothing. There is no plan if the chain has
/// not moved or has given its old history up, or if no backup tells which block it continues.
pub(super) async fn plan(
    restore: &PlannedRestore<'_>,
    is_site_running: bool,
) -> anyhow::Result<(Option<OldHistoryPlan>, Option<OldHistoryDelivery>)> {
    let backup = restore.survey.backup.as_ref();
    let Some(last_block) = backup.and_then(|backup| LastOldBlock::of(&backup.spec)) else {
        return Ok((None, None));
    };

    // An archive whose old history cannot be listed must not keep the chain down.
    let archives = restore.survey.backups().filter_map(|backup| {
        let archived = ArchivedOldHistory::of(backup)
            .inspect_err(|error| output::note(&format!("warning: {error:#}")));
        Some((backup.url.to_string(), archived.ok()??))
    });
    let (archive_url, archived) = archives
        .min_by_key(|(_, archived)| archived.first_block)
        .unzip();

    let role_settings = &restore.startup.role_settings;
    let setting = |name: &str| role_settings.text(Role::Gateway, name);
    let source = setting(HISTORY_URL);
    let site_directory = restore.args.site.directory()?;
    let directory = site_directory.join(RESTORED).join(DIRECTORY);
    let is_own_source = source.and_then(http_url::parse_directory).as_ref() == Some(&directory);

    let is_gateway_here = restore.target.starts_chain();
    let has_source_survived = match source {
        Some(source) if is_gateway_here => source::serves(source, last_block, role_settings).await,
        _ => false,
    };

    // A running gateway keeps its settings. It reads the directory only if an earlier run of this
    // command has pointed it there.
    let can_use_directory = !is_site_running || directory.exists();
    let without = Without::from_text(setting(WITHOUT).unwrap_or_default());
    let situation = OldHistorySituation {
        last_block: last_block.height,
        archive: archive_url.zip(archived.as_ref().map(|archived| archived.first_block)),
        // An earlier run may have been interrupted before it let the gateway read its copy.
        should_keep_source: has_source_survived && !(is_own_source && archived.is_some()),
        can_serve_copy: is_gateway_here && can_use_directory,
        is_given_up: source.is_none() && without.has(Waiver::OldHistory),
    };

    let plan = situation.plan();
    let is_delivered = plan
        .as_ref()
        .is_some_and(|plan| plan.state == OldHistoryState::Restore);
    let delivery = archived
        .filter(|_| is_delivered)
        .map(|archived| OldHistoryDelivery {
            archived,
            directory,
            changes_settings: !is_own_source,
        });
    Ok((plan, delivery))
}

impl OldHistoryDelivery {
    /// Creates the directory, which Docker must find at the start, and makes it the site's
    /// `HISTORY_URL`.
    pub(super) fn prepare(
        &self,
        site: &SiteArgs,
        sources: &mut SettingSources,
    ) -> anyhow::Result<()> {
        create_private_dir(&self.directory)?;
        if !self.changes_settings {
            return Ok(());
        }

        let directory = self.directory.to_string_lossy();
        let file = settings::replace_for_services(HISTORY_URL, &directory, site, sources)?;
        output::note(&format!(
            "warning: {HISTORY_URL} is {directory} now, as set in {}; remove it from your own variables and files",
            file.display()
        ));
        Ok(())
    }

    /// Writes the copy, and waits until the gateway has no more warning about it.
    pub(super) async fn deliver(self, startup: &StartupOptions) -> anyhow::Result<()> {
        let Self {
            archived,
            directory,
            ..
        } = self;
        let success = archived.describe_written(&directory);

        let delivered = async {
            if !source::is_copy(&directory, archived.last_block) {
                output::note(
                    "The chain takes transactions. Restoring the old chain's history; if you interrupt this, repeat the command.",
                );
                archived.write(directory.clone()).await?;
            }
            if startup.site.docker {
                share_with_containers(&directory)?;
            }
            await_gateway(startup).await
        };
        unless_interrupted(delivered, "interrupted; repeat this command")
            .await
            .context("the chain runs, but lacks the old chain's history")?;

        output::note(&success);
        Ok(())
    }
}

/// Lets the gateway's container read a copy. It runs as another user, and only root could give the
/// files to that user. The private parent directory keeps the users of this machine out.
fn share_with_containers(directory: &Path) -> anyhow::Result<()> {
    let set_mode = |path: &Path, mode| {
        fs::set_permissions(path, Permissions::from_mode(mode)).at("set the mode of", path)
    };
    for name in names_in(directory)? {
        set_mode(&directory.join(name), 0o644)?;
    }
    Ok(set_mode(directory, 0o755)?)
}

/// Waits while the gateway warns that it cannot read the old history.
async fn await_gateway(startup: &StartupOptions) -> anyhow::Result<()> {
    let address = (Ipv4Addr::LOCALHOST, startup.gateway_port).into();
    let started_at = Instant::now();
    loop {
        let gateway = GatewayStatus::local(address, GATEWAY_TIMEOUT).await?;
        let mut warnings = gateway.warnings.into_iter();
        let Some(warning) = warnings.find(|warning| warning.code == HISTORY_UNREACHABLE) else {
            return Ok(());
        };

        if started_at.elapsed() > GATEWAY_TIMEOUT {
            bail!("the gateway warns: {}", warning.message);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Carries out `restore --old-history DIR`, which writes the archive's copy and nothing else.
pub(super) async fn write_only(
    args: &RestoreArgs,
    startup: &StartupOptions,
    sources: &SettingSources,
    directory: &Path,
) -> anyhow::Result<()> {
    let work_dir = tempfile::tempdir()?;
    let Some(backup) = Backup::find(args, startup, None, sources, work_dir.path())? else {
        bail!(UsageError(
            "--old-history: name the backup as SOURCE".to_owned()
        ));
    };
    ensure!(
        !backup.spec.origin().is_zero(),
        "this chain begins at block 0, so it has no old history"
    );
    let archived = ArchivedOldHistory::of(&backup)?.with_context(|| {
        format!(
            "{} lacks the old history; name another backup, or copy it from an old node (docs/migration.md)",
            backup.url
        )
    })?;

    let directory = absolute(directory)?;
    let success = archived.describe_written(&directory);
    let written = json!({
        "directory": directory.to_string_lossy(),
        "first_block": archived.first_block,
        "last_block": archived.last_block.height,
    });
    archived.write(directory).await?;

    output::note(&format!(
        "{success} A gateway serves them if that is its {HISTORY_URL}, and its user can read it."
    ));
    if args.output.json {
        output::print_json(&written)?;
    }
    Ok(())
}
