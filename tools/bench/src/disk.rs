//! `axolotl bench disk`: prints where the bytes of a stopped node's data directory go.

use std::{path::PathBuf, process::ExitCode};

use axolotl_client::{options::OutputArgs, output, table};
use axolotl_storage::usage::{DiskPart, DiskUsage};
use clap::Args;

/// Arguments of `axolotl bench disk`.
#[derive(Args, Clone, Debug)]
pub struct DiskArgs {
    /// Data directory of the node, which must be stopped.
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) fn run(args: &DiskArgs) -> anyhow::Result<ExitCode> {
    let usage = DiskUsage::of(&args.directory)?;
    if args.output.json {
        output::print_json(&usage)?;
    } else {
        output::print(&render_usage(&usage))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn render_usage(usage: &DiskUsage) -> String {
    let number = |number: Option<u64>| number.map_or_else(|| "-".to_owned(), |n| n.to_string());
    // Rounds to the nearest byte.
    let per_transaction =
        |bytes: u64| number((bytes + usage.transactions / 2).checked_div(usage.transactions));

    let facts = table::key_value_lines(&[
        ("Transactions", usage.transactions.to_string()),
        ("Bytes on disk", usage.bytes.to_string()),
        ("Per transaction", per_transaction(usage.bytes)),
        ("Sparse bytes", usage.sparse_bytes.to_string()),
    ]);

    let row = |part: &DiskPart| {
        [
            table::plain(part.name.clone()),
            table::plain(part.bytes.to_string()),
            table::plain(per_transaction(part.bytes)),
            table::plain(number(part.entries)),
            table::plain(number(part.stored_bytes)),
        ]
    };
    let rows: Vec<_> = usage.parts.iter().map(row).collect();
    let header = [
        "PART",
        "BYTES",
        "PER TRANSACTION",
        "ENTRIES",
        "STORED BYTES",
    ];
    format!("{facts}\n{}", table::render(header, &rows, false))
}
