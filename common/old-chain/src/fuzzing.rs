//! Entry points for fuzzers. Each returns its input if the input is accepted, and `None` otherwise.

use std::path::Path;

use serde_json::{Map, Value};

use crate::{
    ProvenBlock,
    chunk::{ChunkBuilder, DecompressedChunk},
    manifest::Manifest,
    sample::{CHAIN_ID, SampleChain},
};

/// Proves a pair of a block and its receipts. A block that passes must be readable from a chunk.
pub fn answers(bytes: &[u8]) -> Option<Vec<u8>> {
    let (block, receipts): (Map<String, Value>, Vec<Value>) = serde_json::from_slice(bytes).ok()?;
    let block = ProvenBlock::new(block, receipts).ok()?;
    let hash = block.hash;

    let mut builder = ChunkBuilder::default();
    builder.push(block);
    let lines = String::from_utf8(builder.block_json_lines).expect("JSON is UTF-8");
    let read_back = DecompressedChunk {
        first_height: 0,
        block_json_lines: lines,
    }
    .block(0);
    assert_eq!(read_back.map(|block| block.hash), Some(hash));
    Some(bytes.to_vec())
}

/// Reads a manifest, or the lines of a chunk.
pub fn stored(bytes: &[u8]) -> Option<Vec<u8>> {
    let lines = String::from_utf8(bytes.to_vec()).ok()?;
    let is_manifest = Manifest::decode(&lines, Path::new("")).is_ok();

    let chunk = DecompressedChunk {
        first_height: 0,
        block_json_lines: lines,
    };
    let mut is_chunk = false;
    for block in chunk.blocks().filter_map(|(_, block)| block) {
        let _ = (block.body.transaction_hashes(), block.body.logs().count());
        is_chunk = true;
    }
    (is_manifest || is_chunk).then(|| bytes.to_vec())
}

/// Returns inputs that [`answers`] accepts.
pub fn answer_samples() -> Vec<Vec<u8>> {
    let mut chain = SampleChain::default();
    let pairs = [0, 2].map(|transfers| {
        let sample = chain.next_block(transfers);
        serde_json::json!([sample.block, sample.receipts]).to_string()
    });
    pairs.map(String::into_bytes).into()
}

/// Returns inputs that [`stored`] accepts.
pub fn stored_samples() -> Vec<Vec<u8>> {
    let mut chain = SampleChain::default();
    let mut builder = ChunkBuilder::default();
    for transfers in [0, 1] {
        builder.push(chain.next_block(transfers).proven());
    }
    vec![
        builder.block_json_lines,
        Manifest::new(CHAIN_ID).encode().into_bytes(),
    ]
}
