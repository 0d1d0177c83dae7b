//! `axolotl log-level`: changes what a running node or registry logs.

use std::{io::ErrorKind, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context, bail};
use axolotl_client::output;
use axolotl_service::{
    control_socket::{self, LOG_LEVEL},
    http_client::builder,
};
use axolotl_settings::SettingSources;
use clap::Args;

use crate::locate::{ChainArgs, ChainSearchPurpose, LocatedChain};

/// How long to wait for the process to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `axolotl log-level`.
#[derive(Args, Clone, Debug)]
pub struct LogLevelArgs {
    /// Log filter in RUST_LOG syntax, effective until the next restart: `debug` or `info,axolotl_engine=debug`.
    #[arg(value_name = "FILTER")]
    pub filter: String,
    /// Data directory of the node or the registry. Without one, the registry of this machine's chain.
    #[arg(long, env = "DATA_DIR", default_value = "data", value_name = "DIR")]
    pub data_dir: PathBuf,
}

/// Sends the filter to the process that runs on a data directory.
///
/// # Errors
/// When no process answers there, or it refuses the filter.
pub async fn run(args: LogLevelArgs, sources: &SettingSources) -> anyhow::Result<ExitCode> {
    let mut data_dir = args.data_dir;
    let is_default_dir = sources
        .get(axolotl_settings::Role::Client, "DATA_DIR")
        .is_none();

    // If the default directory does not exist, use the registry of this machine's chain.
    if is_default_dir
        && !data_dir.exists()
        && let LocatedChain::Local(chain) =
            ChainArgs::of_settings(sources).find(sources, ChainSearchPurpose::Operate)?
        && let Some(found) = chain.data_dir()
    {
        found.clone_into(&mut data_dir);
    }

    let directory = data_dir.display();
    let socket = match control_socket::find(&data_dir) {
        Ok(socket) => socket,
        Err(error)
            if [ErrorKind::NotFound, ErrorKind::ConnectionRefused].contains(&error.kind()) =>
        {
            bail!(
                "{directory}: no node or registry is running in this directory; specify the right one with --data-dir. \
                 For a standby replica, set RUST_LOG and restart it"
            )
        }
        Err(error) => return Err(error).with_context(|| directory.to_string()),
    };

    let http = builder()
        .unix_socket(socket.path())
        .timeout(RESPONSE_TIMEOUT)
        .build()?;
    let response = http
        .put(format!("http://localhost{LOG_LEVEL}"))
        .body(args.filter.clone())
        .send()
        .await
        .context("the process did not respond in time")?;
    if !response.status().is_success() {
        bail!("{:?}: {}", args.filter, response.text().await?);
    }

    output::note(&format!("logs {} until the next start", args.filter));
    Ok(ExitCode::SUCCESS)
}
