//! `axolotl completions`: prints scripts with which a shell completes command lines.

use std::process::ExitCode;

use axolotl_client::output;
use clap::Args;
use clap_complete::Shell;

use crate::command::command;

/// Arguments of `axolotl completions`.
#[derive(Args, Clone, Debug)]
pub(crate) struct CompletionsArgs {
    /// The shell.
    pub(crate) shell: Shell,
}

/// Prints the script for a shell.
///
/// # Errors
/// When standard output cannot be written to.
pub(crate) fn run(args: CompletionsArgs) -> anyhow::Result<ExitCode> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut command(), "axolotl", &mut script);
    output::print(&String::from_utf8_lossy(&script))?;
    Ok(ExitCode::SUCCESS)
}
