//! `axolotl manual`: writes manual pages, one for each command.

use std::{fs, path::PathBuf, process::ExitCode};

use anyhow::Context;
use clap::Args;

use crate::command::command;

/// Arguments of `axolotl manual`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ManualArgs {
    /// Output directory; created if missing.
    #[arg(id = "directory", value_name = "DIR")]
    pub(crate) output_directory: PathBuf,
}

/// Writes the pages.
///
/// # Errors
/// When the directory cannot be written to.
pub(crate) fn run(args: &ManualArgs) -> anyhow::Result<ExitCode> {
    fs::create_dir_all(&args.output_directory)
        .and_then(|()| clap_mangen::generate_to(command(), &args.output_directory))
        .with_context(|| args.output_directory.display().to_string())?;
    Ok(ExitCode::SUCCESS)
}
