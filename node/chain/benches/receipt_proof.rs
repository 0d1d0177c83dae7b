//! A receipt proof across 1,000 replacements among four validators:
//! `cargo bench -p axolotl-chain --bench receipt_proof`.
#![allow(clippy::unwrap_used, reason = "as in tests")]

use std::time::Instant;

use axolotl_chain::{
    StorageOptions,
    receipt_proof::{ReceiptProof, verify},
};
use axolotl_ledger::block::encode_record;
use axolotl_test_chain::{
    authority, block_txs, receipt_proof,
    recovery::{built, decided, open_four, planned_record},
};

const EPOCHS: u64 = 1_000;

fn main() {
    let dir = tempfile::tempdir().unwrap();
    let chain = open_four(dir.path(), StorageOptions::default());
    let (id, authority) = (chain.spec().chain, authority());
    for height in 1..=EPOCHS + 1 {
        let record =
            planned_record(&chain, height, [1, 2, 3, 4 + (height % 2) as u8]).sign(&id, &authority);
        let block = built(&chain, block_txs(height), vec![encode_record(&record)]);
        let certificate = decided(&chain, &block, &[1, 2, 3]);
        chain.append(block, certificate).unwrap();
        chain.publish().unwrap();
    }
    // Evicts the chain's signatures from the process's cache of valid ones.
    for other in 0..20_000_u32 {
        authority.sign(&other.to_le_bytes());
    }

    let started = Instant::now();
    let file = serde_json::to_vec(&receipt_proof(&chain, (EPOCHS + 1, 1), None)).unwrap();
    let (served, started) = (started.elapsed(), Instant::now());
    let receipt = verify(
        &ReceiptProof::parse(&file).unwrap(),
        Some(id.genesis_hash),
        None,
    )
    .unwrap();
    let verified = started.elapsed();
    let epochs = receipt.finality_evidence.unwrap().epoch_changes.len();
    println!(
        "{epochs} epochs, {} bytes: served in {served:.0?}, parsed and verified in {verified:.0?}",
        file.len()
    );
}
