//! `axolotl conflict`: shows or clears the note that a node stores when its chain contradicts an
//! epoch record signed by the authority.

use std::{path::PathBuf, process::ExitCode};

use anyhow::Context;
use axolotl_client::{options::OutputArgs, output};
use axolotl_storage::{DataDir, data_dir::CONFLICT_RECORD};
use clap::{Args, Subcommand};
use serde_json::json;

use crate::keys::{KeyPasswordArgs, check_data_dir};

/// Arguments of `axolotl conflict`.
#[derive(Args, Clone, Debug)]
pub struct ConflictArgs {
    /// What to do.
    #[command(subcommand)]
    pub command: ConflictCommand,
}

/// What can be done with the note.
#[derive(Subcommand, Clone, Debug)]
pub enum ConflictCommand {
    /// Show the conflict that stopped a node from voting.
    Show(DirArgs),
    /// Clear the conflict so that the node votes again. If it persists, the node detects it again.
    Clear(DirArgs),
}

/// Arguments of both.
#[derive(Args, Clone, Debug)]
pub struct DirArgs {
    /// Data directory of the node.
    #[arg(long, env = "DATA_DIR", default_value = "data", value_name = "DIR")]
    pub data_dir: PathBuf,
    #[command(flatten)]
    password: KeyPasswordArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Shows or clears the conflict note. Clearing locks the data directory, so the node must be
/// stopped.
///
/// # Errors
/// When the directory is not a node's data directory, is in use, or cannot be read or changed.
pub fn run(args: ConflictArgs) -> anyhow::Result<ExitCode> {
    let (args, should_clear) = match args.command {
        ConflictCommand::Show(args) => (args, false),
        ConflictCommand::Clear(args) => (args, true),
    };

    check_data_dir(&args.data_dir)?;
    let note = DataDir::record_in(&args.data_dir, CONFLICT_RECORD)?;
    let note = note.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());

    let clears_note = should_clear && note.is_some();
    if clears_note {
        let dir = args
            .password
            .open(&args.data_dir)
            .context("the note is kept")?;
        dir.remove_record(CONFLICT_RECORD)?;
        if dir.was_stopped() {
            dir.mark_stopped()?;
        }
    }

    if args.output.json {
        output::print_json(&json!({ "conflict": note, "cleared": clears_note }))?;
        return Ok(ExitCode::SUCCESS);
    }

    output::print(&match (note, should_clear) {
        (None, _) => "no conflict is noted\n".to_owned(),
        (Some(why), false) => format!("{why}\n"),
        (Some(why), true) => format!("cleared: {why}\n"),
    })?;
    Ok(ExitCode::SUCCESS)
}
