//! `axolotl restore`: looks at what survives, and brings the chain back in the way that loses least (decision 58).
//!
//! It only chooses among the existing procedures and prepares their data. `up` starts the chain, and its older
//! blocks follow.

mod backup;
mod claims;
mod history;
mod plan;
mod report;
mod restart;
mod revive;
mod settings;
mod site;
mod survey;

use std::{
    collections::BTreeSet,
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, ensure};
use axolotl_client::{
    options::{self, OutputArgs},
    output::{self, Usage},
};
use axolotl_common::{BlockRanges, registry_api::MAX_SPARES};
use axolotl_settings::{
    Role,
    saved::{SavedSettings, SettingsOrigin},
    value,
};
use axolotl_storage::files::At;
use clap::{Args, value_parser};
use tempfile::TempDir;

use self::{
    backup::Backup,
    history::Pending,
    plan::Procedure,
    report::Report,
    revive::Decision,
    site::Site,
    survey::{Plan, Survey},
};
use crate::{
    backup::stored::AccessArgs,
    local::{Environment, SERVICE_DIRECTORY, SiteArgs, home::WORK},
    operate::ask,
    settings::{Settings, report},
    up::{UpArgs, check, old_site, staging::Staging},
};

const CONSENT: &str = "Consent";
const NEW_SITE: &str = "The restored site";

/// Arguments of `axolotl restore`.
#[derive(Args, Clone, Debug)]
pub struct RestoreArgs {
    /// A directory or s3:// URL that `axolotl backup` wrote to, or a snapshot file [default: BACKUP_URL, if the chain's settings survive].
    source: Option<PathBuf>,
    /// With a snapshot file: the chain's genesis.json.
    #[arg(
        long,
        value_name = "FILE",
        requires = "source",
        conflicts_with = "claims"
    )]
    genesis: Option<PathBuf>,
    /// Print the plan, and change nothing.
    #[arg(long)]
    dry_run: bool,
    /// Also use this data directory of a surviving node; repeat for each.
    #[arg(long, value_name = "DIR")]
    disk: Vec<PathBuf>,
    /// Restart from this block, and drop all later ones.
    #[arg(long, value_name = "N")]
    height: Option<u64>,
    /// Restart from this timeline of `axolotl backup list` [default: the latest].
    #[arg(long, value_name = "N")]
    timeline: Option<u64>,
    /// Start nothing, but write snapshot, genesis, registry backup and settings to this new directory, for several machines.
    #[arg(long, value_name = "DIR")]
    unpack: Option<PathBuf>,
    /// For the Helm chart and the playbooks: start nothing, but fill DIR/registry and DIR/node1.
    #[arg(long, value_name = "DIR", hide = true, conflicts_with_all = ["unpack", "docker"])]
    claims: Option<PathBuf>,
    #[command(flatten)]
    access: AccessArgs,
    /// Where the chain ran, or is to run.
    #[command(flatten)]
    pub site: SiteArgs,
    #[command(flatten)]
    output: OutputArgs,
    /// Accept the loss of all blocks after the plan's last one.
    #[arg(long, help_heading = CONSENT)]
    accept_data_loss: bool,
    /// Confirm that the lost registry and validators are off for good, and not merely unreachable.
    #[arg(long, help_heading = CONSENT)]
    old_site_is_off: bool,
    /// JSON-RPC address that must not answer, besides those of the nodes in the backup; repeat for each.
    #[arg(long, value_name = "URL", help_heading = CONSENT)]
    old_node: Vec<String>,
    /// For a forced recovery of a chain with offline keys: file from `axolotl authority accept-loss`.
    #[arg(long, value_name = "FILE", help_heading = CONSENT)]
    approvals: Option<PathBuf>,
    /// Appointment of the authority key, from `axolotl authority appoint`.
    #[arg(long, value_name = "FILE", help_heading = CONSENT)]
    appointment: Option<PathBuf>,
    /// For a restart: file with the authority key, unless the registry or backup has it, or AUTHORITY_COMMAND signs.
    #[arg(long, value_name = "FILE", help_heading = CONSENT)]
    authority_key: Option<PathBuf>,
    /// Validators after a restart, 1 to 10 [default: as before].
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(1..=10), help_heading = NEW_SITE)]
    nodes: Option<u8>,
    /// Spares, 0 to 16 [default: as before].
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(0..=i64::from(MAX_SPARES)), help_heading = NEW_SITE)]
    spares: Option<u8>,
    /// JSON-RPC port for clients [default: as before].
    #[arg(long, env = "GATEWAY_PORT", value_name = "PORT", value_parser = value::within("a port", 1..=u16::MAX), help_heading = NEW_SITE)]
    port: Option<u16>,
    /// Port of the registry [default: as before].
    #[arg(long, env = "REGISTRY_PORT", value_name = "PORT", value_parser = value::within("a port", 1..=u16::MAX), help_heading = NEW_SITE)]
    registry_port: Option<u16>,
    /// Time for the chain to take transactions, once its data is in place.
    #[arg(long, default_value = "10m", value_parser = options::time, value_name = "TIME", help_heading = NEW_SITE)]
    timeout: Duration,
}

impl RestoreArgs {
    /// Returns the `up` that starts the chain with these settings.
    fn up(&self, settings: &Settings, environment: &Environment) -> anyhow::Result<UpArgs> {
        let mut up = UpArgs::for_restore(&self.site, &settings.sources)?;
        up.nodes = self.nodes;
        up.spares = self.spares;
        up.port = self.port.unwrap_or(up.port);
        up.registry_port = self.registry_port.unwrap_or(up.registry_port);
        up.timeout = self.timeout;
        up.silent = self.output.json;
        up.resolve(&mut settings.clone(), environment.clone())?;
        Ok(up)
    }

    fn leaves_site_alone(&self) -> bool {
        self.dry_run || self.unpack.is_some()
    }

    /// Creates the directory for temporary files, on the disk that gets the chain.
    fn work(&self) -> anyhow::Result<TempDir> {
        let mut builder = tempfile::Builder::new();
        builder
            .prefix(WORK)
            .permissions(PermissionsExt::from_mode(0o700));
        let parent = match &self.unpack {
            _ if self.dry_run => std::env::temp_dir(),
            Some(directory) => {
                ensure!(
                    !directory.exists(),
                    Usage(format!(
                        "--unpack {}: it exists; name a new directory",
                        directory.display()
                    ))
                );
                std::path::absolute(directory)?.with_file_name("")
            }
            None => {
                // The site is locked, so one that is there was left by a killed run.
                let _ = fs::remove_dir_all(self.site.directory()?.join(WORK));
                builder.rand_bytes(0);
                self.site.directory()?
            }
        };
        Ok(fs::create_dir_all(&parent)
            .and_then(|()| builder.tempdir_in(&parent))
            .at("create a directory in", &parent)?)
    }
}

/// A restore that has its plan.
struct Restore<'a> {
    args: &'a RestoreArgs,
    up: UpArgs,
    site: &'a Site,
    work: &'a Path,
    survey: Survey,
    plan: Plan,
}

/// What is left to do once the data is in place.
#[derive(Default)]
struct Prepared {
    /// `None` where an interrupted restart was finished.
    report: Option<Report>,
    decision: Option<Decision>,
    history: Option<Pending>,
}

impl From<Report> for Prepared {
    fn from(report: Report) -> Self {
        Self {
            report: Some(report),
            ..Self::default()
        }
    }
}

/// A consent that a plan needs.
struct Consent {
    flag: &'static str,
    question: &'static str,
    is_given: bool,
}

impl Restore<'_> {
    fn is_restart(&self) -> bool {
        self.plan.procedure == Procedure::Restart
    }

    /// Whether this command starts the chain, and can therefore deliver older blocks afterwards.
    fn starts_chain(&self) -> bool {
        self.args.unpack.is_none() && self.args.claims.is_none()
    }

    /// Returns the blocks of a restart that come from the backup, if the chain starts before they are all in place.
    fn promised_history(&self) -> BlockRanges {
        let span = self.plan.span.as_ref().filter(|_| self.starts_chain());
        span.map_or_else(BlockRanges::default, |span| {
            BlockRanges::of(span.holdings.oldest_block, span.holdings.position.height)
        })
    }

    fn consents(&self) -> Vec<Consent> {
        let may_lose = self.plan.procedure.may_lose_blocks();
        let off = (may_lose || !self.survey.has_own_registry()).then_some(Consent {
            flag: "--old-site-is-off",
            question: "A registry or validators that are only cut off could fork the chain. Are the lost ones off for good?",
            is_given: self.args.old_site_is_off,
        });
        let loss = may_lose.then_some(Consent {
            flag: "--accept-data-loss",
            question: "Permanently give up every later block?",
            is_given: self.args.accept_data_loss,
        });
        off.into_iter()
            .chain(loss)
            .filter(|_| self.args.unpack.is_none())
            .collect()
    }

    fn obtain_consents(&self) -> anyhow::Result<()> {
        let missing: Vec<Consent> = self
            .consents()
            .into_iter()
            .filter(|consent| !consent.is_given)
            .collect();
        let flags: Vec<&str> = missing.iter().map(|consent| consent.flag).collect();
        missing
            .iter()
            .try_for_each(|consent| ask(consent.question, &flags.join(" ")))
    }

    /// Whether the registry comes from the backup. One that waits for its takeover comes again with a new appointment.
    fn restores_registry(&self) -> bool {
        !self.is_restart()
            && !self.survey.has_own_registry()
            && (self.survey.registry.is_none() || self.args.appointment.is_some())
    }

    /// Fails while a node of the chain runs outside this site.
    async fn ensure_alone(&self) -> anyhow::Result<()> {
        let is_own = |key| {
            self.survey
                .disks
                .iter()
                .chain(&self.survey.forked)
                .any(|disk| disk.is_in_site && disk.state.identity.public_key == key)
        };
        let nodes = self
            .survey
            .stores
            .iter()
            .flat_map(|stored| stored.nodes.values());
        let (own, others): (Vec<_>, Vec<_>) = nodes.partition(|node| is_own(node.public_key));
        let urls = others.iter().map(|node| node.rpc_url.clone());
        let known: BTreeSet<String> = urls
            .filter(|url| !url.is_empty() && own.iter().all(|node| node.rpc_url != *url))
            .collect();
        old_site::ensure_only(
            self.plan.end.genesis,
            &self.args.old_node,
            &Vec::from_iter(known),
            self.site.home(),
        )
        .await?;
        self.ensure_archive_is_still().await
    }

    async fn ensure_archive_is_still(&self) -> anyhow::Result<()> {
        match &self.survey.backup {
            Some(backup) => backup.ensure_still().await,
            None => Ok(()),
        }
    }

    /// Checks all that can be checked without a change.
    async fn check(&self, settings: &Settings) -> anyhow::Result<()> {
        let validators = self
            .plan
            .end
            .validators
            .len()
            .min(self.site.max_validators());
        let nodes = self.args.nodes.or(validators.try_into().ok());
        let most = self.site.max_validators();
        ensure!(
            nodes.is_none_or(|nodes| usize::from(nodes) <= most),
            Usage(format!(
                "--nodes: at most {most} here; `axolotl scale` adds more"
            ))
        );
        let fatal: Vec<_> = self
            .up
            .plan
            .findings
            .iter()
            .filter(|finding| finding.is_fatal)
            .cloned()
            .collect();
        report(
            &fatal,
            check::faults(settings, &self.args.site, &self.up.plan, nodes)?,
        )?;
        if self.restores_registry() {
            revive::check_registry(self).await?;
        }
        match self.plan.procedure {
            Procedure::Restart => restart::check(self).await,
            Procedure::ForcedRecovery => self.ensure_alone().await,
            _ => Ok(()),
        }
    }

    /// Stages what the site lacks.
    async fn stage(&self, staging: &Staging) -> anyhow::Result<()> {
        self.site.stop(&self.up).await?;
        match self.is_restart() {
            true => restart::stage(self, staging).await,
            false => revive::stage_registry(self, staging),
        }
    }
}

/// Plans a restore and, unless it is a dry run, carries it out.
///
/// # Errors
/// When nothing can be restored, a consent or an approval is missing, or the chain does not start. No data is overwritten.
pub async fn run(
    args: RestoreArgs,
    mut settings: Settings,
    environment: Environment,
) -> anyhow::Result<ExitCode> {
    if let Some(mounts) = args.claims.clone() {
        Box::pin(claims::fill(&mounts, args, settings, &environment)).await?;
        return Ok(ExitCode::SUCCESS);
    }
    args.spares
        .iter()
        .for_each(|spares| settings.sources.set("SPARE_NODES", spares.to_string()));
    let Prepared {
        mut report,
        decision,
        history,
    } = Box::pin(prepare(&args, &mut settings, &environment)).await?;
    if !args.leaves_site_alone() {
        let mut up = args.up(&settings, &environment)?;
        up.nodes = None;
        let steering = async {
            match &decision {
                Some(decision) => decision.pass_on(&up, &settings.sources).await,
                None => std::future::pending().await,
            }
        };
        let code = tokio::select! {
            started = Box::pin(crate::up::run(up.clone(), settings.clone(), environment)) => started?,
            Err(refusal) = steering => return Err(refusal),
        };
        if code != ExitCode::SUCCESS {
            return Ok(code);
        }
        if let Some(file) = &settings.sources.config
            && args.site.directory()?.starts_with(SERVICE_DIRECTORY)
        {
            output::note(&format!(
                "warning: the chain runs outside systemd. Before the units take it over, set AXOLOTL_CONFIG={} for them, or they may start it without its tokens (docs/disasters.md)",
                file.path.display()
            ));
        }
        if let Some(history) = history {
            let delivered = async {
                let registry = site::operator(&up, &settings.sources);
                history
                    .deliver(&registry.context("its registry is not running")?)
                    .await
            };
            Box::pin(delivered)
                .await
                .context("the chain runs, but lacks older blocks")?;
        }
        report.iter_mut().for_each(|report| report.restored = true);
    }
    match report {
        Some(report) if args.output.json => output::print_json(&report)?,
        None if args.output.json => output::print_json(&serde_json::json!({ "restored": true }))?,
        _ if args.dry_run => output::note("Nothing was changed."),
        _ => {}
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the saved settings, those that count most first. A surviving registry's are newer than a backup's, but their files may
/// be lost.
fn saved_settings(own: Option<SavedSettings>, backup: Option<&Backup>) -> Vec<SavedSettings> {
    let backup = backup.filter(|_| !own.as_ref().is_some_and(SavedSettings::has_all_files));
    let mut saved = backup.and_then(Backup::settings).cloned();
    // A new timeline there would hide later blocks, or the chain that a rehearsal copied.
    if backup.is_some_and(|backup| !backup.is_archive())
        && let Some(url) = saved
            .as_mut()
            .and_then(|saved| saved.remove(Role::Registry, "BACKUP_URL"))
    {
        output::note(&format!(
            "warning: the chain was also archived to {}, which may have later blocks and epochs. From this backup, it comes back without BACKUP_URL",
            url.value
        ));
    }
    saved.into_iter().chain(own).collect()
}

/// Does everything before the start, under the site's lock.
async fn prepare(
    args: &RestoreArgs,
    settings: &mut Settings,
    environment: &Environment,
) -> anyhow::Result<Prepared> {
    let (up, staging) = (args.up(settings, environment)?, Staging::of(&args.site)?);
    let site = Site::open(&up, &settings.sources, args.leaves_site_alone())?;
    if staging.is_ready() {
        ensure!(
            !args.leaves_site_alone(),
            "an interrupted restore is moving its data into place; `axolotl restore` finishes it"
        );
        output::note("Finishing an interrupted restore …");
        let was_restart = staging.restart()?.is_some();
        site.publish(&staging, &up, &settings.sources)?;
        if was_restart {
            output::note("If `axolotl status` then reports missing history, repeat this command.");
            return Ok(Prepared::default());
        }
    }
    let work = args.work()?;
    let registry = site.registry(work.path())?;
    let own = registry
        .as_deref()
        .and_then(SettingsOrigin::left_in)
        .map(|origin| origin.read())
        .transpose()?;
    let backup = Backup::find(args, &up, own.as_ref(), &settings.sources, work.path())?;
    let saved = saved_settings(own, backup.as_ref());
    let archive = backup
        .as_ref()
        .filter(|backup| backup.is_archive())
        .map(|backup| backup.url.to_string());
    let is_running = site::operator(&up, &settings.sources).is_some();
    let has_settings = settings.sources.config.is_some()
        || saved.iter().any(SavedSettings::is_complete)
        || args.site.was_open(&settings.sources);
    let restored = |directory: &Path| {
        let mut merged = settings.clone();
        for saved in saved.iter().filter(|_| args.unpack.is_none()) {
            settings::apply(
                saved,
                &args.site,
                directory,
                archive.as_deref(),
                &mut merged.sources,
            )?;
        }
        anyhow::Ok((args.up(&merged, environment)?, merged))
    };
    // The disks may need a password from the saved settings, which reach the site only after the consent.
    let (up, trial) = restored(work.path())?;
    let mut survey = Survey::take(
        &site,
        registry,
        backup,
        (args, &up),
        &trial.sources,
        work.path(),
    )
    .await?;
    let plan = survey.plan(args)?;
    let mut restore = Restore {
        args,
        up,
        site: &site,
        work: work.path(),
        survey,
        plan,
    };
    let mut report = Report::new(
        &restore.survey,
        &restore.plan,
        restore
            .consents()
            .iter()
            .map(|consent| consent.flag)
            .collect(),
    );
    report.show(args.output.json)?;
    if let Some(directory) = &args.unpack {
        if !args.dry_run {
            restart::unpack(&restore, directory)?;
        }
        return Ok(report.into());
    }
    let needs_staging = restore.is_restart() || restore.restores_registry();
    // A registry that keeps running has its settings.
    let needs_settings = needs_staging || !is_running;
    ensure!(has_settings || !needs_settings,
        Usage("the chain's settings are not all known, so it could come back without its tokens and TLS; name them with --config FILE, or pass \
               --config /dev/null if it had none".to_owned())
    );
    restore.check(&trial).await?;
    let decision = Decision::of(&restore)?;
    if args.dry_run {
        return Ok(report.into());
    }
    restore.obtain_consents()?;

    if needs_settings {
        (restore.up, *settings) = restored(&args.site.directory()?)?;
        // Before the data, so that no later `up` starts without the tokens.
        args.site.remember(&settings.sources)?;
    }
    if needs_staging {
        restore
            .stage(&staging)
            .await
            .map_err(|error| report.fail(error, args.output.json))?;
        staging.mark_ready()?;
        site.publish(&staging, &restore.up, &settings.sources)?;
    }
    let history = restore.survey.backup.as_ref().map(|backup| Pending {
        blocks: backup.history(&restore.plan.end.timelines),
        promised: restore.promised_history(),
    });
    Ok(Prepared {
        report: Some(report),
        decision,
        history,
    })
}
