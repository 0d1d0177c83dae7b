//! Calls to a home's registry, with its admin token.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, bail};
use axolotl_client::{http::http_client, options::RegistryArgs};
use axolotl_common::registry_api::Problem;
use axolotl_service::{bearer::BearerToken, control_socket, user_file};

use super::{
    home::Home,
    members::{self, Member, Role},
};

/// Timeout of a call that changes something.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

fn token_file(registry: &Member) -> PathBuf {
    let launch = &registry.launch;
    match launch.option("--admin-token-file", "ADMIN_TOKEN_FILE") {
        Some(file) => launch.directory.join(file),
        None => registry.directory.join("admin_token"),
    }
}

/// How an operator calls the registry of a chain on this machine.
#[derive(Debug)]
pub(crate) enum AdminAccess {
    /// By its control socket.
    Socket(PathBuf),
    /// At this URL, with the admin token.
    Token(String, BearerToken),
}

/// Finds the registry of a home.
pub(super) fn access(home: &Home) -> anyhow::Result<AdminAccess> {
    if let Ok(socket) = control_socket::find(&home.join("registry")) {
        return Ok(AdminAccess::Socket(socket));
    }
    // A home may have too long a path for a socket.
    let registry = members::find(home, Role::Registry).with_context(|| {
        format!(
            "no chain of this user is running in {}; start it with `axolotl up`, or name another with --home, --docker, \
             --data-dir or --registry",
            home.quoted()
        )
    })?;
    let file = token_file(&registry);
    let token = user_file::read(&file).with_context(|| file.display().to_string())?;
    let url = format!("http://{}", registry.address);
    Ok(AdminAccess::Token(url, token.parse()?))
}

/// Returns the arguments for reading from a registry, which may require a token.
pub(super) fn reader(registry: &Member) -> RegistryArgs {
    RegistryArgs {
        read_token_file: Some(token_file(registry)).filter(|file| file.exists()),
        ..RegistryArgs::at(format!("http://{}", registry.address))
    }
}

/// Sends an administrative call without parameters.
pub(super) async fn post(registry: &Member, path: &str) -> anyhow::Result<()> {
    let file = token_file(registry);
    let token = user_file::read(&file).with_context(|| file.display().to_string())?;
    let request = http_client(CALL_TIMEOUT)?
        .post(format!("http://{}{path}", registry.address))
        .bearer_auth(token.trim())
        .json(&serde_json::json!({}));
    let response = request.send().await?;
    if !response.status().is_success() {
        bail!(response.json::<Problem>().await?.detail);
    }
    Ok(())
}
