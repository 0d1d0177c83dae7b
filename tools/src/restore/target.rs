//! Where a restore puts the chain. The commands differ in nothing else.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use anyhow::ensure;
use axolotl_client::output::Usage;
use axolotl_files::At;
use axolotl_settings::Sources;
use tempfile::TempDir;

use super::{RestoreArgs, claims::MountedClaims, site::Site};
use crate::{
    local::{
        Environment,
        home::{Home, WORK},
        members,
    },
    settings::Settings,
    up::{Startup, staging::Staging},
};

/// Where a restore puts the chain.
pub(super) enum Target {
    /// `restore`: a home or Docker's volumes, with whatever survives there. The saved settings come back, and the command starts it.
    Site,
    /// `restore --no-start`: the same, but always a restart, whose data directories the operator takes to other machines.
    StoppedSite,
    /// `up --from-snapshot`: an empty home, which is started with the caller's settings alone.
    EmptyHome(Box<Startup>),
    /// `restore --claims`. The caller's settings must protect the chain as the saved ones did.
    Claims(MountedClaims),
    /// `restore --unpack`: a new directory, which gets files and no validators.
    Files(PathBuf),
}

impl Target {
    /// Returns the start that the site gets, or would get, with these settings.
    pub(super) fn startup(
        &self,
        args: &RestoreArgs,
        settings: &Settings,
        environment: &Environment,
    ) -> anyhow::Result<Startup> {
        match self {
            Self::EmptyHome(startup) => Ok(Startup::clone(startup)),
            _ => args.startup(&mut settings.clone(), environment.clone()),
        }
    }

    /// Whether the command starts the chain, and stays to deliver its history.
    pub(super) fn is_started(&self) -> bool {
        matches!(self, Self::Site | Self::EmptyHome(_))
    }

    /// Whether the site gets the settings of the backup and of its surviving registry.
    pub(super) fn takes_saved_settings(&self) -> bool {
        matches!(self, Self::Site | Self::StoppedSite)
    }

    /// Returns the number of new validators, if it is not left to the chain.
    pub(super) fn nodes(&self, args: &RestoreArgs) -> Option<usize> {
        match self {
            Self::Claims(_) => Some(1),
            _ => args.nodes.map(usize::from),
        }
    }

    /// Locks the site, unless nothing will change there, and checks that the target is free.
    pub(super) fn open(
        &self,
        args: &RestoreArgs,
        startup: &Startup,
        staging: &Staging,
        sources: &Sources,
    ) -> anyhow::Result<Site> {
        match self {
            Self::Claims(claims) => claims.open(staging)?,
            Self::Files(directory) => ensure!(
                args.dry_run || !directory.exists(),
                Usage(format!(
                    "--unpack {}: it exists; name a new directory",
                    directory.display()
                ))
            ),
            _ => {}
        }
        let site = Site::open(startup, sources, self.leaves_site_alone(args))?;
        match site.home() {
            Some(home) if matches!(self, Self::EmptyHome(_)) && !staging.is_ready() => {
                check_empty(home)?;
            }
            _ => {}
        }
        Ok(site)
    }

    pub(super) fn leaves_site_alone(&self, args: &RestoreArgs) -> bool {
        args.dry_run || matches!(self, Self::Files(_))
    }

    /// Creates the directory for temporary files, on the disk that gets the chain.
    pub(super) fn work(&self, args: &RestoreArgs) -> anyhow::Result<TempDir> {
        let mut builder = tempfile::Builder::new();
        builder
            .prefix(WORK)
            .permissions(PermissionsExt::from_mode(0o700));
        let parent = match self {
            _ if args.dry_run => std::env::temp_dir(),
            Self::Files(directory) => parent_of(directory)?,
            _ => {
                // The site is locked, so one that is there was left by a killed run.
                let _ = fs::remove_dir_all(args.site.directory()?.join(WORK));
                builder.rand_bytes(0);
                args.site.directory()?
            }
        };
        Ok(fs::create_dir_all(&parent)
            .and_then(|()| builder.tempdir_in(&parent))
            .at("create a directory in", &parent)?)
    }
}

fn parent_of(directory: &Path) -> std::io::Result<PathBuf> {
    Ok(std::path::absolute(directory)?.with_file_name(""))
}

fn check_empty(home: &Home) -> anyhow::Result<()> {
    ensure!(
        !home.join("nodes").exists()
            && !home.join("registry").exists()
            && members::of(home).is_empty(),
        "{0} already holds a chain. Try `axolotl restore --home {0}` first, which uses what survives there. To restart from the \
         snapshot anyway, stop that chain with `axolotl down` and choose another --home",
        home.quoted()
    );
    Ok(())
}
