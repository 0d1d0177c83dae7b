//! The targets of a restore: where it puts the chain.
//!
//! All restores run the same pipeline, and differ only in their target.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use anyhow::ensure;
use axolotl_client::output::UsageError;
use axolotl_files::At;
use axolotl_settings::SettingSources;
use tempfile::TempDir;

use super::{RestoreArgs, claims::MountedVolumeClaims, site::LockedSite};
use crate::{
    local::home::WORK,
    up::{StartupOptions, staging::StagingDir},
};

/// Where a restore puts the chain.
pub(super) enum RestoreTarget {
    /// `restore`: a home or Docker's volumes, with whatever survives there. The saved settings are
    /// restored, and the command starts the chain.
    Site,
    /// `restore --no-start`: like `Site`, but always a restart, and nothing is started. The
    /// operator moves the new data directories to other machines.
    StoppedSite,
    /// `restore --claims`: the volumes that the Helm chart or the playbooks provide. The caller's
    /// settings must protect the chain as the saved ones did.
    Claims(MountedVolumeClaims),
    /// `restore --unpack`: a new directory, which gets files and no validators.
    UnpackDirectory(PathBuf),
}

impl RestoreTarget {
    /// Returns whether the command starts the chain, and stays to deliver its history.
    pub(super) fn starts_chain(&self) -> bool {
        matches!(self, Self::Site)
    }

    /// Returns whether the site gets the settings of the backup and of its surviving registry.
    pub(super) fn takes_saved_settings(&self) -> bool {
        matches!(self, Self::Site | Self::StoppedSite)
    }

    /// Returns the number of validators after a restart; `None` keeps the chain's previous number.
    pub(super) fn validator_count(&self, args: &RestoreArgs) -> Option<usize> {
        match self {
            Self::Claims(_) => Some(1),
            _ => args.validator_count.map(usize::from),
        }
    }

    /// Opens the site, and checks that a target which must be empty is so. Locks the site, unless
    /// nothing will change there.
    pub(super) fn open(
        &self,
        args: &RestoreArgs,
        startup: &StartupOptions,
        staging: &StagingDir,
        sources: &SettingSources,
    ) -> anyhow::Result<LockedSite> {
        match self {
            Self::Claims(claims) => claims.prepare(staging)?,
            Self::UnpackDirectory(directory) => ensure!(
                args.dry_run || !directory.exists(),
                UsageError(format!(
                    "--unpack {}: it exists; name a new directory",
                    directory.display()
                ))
            ),
            _ => {}
        }

        LockedSite::open(startup, sources, self.leaves_site_unchanged(args))
    }

    /// Returns whether the command changes nothing in the site.
    pub(super) fn leaves_site_unchanged(&self, args: &RestoreArgs) -> bool {
        args.dry_run || matches!(self, Self::UnpackDirectory(_))
    }

    /// Creates the directory for temporary files. Except in a dry run, it is on the file system
    /// that receives the chain.
    pub(super) fn create_work_dir(&self, args: &RestoreArgs) -> anyhow::Result<TempDir> {
        let mut builder = tempfile::Builder::new();
        builder
            .prefix(WORK)
            .permissions(PermissionsExt::from_mode(0o700));

        let parent = if args.dry_run {
            std::env::temp_dir()
        } else if let Self::UnpackDirectory(directory) = self {
            parent_of(directory)?
        } else {
            // Here the temporary directory has a fixed name. This command holds the site's lock, so
            // an existing directory of that name can only be left over from a killed run.
            let _ = fs::remove_dir_all(args.site.directory()?.join(WORK));
            builder.rand_bytes(0);
            args.site.directory()?
        };

        Ok(fs::create_dir_all(&parent)
            .and_then(|()| builder.tempdir_in(&parent))
            .at("create a directory in", &parent)?)
    }
}

fn parent_of(directory: &Path) -> std::io::Result<PathBuf> {
    Ok(std::path::absolute(directory)?.with_file_name(""))
}
