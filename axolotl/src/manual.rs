//! `axolotl manual`: writes manual pages, one for each command.

use std::{fs, path::PathBuf, process::ExitCode};

use anyhow::Context;
use clap::Args;

use crate::command::command;

/// Arguments of `axolotl manual`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ManualArgs {
    /// Output directory; created if missing.
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
}

/// Writes the pages.
///
/// # Errors
/// When the directory cannot be written to.
pub(crate) fn run(args: &ManualArgs) -> anyhow::Result<ExitCode> {
    fs::create_dir_all(&args.directory)
        .and_then(|()| clap_mangen::generate_to(command(), &args.directory))
        .with_context(|| args.directory.display().to_string())?;
    Ok(ExitCode::SUCCESS)
}
