//! `axolotl backup list` and `verify`.

use std::{
    env,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant, UNIX_EPOCH},
};

use anyhow::{Context, bail, ensure};
use axolotl_archive::{ArchiveError, Branch};
use axolotl_client::{
    options::OutputArgs,
    output::{self, Usage},
    table,
};
use axolotl_common::{Epoch, Height, registry_backup};
use axolotl_service::backup_url::BackupUrl;
use axolotl_settings::{Role, Sources};
use clap::Args;
use serde::Serialize;
use serde_json::json;

use super::{
    Outcome, read_password,
    single::{GENESIS, Single},
    stored::{AccessArgs, Listed, plain_directory, shortfall, url_of},
    target,
};

#[derive(Args, Clone, Debug)]
pub(super) struct InspectArgs {
    /// A directory or s3:// URL that `axolotl backup` wrote to, or one backup in such a directory [default: BACKUP_URL of the
    /// settings, with their password and credentials].
    backup: Option<PathBuf>,
    #[command(flatten)]
    access: AccessArgs,
    #[command(flatten)]
    output: OutputArgs,
}

impl InspectArgs {
    /// Returns the place, and these arguments with the secrets of the settings where they name none.
    fn resolve(&self, sources: &Sources) -> Result<(BackupUrl, Self), Usage> {
        let setting = |name| Some(PathBuf::from(sources.get(Role::Registry, name)?.text));
        let mut args = self.clone();
        if let Some(named) = &self.backup {
            return Ok((url_of(named)?, args));
        }
        let place = setting("BACKUP_URL").ok_or_else(|| {
            Usage("name a backup, or with --config the settings that have BACKUP_URL".to_owned())
        })?;
        let access = &mut args.access;
        access.password_file = access
            .password_file
            .take()
            .or_else(|| setting("BACKUP_PASSWORD_FILE"));
        access.credentials_file = access
            .credentials_file
            .take()
            .or_else(|| setting("BACKUP_CREDENTIALS_FILE"));
        Ok((url_of(&place)?, args))
    }
}

/// Returns a block's time in RFC 3339.
pub(crate) fn block_time(timestamp: u64) -> String {
    /// The end of the year 9999.
    const LATEST: u64 = 253_402_300_799;
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(timestamp.min(LATEST)))
        .to_string()
}

/// Lists what can be restored.
pub(super) fn list(args: &InspectArgs, sources: &Sources) -> anyhow::Result<ExitCode> {
    let (url, args) = args.resolve(sources)?;
    let Some(directory) = plain_directory(&url) else {
        return archive(&args, &url, sources, false);
    };
    let all = Single::at(directory)
        .manifest()
        .map_or_else(|_| target::all_in(directory), |one| vec![one]);
    ensure!(!all.is_empty(), "{url}: {}", ArchiveError::NoArchive);
    let rows = all.iter().map(|one| {
        [
            one.name.clone(),
            one.summary.height.to_string(),
            one.oldest_block.to_string(),
            one.time.clone(),
        ]
        .map(table::plain)
    });
    match args.output.json {
        true => output::print_json(&json!({ "backups": all }))?,
        false => output::print(&table::render(
            ["BACKUP", "HEIGHT", "OLDEST BLOCK", "TAKEN"],
            &Vec::from_iter(rows),
            false,
        ))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Verifies an archive, or one backup.
pub(super) async fn verify(args: &InspectArgs, sources: &Sources) -> anyhow::Result<ExitCode> {
    let (url, args) = args.resolve(sources)?;
    let Some(directory) = plain_directory(&url) else {
        return archive(&args, &url, sources, true);
    };
    let outcome = verify_single(directory, args.access.password_file.as_deref()).await?;
    match args.output.json {
        true => output::print_json(&outcome)?,
        false => output::print(&outcome.text("is valid"))?,
    }
    Ok(ExitCode::SUCCESS)
}

/// A timeline as it is printed.
#[derive(Serialize)]
struct Shown {
    timeline: Epoch,
    /// First and last height of each range.
    restorable: Vec<(Height, Height)>,
    /// The lowest block that comes back with the last restorable one.
    oldest_block: Option<Height>,
    last_block: Height,
    last_block_time: Option<String>,
    bases: usize,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    disowned: bool,
}

impl Shown {
    fn of(listed: &Listed, branch: &Branch) -> Self {
        let last = branch
            .newest
            .as_ref()
            .filter(|newest| newest.height == branch.end);
        let ranges = listed.ranges(branch);
        let end = branch.newest.as_ref().zip(ranges.last());
        Self {
            timeline: branch.id.epoch,
            oldest_block: end.and_then(|(newest, range)| {
                listed.catalog.oldest_block(&newest.timelines, *range.end())
            }),
            restorable: ranges.into_iter().map(|range| range.into_inner()).collect(),
            last_block: branch.end,
            disowned: branch.is_disowned,
            last_block_time: last.map(|last| block_time(last.timestamp)),
            bases: listed
                .catalog
                .bases
                .iter()
                .filter(|base| base.timeline() == branch.id)
                .count(),
        }
    }

    fn cells(&self) -> [table::Cell; 5] {
        let ranges: Vec<_> = self
            .restorable
            .iter()
            .map(|(first, last)| format!("{first} to {last}"))
            .collect();
        [
            format!(
                "{}{}",
                self.timeline,
                if self.disowned { " (disowned)" } else { "" }
            ),
            if ranges.is_empty() {
                "none".to_owned()
            } else {
                ranges.join(", ")
            },
            format!(
                "{} at {}",
                self.last_block,
                self.last_block_time.as_deref().unwrap_or("an unknown time")
            ),
            self.bases.to_string(),
            self.oldest_block
                .map_or_else(|| "none".to_owned(), |oldest| oldest.to_string()),
        ]
        .map(table::plain)
    }
}

fn archive(
    args: &InspectArgs,
    url: &BackupUrl,
    sources: &Sources,
    verifies: bool,
) -> anyhow::Result<ExitCode> {
    let password = args.access.password()?;
    let mut listed = Listed::open(url, &args.access, &password, sources)?;
    let mut faults = Vec::new();
    if verifies {
        let scratch = tempfile::tempdir().context("creating a directory in TMPDIR")?;
        let spec = listed
            .genesis(&scratch.path().join(GENESIS))
            .with_context(|| url.to_string())?;
        for newest in listed
            .branches
            .clone()
            .into_iter()
            .filter_map(|branch| branch.newest)
        {
            listed
                .verify(&spec, |verifier| verifier.all(&newest.timelines))
                .with_context(|| url.to_string())?;
        }
    }
    let registry = || {
        anyhow::Ok(registry_backup::decrypt(
            &password,
            &listed.archive.registry()?,
        )?)
    };
    match registry() {
        Ok((None, _)) => {
            output::note("warning: AUTHORITY_COMMAND signs, so a restore needs that signer");
        }
        outcome => faults.extend(
            outcome
                .err()
                .map(|error| format!("the registry's backup: {error}")),
        ),
    }
    faults.extend(listed.lost.drain(..).map(|error| error.to_string()));
    let timelines: Vec<Shown> = listed
        .branches
        .iter()
        .map(|branch| Shown::of(&listed, branch))
        .collect();
    faults.extend(
        timelines
            .is_empty()
            .then(|| "the archive has no base snapshot yet".to_owned()),
    );
    for (shown, branch) in timelines.iter().zip(&listed.branches) {
        let lines = branch.newest.iter().map(|newest| &newest.timelines);
        for (good, next) in lines.flat_map(|line| listed.catalog.breaks(line)) {
            faults.push(format!("timeline {}: block {} is missing or damaged, so no height between {good} and {next} can be restored", shown.timeline, good.next()));
        }
        let good = shown.restorable.last().map(|(_, last)| *last);
        if good < Some(shown.last_block) {
            faults.push(format!(
                "timeline {}: {}",
                shown.timeline,
                shortfall(good, shown.last_block)
            ));
        }
    }
    if args.output.json {
        let genesis = listed.archive.genesis();
        output::print_json(
            &json!({ "genesis_hash": genesis, "verified": verifies, "timelines": timelines, "faults": faults }),
        )?;
    } else {
        let rows: Vec<_> = timelines.iter().map(Shown::cells).collect();
        output::print(&table::render(
            [
                "TIMELINE",
                "RESTORABLE HEIGHTS",
                "LAST BLOCK",
                "BASES",
                "HISTORY FROM",
            ],
            &rows,
            false,
        ))?;
    }
    ensure!(faults.is_empty(), "{url}:\n  {}", faults.join("\n  "));
    output::note(match verifies {
        true => {
            "These heights are verified. A missing end cannot be detected, so check the time of the last block."
        }
        false => {
            "This goes by the names of the objects; `axolotl backup verify` checks their contents."
        }
    });
    Ok(ExitCode::SUCCESS)
}

/// Without the password, the registry's part is checked for damage only.
pub(super) async fn verify_single(
    path: &Path,
    password_file: Option<&Path>,
) -> anyhow::Result<Outcome> {
    let started = Instant::now();
    let password = read_password(password_file)?;
    let backup = Single::at(path);
    let mut manifest = backup.manifest()?;
    let spec = backup.read_genesis(env::temp_dir()).await?;
    let (has_key, appointment) = backup.verify_registry(&spec, password.as_ref())?;
    manifest.has_authority_key = has_key.or(manifest.has_authority_key);
    let contents = backup.verify_chain(&spec, 100, appointment).await?;
    if !manifest.describes(&spec, &contents) {
        bail!(
            "{}: its manifest describes another backup; its files were mixed up",
            path.display()
        );
    }
    Ok(Outcome {
        path: path.to_owned(),
        manifest,
        password_checked: password.is_some(),
        removed: Vec::new(),
        seconds: started.elapsed().as_secs_f64(),
    })
}
