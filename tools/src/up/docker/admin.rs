//! Finds the registry of a chain of containers.

use anyhow::ensure;
use axolotl_settings::Sources;

use super::{client::docker, project::Project};
use crate::up::AdminAccess;

/// Returns where the registry is published, and its admin token.
pub(in crate::up) fn access(sources: &Sources) -> anyhow::Result<AdminAccess> {
    let project = Project::lock(sources)?;
    let container = project.container("registry");
    ensure!(
        project.runs("registry")?,
        "the container {container} of the network {} is not running; start it with `axolotl up --docker`",
        project.network
    );
    let token = docker(&["exec", &container, "axolotl-registry", "admin-token"])?;
    let url = format!("http://{}", project.published("registry", 9090)?);
    Ok(AdminAccess::Token(url, token.parse()?))
}
