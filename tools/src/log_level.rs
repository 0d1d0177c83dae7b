//! `axolotl log-level`: changes what a running node or registry logs.

use std::{io::ErrorKind, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context, bail};
use axolotl_client::output;
use axolotl_service::{
    control_socket::{self, LOG_LEVEL},
    http_client::builder,
};
use axolotl_settings::Sources;
use clap::Args;

use crate::locate::{ChainArgs, Purpose, Target};

/// Time for the answer.
const TIMEOUT: Duration = Duration::from_secs(5);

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
pub async fn run(args: LogLevelArgs, sources: &Sources) -> anyhow::Result<ExitCode> {
    let mut data_dir = args.data_dir;
    if sources
        .get(axolotl_settings::Role::Client, "DATA_DIR")
        .is_none()
        && !data_dir.exists()
        && let Target::Local(chain) =
            ChainArgs::of_settings(sources).find(sources, Purpose::Operate)?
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
        .timeout(TIMEOUT)
        .build()?;
    let put = http.put(format!("http://localhost{LOG_LEVEL}"));
    let answer = put.body(args.filter.clone()).send().await;
    let answer = answer.context("the process did not respond in time")?;
    if !answer.status().is_success() {
        bail!("{:?}: {}", args.filter, answer.text().await?);
    }
    output::note(&format!("logs {} until the next start", args.filter));
    Ok(ExitCode::SUCCESS)
}
