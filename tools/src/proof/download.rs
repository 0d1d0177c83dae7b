//! Fetches the pages of a proof, and saves them as one file.

use std::path::Path;

use alloy_primitives::B256;
use anyhow::{Context, anyhow, ensure};
use axolotl_chain::{
    TrustedBlock,
    receipt_proof::{self, MAX_PROOF_BYTES, ProofQuery, ReceiptProof},
};
use axolotl_client::{
    json_rpc::{JsonRpc, RpcError},
    options::advise,
    output,
};
use axolotl_jsonrpc::error::ErrorKind;
use serde_json::json;

use crate::files;

const METHOD: &str = "axolotl_getReceiptProof";
const METHOD_NOT_FOUND: i64 = ErrorKind::MethodNotFound as i64;

/// Saves the proof of a final transaction. A proof that does not verify against its own genesis is not saved, since the node may
/// be gone by the time somebody checks it.
pub(crate) async fn save(
    node: &JsonRpc,
    hash: B256,
    trusted: Option<TrustedBlock>,
    path: &Path,
) -> anyhow::Result<()> {
    // An earlier proof may be irreplaceable. Pipes and devices lose nothing.
    ensure!(
        !path.is_file(),
        "cannot write {}: it must not exist yet; specify another file",
        path.display()
    );
    let spinner = output::spinner("fetching the proof");
    let fetched = fetch(node, hash, trusted).await;
    spinner.finish_and_clear();
    let mut bytes = serde_json::to_vec(&fetched?)?;
    bytes.push(b'\n');
    let receipt = ReceiptProof::parse(&bytes)
        .and_then(|proof| receipt_proof::verify(&proof, proof.claimed_genesis(), trusted))
        .with_context(|| {
            format!(
                "the proof from {} does not verify, and was not saved",
                node.name()
            )
        })?;
    ensure!(
        receipt.transaction == hash,
        "{} sent the proof of another transaction; ask another node with --rpc",
        node.name()
    );
    files::replace(path, &bytes).with_context(|| format!("cannot write {}", path.display()))
}

async fn fetch(
    node: &JsonRpc,
    hash: B256,
    trusted: Option<TrustedBlock>,
) -> anyhow::Result<ReceiptProof> {
    let first = ProofQuery {
        trusted_block: trusted.map(|block| block.height),
        ..ProofQuery::default()
    };
    let mut proof = page(node, hash, first).await?;
    let mut added_bytes = 0;
    while let Some(next) = proof.next_page_query {
        let more = page(node, hash, next).await?;
        ensure!(
            more.next_page_query != Some(next),
            "{} repeats a page of the proof; ask another node with --rpc",
            node.name()
        );
        added_bytes += serde_json::to_vec(&more)?.len();
        ensure!(
            added_bytes <= MAX_PROOF_BYTES,
            "the proof is larger than {} MiB, which no verifier accepts",
            MAX_PROOF_BYTES >> 20
        );
        proof.append(more);
    }
    Ok(proof)
}

async fn page(node: &JsonRpc, hash: B256, query: ProofQuery) -> anyhow::Result<ReceiptProof> {
    let url = node.name();
    match node.get(METHOD, json!([hash, query])).await {
        Ok(Some(page)) => Ok(page),
        Ok(None) => Err(anyhow!(
            "{url} has no proof of {hash}: the transaction is final, but older than this chain's genesis. If the old chain ran \
             Axolotl, ask its node with --rpc"
        )),
        Err(
            error @ RpcError::Refused {
                code: METHOD_NOT_FOUND,
                ..
            },
        ) => Err(anyhow!(
            "{url} serves no proofs: {error}; it needs a release that has {METHOD}, and must allow that method"
        )),
        Err(error) => Err(advise(error)),
    }
}
