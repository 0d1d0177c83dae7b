//! `axolotl config stage`, the first service of a Compose file.
//!
//! The command aborts the start if a setting is wrong. It also copies each role's files into that
//! role's volume, because the services run as a user that cannot read the host's secrets.

mod backup;

use std::{
    fs,
    os::unix::fs::chown,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};
use axolotl_client::output;
use axolotl_files::{copy_text, write_atomic};
use axolotl_genesis::read_template;
use axolotl_service::backup_url::BackupUrl;
use axolotl_settings::{
    ConfigurationFaults, Launcher, Role, SettingSources, SettingsPlan,
    marks::InputFileMark,
    saved::{PLAN_FILE, SavedSettings},
};
use axolotl_storage::genesis_file::is_large;
use clap::Args;

use crate::{
    local::IMAGE_USER,
    settings::{ProcessSettings, report},
    up::check::check_methods,
};

/// Arguments of `axolotl config stage`.
#[derive(Args, Clone, Debug)]
pub struct StageArgs {
    /// Directory in which the host's files are mounted, each under its setting's name in lower case.
    #[arg(id = "from", value_name = "FROM")]
    mounted_host_files_dir: PathBuf,
    /// Directory with the volume of each role, and the directory of BACKUP_URL.
    #[arg(id = "to", value_name = "TO")]
    role_volumes_dir: PathBuf,
    /// The host's AXOLOTL_CONFIG.
    #[arg(long = "host-config", default_value = "")]
    #[arg(id = "host_config", value_name = "HOST_CONFIG")]
    host_config_path: String,
    /// The Compose file runs a follower instead of a chain.
    #[arg(id = "follower", long = "follower")]
    is_follower: bool,
}

pub(super) fn run(args: &StageArgs, settings: &ProcessSettings) -> anyhow::Result<()> {
    let mut sources = settings.sources.clone();
    sources.relocate(&args.mounted_host_files_dir);
    if args.is_follower {
        return stage_follower(args, settings, &sources);
    }

    ensure!(
        args.host_config_path.is_empty(),
        "AXOLOTL_CONFIG has no effect: Compose reads .env only; use `axolotl up --docker --config FILE`"
    );
    let plan = SettingsPlan::new(&sources, Launcher::Compose);
    let is_mounted = |path: &str| Path::new(path).starts_with(&args.mounted_host_files_dir);

    let faults = Role::SERVICES.into_iter().flat_map(|role| {
        let mut values = plan.of(role).clone();
        // Skip input files that are not mounted here: they are inside the service's own container.
        values.retain(|name, value| {
            !sources.catalogue.has_mark::<InputFileMark>(name) || is_mounted(&value.text)
        });
        settings.launched_faults(role, &values)
    });
    let mut cross_role_faults = ConfigurationFaults::default();
    check_methods(&plan, &mut cross_role_faults);
    report(
        &plan.findings,
        faults.chain(cross_role_faults.lines).collect(),
    )?;

    // Leave a large template for the registry to check, because this container has no room to sort
    // its accounts.
    if let Some(template) = plan
        .text(Role::Registry, "GENESIS_TEMPLATE_FILE")
        .filter(|path| is_mounted(path) && !is_large(path.as_ref()))
    {
        read_template(template.as_ref()).context("GENESIS_TEMPLATE_FILE")?;
    }

    if let Some(Ok(url)) = plan
        .text(Role::Registry, "BACKUP_URL")
        .map(str::parse::<BackupUrl>)
    {
        let credentials = plan.text(Role::Registry, "BACKUP_CREDENTIALS_FILE");
        backup::check(
            &url,
            sources.variable("AXOLOTL_BACKUP_DIR"),
            credentials.is_some(),
        )?;
        if matches!(url, BackupUrl::Directory(_)) {
            backup::share(&args.role_volumes_dir.join("backup"))?;
        }
    }

    for role in Role::SERVICES {
        // The registry gets the files of every role: it backs them all up, and passes the nodes'
        // files to the replacement nodes that it starts.
        let files: Vec<&Path> = Role::SERVICES
            .into_iter()
            .filter(|owner| *owner == role || role == Role::Registry)
            .flat_map(|owner| plan.of(owner))
            .filter(|(name, value)| {
                sources.catalogue.has_mark::<InputFileMark>(name) && is_mounted(&value.text)
            })
            .map(|(_, value)| value.text.as_ref())
            .collect();
        let volume = args.role_volumes_dir.join(role.name());
        mirror_files(&volume, &files).with_context(|| volume.display().to_string())?;
    }

    save_plan_for_registry(plan, args)?;
    output::print("The settings are valid.\n")
}

/// Checks the settings of a follower, and copies its files into the volume of the role `node`.
fn stage_follower(
    args: &StageArgs,
    settings: &ProcessSettings,
    sources: &SettingSources,
) -> anyhow::Result<()> {
    ensure!(
        args.host_config_path.is_empty(),
        "AXOLOTL_CONFIG has no effect: Compose reads .env only; put the follower's settings there"
    );

    let values = sources.values_for(Role::Node);
    report(
        &[],
        (settings.validate_role)(Role::Node, &values, sources).faults,
    )?;

    let files: Vec<&Path> = values
        .iter()
        .filter(|(name, _)| sources.catalogue.has_mark::<InputFileMark>(name))
        .map(|(_, value)| Path::new(&value.text))
        .filter(|path| path.starts_with(&args.mounted_host_files_dir))
        .collect();
    let volume = args.role_volumes_dir.join(Role::Node.name());
    mirror_files(&volume, &files).with_context(|| volume.display().to_string())?;

    output::print("The settings are valid.\n")
}

/// Writes the settings of every role to the registry's volume, for its backups. Paths of mounted
/// files are rewritten to name the copies in that volume.
fn save_plan_for_registry(mut plan: SettingsPlan, args: &StageArgs) -> anyhow::Result<()> {
    plan.map_files(|path| {
        let copy = Path::new(path).strip_prefix(&args.mounted_host_files_dir);
        copy.map_or(path.to_owned(), |name| name.to_string_lossy().into_owned())
    });
    let saved = SavedSettings::new(plan.catalogue(), |role| plan.of(role).clone());

    // Change the owner before the rename, so that a running registry never finds a file that it
    // cannot read.
    let file = args
        .role_volumes_dir
        .join(Role::Registry.name())
        .join(PLAN_FILE);
    let new_file = file.with_extension("new");
    write_atomic(&new_file, &saved.to_json())?;
    chown(&new_file, Some(IMAGE_USER), Some(IMAGE_USER))
        .and_then(|()| fs::rename(&new_file, &file))
        .with_context(|| file.display().to_string())
}

/// Copies `files` into `directory`, and removes every other file there except the plan.
fn mirror_files(directory: &Path, files: &[&Path]) -> anyhow::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let is_wanted = name == PLAN_FILE
            || files
                .iter()
                .any(|file| file.file_name() == Some(name.as_os_str()));
        if !is_wanted {
            fs::remove_file(entry.path())?;
        }
    }

    for file in files {
        let copy = directory.join(file.file_name().unwrap_or_default());
        if is_large(file) {
            copy_text(file, &copy)?;
        } else {
            let content = zeroize::Zeroizing::new(fs::read(file)?);
            // A running service may read the copy at any moment, so replace it only if it differs.
            if fs::read(&copy).ok().as_ref() != Some(&*content) {
                write_atomic(&copy, &content)?;
            }
        }
        chown(&copy, Some(IMAGE_USER), Some(IMAGE_USER))?;
    }
    Ok(())
}
