//! `axolotl snapshot dump`: the state of a stopped node in the format of `geth dump`.

use std::{
    fs::{self, DirBuilder},
    io::ErrorKind,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use axolotl_chain::{DumpProgress, Head, StateDumpCounts, dump_state};
use axolotl_client::{
    options::OutputArgs,
    output::{self, UsageError},
    table,
};
use axolotl_files::{At, sync_dir};
use clap::Args;
use indicatif::ProgressBar;
use serde_json::json;

use super::{IncompleteDir, StoppedNode, UnfinishedFile, parent};
use crate::keys::{KeyPasswordArgs, check_data_dir};

/// How often a line of progress is printed if there is no terminal. A replay can take hours.
const PROGRESS_LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Arguments of `axolotl snapshot dump`.
#[derive(Args, Clone, Debug)]
pub struct DumpArgs {
    /// New file for the dump. Its directory also needs room for a temporary copy of the state.
    #[arg(id = "file", value_name = "FILE")]
    pub dump_output_file: PathBuf,
    /// Data directory of the node, which must be stopped and have all blocks.
    #[arg(long, env = "DATA_DIR", default_value = "data", value_name = "DIR")]
    pub data_dir: PathBuf,
    /// Genesis document of the chain, if the data directory has only its summary.
    #[arg(id = "genesis", long = "genesis", value_name = "FILE")]
    pub genesis_file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) password: KeyPasswordArgs,
    #[command(flatten)]
    pub(super) output: OutputArgs,
}

pub(super) fn run(args: &DumpArgs) -> anyhow::Result<()> {
    check_data_dir(&args.data_dir)?;
    ensure_absent(&args.dump_output_file)?;

    let StoppedNode {
        data_dir: dir,
        chain,
        ..
    } = StoppedNode::open(&args.data_dir, &args.password)?;
    let genesis = args
        .genesis_file
        .clone()
        .unwrap_or_else(|| dir.genesis_path());
    if !genesis.exists() {
        bail!(
            "{}: no such file; specify the genesis document of the chain, with its accounts, with --genesis",
            genesis.display()
        );
    }

    let mut scratch = args.dump_output_file.clone();
    scratch.as_mut_os_string().push(".tmp");
    let _scratch_guard = create_scratch(&scratch)?;
    let unfinished = UnfinishedFile(scratch.join("unfinished"));
    let mut file = unfinished.create()?;

    let mut display = ProgressDisplay::new();
    let outcome = dump_state(&chain, &genesis, &scratch, &mut file, &mut |progress| {
        display.show(progress);
    });
    display.bar.finish_and_clear();
    let contents = outcome.with_context(|| args.data_dir.display().to_string())?;

    file.sync_all().at("sync", &unfinished.0)?;
    // Check again, because the dump may have taken hours and the rename would replace a file.
    ensure_absent(&args.dump_output_file)?;
    fs::rename(&unfinished.0, &args.dump_output_file).at("rename to", &args.dump_output_file)?;
    sync_dir(parent(&args.dump_output_file))?;
    print(args, &chain.head(), contents)
}

fn ensure_absent(file: &Path) -> Result<(), UsageError> {
    if file.symlink_metadata().is_ok() {
        let why = "it already exists; specify a new file";
        return Err(UsageError(format!("{}: {why}", file.display())));
    }
    Ok(())
}

/// Creates the directory for all temporary files. Fails if the directory exists, because this run
/// must neither use nor remove another run's files.
fn create_scratch(path: &Path) -> anyhow::Result<IncompleteDir<'_>> {
    let created = DirBuilder::new().mode(0o700).create(path);
    if matches!(&created, Err(error) if error.kind() == ErrorKind::AlreadyExists) {
        bail!(
            "{}: another dump is running or was interrupted; remove it, or specify another file",
            path.display()
        );
    }
    created.at("create directory", path)?;

    Ok(IncompleteDir {
        path,
        existed_before: false,
        is_kept: false,
    })
}

/// Shows progress: as one bar per phase on a terminal, and as periodic lines elsewhere.
struct ProgressDisplay {
    bar: ProgressBar,
    phase: &'static str,
    last_line_at: Instant,
}

impl ProgressDisplay {
    fn new() -> Self {
        let phase = "reading the genesis";
        Self {
            bar: output::spinner(phase),
            phase,
            last_line_at: Instant::now(),
        }
    }

    fn show(&mut self, progress: DumpProgress) {
        let (phase, done, total) = match progress {
            DumpProgress::Replaying(replay) => (
                "replaying blocks",
                replay.replayed_blocks,
                replay.total_blocks,
            ),
            DumpProgress::Writing {
                written_entries: done,
                total_entries: total,
            } => ("writing accounts and slots", done, total),
        };

        if phase != self.phase {
            self.bar.finish_and_clear();
            self.bar = output::long_bar(total).with_message(phase);
            self.phase = phase;
        }
        self.bar.set_position(done);

        if self.last_line_at.elapsed() >= PROGRESS_LINE_INTERVAL {
            self.last_line_at = Instant::now();
            if self.bar.is_hidden() {
                output::note(&format!("{phase}: {done} of {total}"));
            }
        }
    }
}

fn print(args: &DumpArgs, head: &Head, contents: StateDumpCounts) -> anyhow::Result<()> {
    let StateDumpCounts {
        accounts,
        storage_slots: slots,
    } = contents;
    if args.output.json {
        let bytes = fs::metadata(&args.dump_output_file)
            .at("look at", &args.dump_output_file)?
            .len();
        return output::print_json(&json!({
            "file": args.dump_output_file,
            "bytes": bytes,
            "height": head.height(),
            "block_hash": head.hash,
            "state_root": head.header.state_root,
            "accounts": accounts,
            "slots": slots,
        }));
    }

    output::print(&table::key_value_lines(&[
        (
            "Dump",
            format!("{} is written", args.dump_output_file.display()),
        ),
        ("Block", format!("{} {}", head.height(), head.hash)),
        ("State root", head.header.state_root.to_string()),
        ("State", format!("{accounts} accounts, {slots} slots")),
    ]))
}
