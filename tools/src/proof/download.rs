//! Fetches the pages of a proof, and saves them as one file.

use std::path::Path;

use alloy_primitives::B256;
use anyhow::{Context, anyhow, ensure};
use axolotl_chain::{
    TrustedBlock,
    receipt_proof::{self, MAX_PROOF_BYTES, ProofQuery, ReceiptProof},
};
use axolotl_client::{
    json_rpc::{JsonRpcClient, RpcError},
    options::advise,
    output,
};
use axolotl_jsonrpc::error::ErrorKind;
use serde_json::json;

use crate::files;

const METHOD: &str = "axolotl_getReceiptProof";
const METHOD_NOT_FOUND: i64 = ErrorKind::MethodNotFound as i64;

/// Saves the proof of a final transaction. A proof that does not verify against its own genesis is
/// not saved, since the node may be gone by the time somebody checks the proof.
pub(crate) async fn save(
    node: &JsonRpcClient,
    hash: B256,
    trusted: Option<TrustedBlock>,
    path: &Path,
) -> anyhow::Result<()> {
    // Never overwrite a regular file: it may hold an earlier, irreplaceable proof. Writing to a
    // pipe or device loses nothing.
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
                node.redacted_url()
            )
        })?;
    ensure!(
        receipt.transaction_hash == hash,
        "{} sent the proof of another transaction; ask another node with --rpc",
        node.redacted_url()
    );

    files::replace(path, &bytes).with_context(|| format!("cannot write {}", path.display()))
}

/// Fetches all pages of a proof, and joins them.
async fn fetch(
    node: &JsonRpcClient,
    hash: B256,
    trusted: Option<TrustedBlock>,
) -> anyhow::Result<ReceiptProof> {
    let first_query = ProofQuery {
        trusted_block_height: trusted.map(|block| block.height),
        ..ProofQuery::default()
    };
    let mut proof = fetch_page(node, hash, first_query).await?;

    let mut added_bytes = 0;
    while let Some(query) = proof.next_page_query {
        let page = fetch_page(node, hash, query).await?;
        ensure!(
            page.next_page_query != Some(query),
            "{} repeats a page of the proof; ask another node with --rpc",
            node.redacted_url()
        );

        added_bytes += serde_json::to_vec(&page)?.len();
        ensure!(
            added_bytes <= MAX_PROOF_BYTES,
            "the proof is larger than {} MiB, which no verifier accepts",
            MAX_PROOF_BYTES >> 20
        );
        proof.append(page);
    }
    Ok(proof)
}

async fn fetch_page(
    node: &JsonRpcClient,
    hash: B256,
    query: ProofQuery,
) -> anyhow::Result<ReceiptProof> {
    let url = node.redacted_url();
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
