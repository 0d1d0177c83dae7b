//! Paths in a block's transaction and receipt tries, whose keys are the RLP of an index.

use alloy_primitives::{B256, Bytes};
use alloy_rlp::Header;
use alloy_trie::{
    HashBuilder, Nibbles,
    proof::{ProofRetainer, verify_proof},
    root::adjust_index_for_rlp,
};

fn key(index: usize) -> Nibbles {
    Nibbles::unpack(alloy_rlp::encode(index))
}

/// Returns the paths to the items at `indexes`.
pub(super) fn paths<T, V: AsRef<[u8]>, const N: usize>(
    items: &[T],
    encode: impl Fn(&T) -> V,
    indexes: [usize; N],
) -> [Vec<Bytes>; N] {
    let keys = indexes.map(key);
    let mut builder = HashBuilder::default().with_proof_retainer(ProofRetainer::new(keys.to_vec()));
    for position in 0..items.len() {
        let index = adjust_index_for_rlp(position, items.len());
        builder.add_leaf(key(index), encode(&items[index]).as_ref());
    }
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

/// Returns the item that a path proves. Items have more than 32 bytes, so a leaf is never embedded in its parent.
pub(super) fn proven(root: B256, index: usize, path: &[Bytes]) -> Option<&[u8]> {
    let mut leaf = Header::decode_bytes(&mut &path.last()?[..], true).ok()?;
    let _key = Header::decode_bytes(&mut leaf, false).ok()?;
    let value = Header::decode_bytes(&mut leaf, false).ok()?;
    verify_proof(root, key(index), Some(value.to_vec()), path).ok()?;
    Some(value)
}
