//! Chains that have not raised `oldest-release`.
//!
//! The program founds no such chain, so a test writes the finished genesis, and has the registry
//! adopt it. The registry then takes over by itself, once a quorum of the validators runs.

use std::{
    fs,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use anyhow::{Context, ensure};
use axolotl_common::{Member, genesis::GenesisTemplate};
use axolotl_storage::DataDir;
use tokio::process::Command;

use crate::{binaries, cluster::START};

/// Creates a registry's store for the chain of a template, but without an oldest release. Each
/// validator is a label with a data directory that has its key.
///
/// # Errors
/// When the template or a directory cannot be read, or the registry refuses the genesis.
pub async fn found(
    template: &Path,
    validators: &[(String, PathBuf)],
    registry_dir: &Path,
) -> anyhow::Result<()> {
    let mut members = Vec::new();
    for (label, directory) in validators {
        let identity = DataDir::identity(directory)?;
        members.push(Member {
            node_id: label.parse()?,
            public_key: identity.public_key,
            volume_id: identity.volume_id,
        });
    }

    // Keys of nodes and of registries lie in files of the same form.
    let scratch = tempfile::tempdir()?;
    let authority = DataDir::open(&scratch.path().join("authority"))?;

    let template = GenesisTemplate::parse(&fs::read(template)?)?;
    let now = UNIX_EPOCH.elapsed()?.as_secs();
    let document = template.build_genesis(&members, &authority.key().public(), now)?;
    let mut genesis = document.value().clone();
    let settings = genesis["axolotl"].as_object_mut();
    settings.context("no settings")?.remove("oldestRelease");
    let genesis_file = scratch.path().join("genesis.json");
    fs::write(&genesis_file, genesis.to_string())?;

    // An adopted registry starts only the nodes whose disks belong to a chain.
    for (_, directory) in validators {
        fs::copy(&genesis_file, directory.join("genesis.json"))?;
    }

    let mut adopt = Command::new(binaries::axolotl()?);
    adopt.args(["registry", "adopt"]).env_clear();
    adopt.arg("--genesis").arg(genesis_file);
    adopt.arg("--data-dir").arg(registry_dir);
    adopt
        .arg("--authority-key")
        .arg(authority.path().join("node.key"));
    let output = tokio::time::timeout(START, adopt.kill_on_drop(true).output()).await??;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}
