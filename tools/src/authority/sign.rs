//! `axolotl authority sign`: signs for a registry whose authority key lies here.
//!
//! A thief of the registry's machine can have signed what an authority signs, while nobody stops him, and no more than that: he does
//! not get the key, nor a second record of one number.

use std::{
    io::{self, Read},
    path::PathBuf,
};

use anyhow::{Context, ensure};
use axolotl_client::{output, password::PasswordArgs};
use axolotl_common::{EpochRecord, crypto::domain, registry_api::MAX_PEERS_DIRECTIVE_BYTES};
use clap::Args;

use crate::approvals::{RecordsArgs, read_key_with};

/// Longest message: that with the longest list of peers, which takes more bytes as JSON.
const MAX_MESSAGE_BYTES: usize = MAX_PEERS_DIRECTIVE_BYTES;
/// What an authority signs. Approvals are for other keys.
const DOMAINS: [&[u8]; 6] = [
    domain::RECORD,
    domain::DIRECTIVE,
    domain::OTHER_PROCESS,
    domain::SNAPSHOT,
    domain::TOKEN_KEY,
    domain::CA_KEY,
];

/// Arguments of `sign`.
#[derive(Args, Clone, Debug)]
pub struct SignArgs {
    /// File with the authority key.
    #[arg(long, value_name = "FILE")]
    pub key: PathBuf,
    #[command(flatten)]
    records: RecordsArgs,
    #[command(flatten)]
    password: PasswordArgs,
}

pub(super) fn sign(args: &SignArgs) -> anyhow::Result<()> {
    let mut bytes = Vec::new();
    let mut input = io::stdin().lock().take(MAX_MESSAGE_BYTES as u64 + 1);
    input.read_to_end(&mut bytes).context("standard input")?;
    let is_known = DOMAINS.iter().any(|domain| bytes.starts_with(domain));
    ensure!(
        is_known && bytes.len() <= MAX_MESSAGE_BYTES,
        "standard input: it is nothing that an authority signs; pass on what the registry writes, unchanged"
    );
    let key = read_key_with(&args.key, &args.password)?;
    if bytes.starts_with(domain::RECORD) {
        let (chain, record) = EpochRecord::from_sign_bytes(&bytes).context(
            "standard input: the record in it cannot be read; is this binary older than the registry?",
        )?;
        args.records.reserve_epoch(&args.key, &chain, &record)?;
    }
    output::print(&format!("{}\n", key.sign(&bytes)))
}
