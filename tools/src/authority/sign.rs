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
use axolotl_common::{
    Epoch, EpochRecord, Signature,
    crypto::domain,
    registry_api::MAX_PEERS_DIRECTIVE_BYTES,
    short_form::{ShortSigningPayload, SignedMessageSubject},
};
use clap::Args;

use crate::approvals::{RecordsArgs, read_key_with};

/// Longest message: that with the longest list of peers, which takes more bytes as JSON.
const MAX_MESSAGE_BYTES: usize = MAX_PEERS_DIRECTIVE_BYTES;
/// What an authority signs. Approvals are for other keys.
const DOMAINS: [&[u8]; 8] = [
    domain::RECORD,
    domain::DIRECTIVE,
    domain::SHORT,
    domain::OTHER_PROCESS,
    domain::HOLD,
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
    output::print(&format!("{}\n", signature(args, &bytes)?))
}

/// Signs a message, if it is one that an authority signs and no second record of its number.
fn signature(args: &SignArgs, bytes: &[u8]) -> anyhow::Result<Signature> {
    let is_known = DOMAINS.iter().any(|domain| bytes.starts_with(domain));
    ensure!(
        is_known && bytes.len() <= MAX_MESSAGE_BYTES,
        "standard input: it is nothing that an authority signs; pass on what the registry writes, unchanged"
    );
    let key = read_key_with(&args.key, &args.password)?;
    let unreadable =
        "standard input: the message cannot be read; is this binary older than the registry?";
    // Both forms reserve the record's hash, so neither gets a second record of one number past the other.
    if bytes.starts_with(domain::RECORD) {
        let (chain, record) = EpochRecord::from_sign_bytes(bytes).context(unreadable)?;
        args.records
            .reserve_epoch(&args.key, &chain, record.number, record.hash(&chain))?;
    } else if bytes.starts_with(domain::SHORT) {
        let short = ShortSigningPayload::parse(bytes).context(unreadable)?;
        if let SignedMessageSubject::Record(chain) = short.subject {
            args.records.reserve_epoch(
                &args.key,
                &chain,
                Epoch(short.epoch_or_directive_number),
                short.full_payload_digest,
            )?;
        }
    }
    Ok(key.sign(bytes))
}

#[cfg(test)]
mod tests;
