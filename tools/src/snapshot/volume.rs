//! `axolotl snapshot volume`: the part of a restore that runs in a container. It is a command of
//! its own, because the images have no shell.

use std::{
    fs::{self, File},
    os::unix::fs::chown,
    path::{Path, PathBuf},
};

use axolotl_client::output;
use axolotl_common::NodeId;
use axolotl_files::{At, FileError};
use axolotl_storage::DataDir;
use clap::Args;
use serde::{Deserialize, Serialize};

use super::disk::{self, DiskState};
use crate::{keys::KeyPasswordArgs, local::IMAGE_USER};

/// Arguments of `axolotl snapshot volume`.
#[derive(Args, Clone, Debug)]
pub struct VolumeArgs {
    /// Where the volume is mounted.
    directory: PathBuf,
    /// Give its files to the images' user, and sync them.
    #[arg(long)]
    chown: bool,
}

/// A node's volume that holds a chain.
#[derive(Serialize, Deserialize)]
pub(crate) struct NodeVolume {
    /// The label that the registry gave the node. It differs from the name of the Compose service
    /// if that service once started on an empty volume.
    pub(crate) label: Option<NodeId>,
    pub(crate) state: DiskState,
}

impl VolumeArgs {
    /// Prints what the volume holds as JSON (`null` if no chain), or changes its owner.
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        if self.chown {
            return Ok(chown_all(&self.directory)?);
        }
        output::print_json(&inspect(&self.directory)?)
    }
}

fn inspect(path: &Path) -> anyhow::Result<Option<NodeVolume>> {
    // A directory that cannot be read must not pass for an empty one.
    fs::read_dir(path).map(drop).at("list", path)?;
    if !DataDir::has_chain_in(path) {
        return Ok(None);
    }

    // The Compose file gives nodes no password.
    let password = KeyPasswordArgs {
        key_password_file: None,
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    Ok(Some(NodeVolume {
        state: runtime.block_on(disk::inspect(path, &password))?,
        label: DataDir::label_in(path)?,
    }))
}

/// Recursively makes the images' user the owner of the directories and regular files at `path`, and
/// syncs them.
fn chown_all(path: &Path) -> Result<(), FileError> {
    let metadata = fs::symlink_metadata(path).at("look at", path)?;
    if metadata.is_dir() {
        for entry in fs::read_dir(path).at("list", path)? {
            chown_all(&entry.at("list", path)?.path())?;
        }
    } else if !metadata.is_file() {
        return Ok(());
    }

    chown(path, Some(IMAGE_USER), Some(IMAGE_USER)).at("change the owner of", path)?;
    File::open(path)
        .and_then(|file| file.sync_all())
        .at("sync", path)
}
