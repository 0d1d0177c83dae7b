//! `axolotl bench disk`: prints where the bytes of a stopped node's data directory go.

use std::{path::PathBuf, process::ExitCode};

use axolotl_client::{options::OutputArgs, output, table};
use axolotl_storage::usage::{DiskPart, DiskUsage};
use clap::Args;

/// Arguments of `axolotl bench disk`.
#[derive(Args, Clone, Debug)]
pub struct DiskArgs {
    /// Data directory of the node, which must be stopped.
    #[arg(id = "directory", value_name = "DIR")]
    node_data_dir: PathBuf,
    #[command(flatten)]
    output: OutputArgs,
}

pub(crate) fn run(args: &DiskArgs) -> anyhow::Result<ExitCode> {
    let usage = DiskUsage::of(&args.node_data_dir)?;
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
    let per_transaction = |bytes: u64| {
        number(
            (bytes + usage.indexed_transaction_count / 2)
                .checked_div(usage.indexed_transaction_count),
        )
    };

    let facts = table::key_value_lines(&[
        ("Transactions", usage.indexed_transaction_count.to_string()),
        ("Bytes on disk", usage.total_bytes.to_string()),
        ("Per transaction", per_transaction(usage.total_bytes)),
        ("Sparse bytes", usage.sparse_bytes.to_string()),
    ]);

    let row = |part: &DiskPart| {
        [
            table::plain(part.name.clone()),
            table::plain(part.disk_bytes.to_string()),
            table::plain(per_transaction(part.disk_bytes)),
            table::plain(number(part.table_entry_count)),
            table::plain(number(part.key_value_bytes)),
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
