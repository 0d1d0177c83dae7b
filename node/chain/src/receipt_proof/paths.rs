//! Paths in a block's transaction and receipt tries, whose keys are the RLP of an index.

use alloy_primitives::{B256, Bytes};
use alloy_rlp::Header;
use alloy_trie::{
    HashBuilder, Nibbles,
    proof::{ProofRetainer, verify_proof},
    root::adjust_index_for_rlp,
};

fn trie_key(index: usize) -> Nibbles {
    Nibbles::unpack(alloy_rlp::encode(index))
}

/// Builds the trie of `items`, and returns the path from its root to each item at `indexes`.
pub(super) fn build_paths<T, V: AsRef<[u8]>, const N: usize>(
    items: &[T],
    encode: impl Fn(&T) -> V,
    indexes: [usize; N],
) -> [Vec<Bytes>; N] {
    let keys = indexes.map(trie_key);
    let mut builder = HashBuilder::default().with_proof_retainer(ProofRetainer::new(keys.to_vec()));

    // `HashBuilder` needs the leaves sorted by key. The keys are RLP-encoded indexes, which sort as
    // 1, ..., 127, 0, 128, ...
    for position in 0..items.len() {
        let index = adjust_index_for_rlp(position, items.len());
        builder.add_leaf(trie_key(index), encode(&items[index]).as_ref());
    }

    // The root hash is not needed, but the builder emits the last proof nodes only when it computes
    // the root.
    builder.root();
    let nodes = builder.take_proof_nodes();

    keys.map(|key| {
        nodes
            .matching_nodes_sorted(&key)
            .into_iter()
            .map(|(_, node)| node)
            .collect()
    })
}

/// Returns the item at `index` in the trie with this root, or `None` if `path` does not prove it.
pub(super) fn verify_path(root: B256, index: usize, path: &[Bytes]) -> Option<&[u8]> {
    // The last node must be the leaf, an RLP list of key and value. Transactions and receipts have
    // more than 32 bytes, so a leaf is never embedded in its parent.
    let mut leaf = Header::decode_bytes(&mut &path.last()?[..], true).ok()?;
    let _key = Header::decode_bytes(&mut leaf, false).ok()?;
    let value = Header::decode_bytes(&mut leaf, false).ok()?;

    verify_proof(root, trie_key(index), Some(value.to_vec()), path).ok()?;
    Some(value)
}
