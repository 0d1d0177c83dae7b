//! `axolotl authority sign`: signs for a registry whose authority key is kept on this machine.
//!
//! An attacker who controls the registry's machine can get signatures on anything that an authority
//! signs, until someone cuts off the access. The attacker gets neither the key, nor signatures on
//! two records with the same number.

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

/// The size limit of a message. The largest is the directive with the longest list of peers, which
/// takes more bytes as JSON than in the form that is signed.
const MAX_MESSAGE_BYTES: usize = MAX_PEERS_DIRECTIVE_BYTES;
/// The domain prefixes of the messages that an authority signs. Approvals are left out, because
/// other keys sign them.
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
    #[arg(id = "key", long = "key", value_name = "FILE")]
    pub authority_key_file: PathBuf,
    #[command(flatten)]
    signed_records: RecordsArgs,
    #[command(flatten)]
    password: PasswordArgs,
}

pub(super) fn sign(args: &SignArgs) -> anyhow::Result<()> {
    let mut bytes = Vec::new();
    let mut input = io::stdin().lock().take(MAX_MESSAGE_BYTES as u64 + 1);
    input.read_to_end(&mut bytes).context("standard input")?;
    output::print(&format!("{}\n", signature(args, &bytes)?))
}

/// Signs a message. Refuses kinds of message that an authority does not sign, and a second record
/// with the same number.
fn signature(args: &SignArgs, bytes: &[u8]) -> anyhow::Result<Signature> {
    let has_known_domain = DOMAINS.iter().any(|domain| bytes.starts_with(domain));
    ensure!(
        has_known_domain && bytes.len() <= MAX_MESSAGE_BYTES,
        "standard input: it is nothing that an authority signs; pass on what the registry writes, unchanged"
    );

    let key = read_key_with(&args.authority_key_file, &args.password)?;
    let unreadable =
        "standard input: the message cannot be read; is this binary older than the registry?";

    // The long and the short form both reserve the record's hash, so switching forms cannot get a
    // second record with the same number signed.
    if bytes.starts_with(domain::RECORD) {
        let (chain, record) = EpochRecord::from_sign_bytes(bytes).context(unreadable)?;
        args.signed_records.reserve_epoch(
            &args.authority_key_file,
            &chain,
            record.number,
            record.hash(&chain),
        )?;
    } else if bytes.starts_with(domain::SHORT) {
        let short = ShortSigningPayload::parse(bytes).context(unreadable)?;
        if let SignedMessageSubject::Record(chain) = short.subject {
            args.signed_records.reserve_epoch(
                &args.authority_key_file,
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
