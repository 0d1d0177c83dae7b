//! Verifies the answers of a peer. A part depends only on its parent node, so parts can be verified
//! in parallel.

use std::collections::BTreeSet;

use alloy_primitives::{B256, Bytes, U256, keccak256};
use alloy_trie::{EMPTY_ROOT_HASH, Nibbles, nodes::RlpNode};

use super::{AccountPart, Key, Part, PartRequest, Prefix, SlotPart};
use crate::state::{Account, BranchKey, StateDiff, branch_node, built_node};

/// Why an answer is rejected. The peer that gave it is at fault, unless that peer has a different
/// state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StatePartError {
    /// The answer is of another kind than the request.
    #[error("the response type does not match the request")]
    Kind,
    /// Keys are not in their range, not ascending, or values are not in their shortest form.
    #[error("the response is malformed")]
    Malformed,
    /// The answer does not hash to the value in the node above.
    #[error("the response does not match the state root")]
    Hash,
}

/// A node that a part must hash to, as it appears in the branch node above.
pub(super) type ExpectedNode = Vec<u8>;

/// An open request of a [`Download`](super::Download), with what its answer must hash to.
#[derive(Clone, Debug)]
pub struct StatePartCheck {
    pub(super) request: PartRequest,
    pub(super) expected_node: ExpectedNode,
}

/// An answer that has passed its check, for [`Download::accept`](super::Download::accept).
#[derive(Debug)]
pub struct VerifiedStatePart {
    pub(super) check: StatePartCheck,
    pub(super) diff: StateDiff,
    pub(super) contents: PartContents,
}

/// What an answer means for the rest of the download.
#[derive(Debug)]
pub(super) enum PartContents {
    /// All accounts below a prefix.
    Accounts {
        prefix: Prefix,
        summary: AccountsSummary,
    },
    /// All slots below a prefix.
    Slots {
        account: Key,
        prefix: Prefix,
        leaves: u64,
    },
    /// Codes. `missing` lists the requested hashes that did not fit into the answer.
    Code { missing: Vec<Key> },
    /// The first branch node at or below a prefix.
    Branch {
        account: Option<Key>,
        prefix: Prefix,
        path: Prefix,
        children: Vec<(u8, Vec<u8>)>,
    },
}

impl StatePartCheck {
    /// Returns the request to send.
    pub fn request(&self) -> &PartRequest {
        &self.request
    }

    /// Verifies the answer, and builds the branches over its leaves.
    ///
    /// # Errors
    /// When the answer is wrong.
    pub fn verify(self, part: Part) -> Result<VerifiedStatePart, StatePartError> {
        let mut diff = StateDiff::default();
        let expected = &self.expected_node;
        let branch = |account, prefix: Prefix, path: Prefix, children: Vec<(u8, Vec<u8>)>| {
            check_branch(&prefix, expected, &path, &children).map(|()| PartContents::Branch {
                account,
                prefix,
                path,
                children,
            })
        };

        let contents = match (self.request.clone(), part) {
            (PartRequest::Accounts(prefix), Part::Accounts(accounts)) => {
                let nibbles = prefix.nibbles().ok_or(StatePartError::Malformed)?;
                let summary = verify_accounts(&nibbles, expected, accounts, &mut diff)?;
                PartContents::Accounts { prefix, summary }
            }
            (PartRequest::Slots { account, prefix }, Part::Slots(slots)) => {
                let nibbles = prefix.nibbles().ok_or(StatePartError::Malformed)?;
                let leaves = verify_slots(account.into(), &nibbles, expected, slots, &mut diff)?;
                PartContents::Slots {
                    account,
                    prefix,
                    leaves,
                }
            }
            (PartRequest::Code(hashes), Part::Code(codes)) => PartContents::Code {
                missing: verify_codes(&hashes, codes, &mut diff)?,
            },
            (PartRequest::Accounts(prefix), Part::Branch { path, children }) => {
                branch(None, prefix, path, children)?
            }
            (PartRequest::Slots { account, prefix }, Part::Branch { path, children }) => {
                branch(Some(account), prefix, path, children)?
            }
            _ => return Err(StatePartError::Kind),
        };

        Ok(VerifiedStatePart {
            check: self,
            diff,
            contents,
        })
    }
}

/// Returns the node that a whole trie with this root must hash to.
pub(super) fn expected_root(root: B256) -> ExpectedNode {
    RlpNode::word_rlp(&root).to_vec()
}

/// Parses a child reference of a branch node: a hash, or the encoding of a node shorter than a
/// hash. The hash of a branch covers only the concatenation of its children, so each child must be
/// exactly one such item.
pub(super) fn parse_child_node(bytes: &[u8]) -> Option<RlpNode> {
    let (first, payload) = bytes.split_first()?;
    let length = match first {
        // An RLP string of 32 bytes, or an RLP list that is shorter than 32 bytes in total.
        0xa0 => 32,
        0xc0..0xdf => first - 0xc0,
        _ => return None,
    };
    RlpNode::from_raw(bytes).filter(|_| payload.len() == usize::from(length))
}

/// What the download needs to know about the verified accounts of a part.
#[derive(Debug, Default)]
pub(super) struct AccountsSummary {
    /// The accounts whose slots must be requested separately, each with its storage root.
    pub(super) missing_storage: Vec<(Key, ExpectedNode)>,
    pub(super) code_hashes: BTreeSet<Key>,
    pub(super) slot_count: u64,
}

/// Verifies all accounts below a prefix, with the storage that came along, and adds them to `diff`.
fn verify_accounts(
    prefix: &Nibbles,
    expected: &ExpectedNode,
    accounts: Vec<AccountPart>,
    diff: &mut StateDiff,
) -> Result<AccountsSummary, StatePartError> {
    let mut summary = AccountsSummary::default();
    let mut leaves = Vec::with_capacity(accounts.len());
    for part in accounts {
        let account =
            Account::decode(&part.encoded_account).map_err(|_| StatePartError::Malformed)?;
        if account.encode() != part.encoded_account {
            return Err(StatePartError::Malformed);
        }

        let key = B256::from(part.hashed_address);
        if account.has_code() {
            summary.code_hashes.insert(account.code_hash.0);
        }

        match part.slots {
            None if account.storage_root == EMPTY_ROOT_HASH => {
                return Err(StatePartError::Malformed);
            }
            None => summary
                .missing_storage
                .push((part.hashed_address, expected_root(account.storage_root))),
            Some(slots) => {
                let root = expected_root(account.storage_root);
                summary.slot_count += verify_slots(key, &Nibbles::new(), &root, slots, diff)?;
            }
        }
        leaves.push((key, account));
    }

    verify_leaves(None, prefix, expected, &leaves, diff)?;
    diff.accounts = leaves.into_iter().map(|(k, v)| (k, Some(v))).collect();
    Ok(summary)
}

/// Verifies all slots of an account below a prefix, and adds them to `diff`. Returns their number.
fn verify_slots(
    account: B256,
    prefix: &Nibbles,
    expected: &ExpectedNode,
    slots: Vec<SlotPart>,
    diff: &mut StateDiff,
) -> Result<u64, StatePartError> {
    if slots.is_empty() && *expected == expected_root(EMPTY_ROOT_HASH) {
        return Ok(0);
    }
    let mut leaves = Vec::with_capacity(slots.len());
    for (key, bytes) in slots {
        let is_canonical = bytes.len() <= 32 && bytes.first().is_some_and(|first| *first != 0);
        if !is_canonical {
            return Err(StatePartError::Malformed);
        }
        leaves.push((B256::from(key), U256::from_be_slice(&bytes)));
    }

    verify_leaves(Some(account), prefix, expected, &leaves, diff)?;
    let slot_count = leaves.len() as u64;
    let storage = diff.storage.entry(account).or_default();
    storage.extend(leaves);
    Ok(slot_count)
}

/// Checks the codes against the first hashes of a request, and adds them to `diff`. Returns the
/// remaining hashes.
fn verify_codes(
    hashes: &[Key],
    codes: Vec<Vec<u8>>,
    diff: &mut StateDiff,
) -> Result<Vec<Key>, StatePartError> {
    let remaining_hashes = hashes.get(codes.len()..).filter(|_| !codes.is_empty());
    let remaining_hashes = remaining_hashes.ok_or(StatePartError::Malformed)?;

    for (hash, code) in hashes.iter().zip(codes) {
        let hash = B256::from(*hash);
        if keccak256(&code) != hash {
            return Err(StatePartError::Hash);
        }
        diff.code.insert(hash, Bytes::from(code));
    }
    Ok(remaining_hashes.to_vec())
}

/// Checks all leaves below a prefix, and adds the branches over them to `diff`.
fn verify_leaves<V: crate::state::Value>(
    account: Option<B256>,
    prefix: &Nibbles,
    expected: &ExpectedNode,
    leaves: &[(B256, V)],
    diff: &mut StateDiff,
) -> Result<(), StatePartError> {
    // If the keys ascend, all of them have the prefix when the first and the last have it.
    let has_prefix = |(key, _): &(B256, V)| Nibbles::unpack(key).starts_with(prefix);
    let is_ascending = leaves.windows(2).all(|pair| pair[0].0 < pair[1].0);
    let is_in_range = leaves
        .first()
        .into_iter()
        .chain(leaves.last())
        .all(has_prefix);
    if !is_ascending || !is_in_range {
        return Err(StatePartError::Malformed);
    }

    let mut branches = Vec::new();
    let node = built_node(prefix, leaves, &mut |prefix, branch| {
        branches.push((
            BranchKey {
                storage_trie_account: account,
                prefix,
            },
            branch,
        ));
    });
    if node.is_none_or(|node| node[..] != expected[..]) {
        return Err(StatePartError::Hash);
    }
    diff.branches.extend(branches);
    Ok(())
}

/// Checks that the branch node at `path` has a valid form, and hashes to the node expected at
/// `prefix`.
fn check_branch(
    prefix: &Prefix,
    expected: &ExpectedNode,
    path: &Prefix,
    children: &[(u8, Vec<u8>)],
) -> Result<(), StatePartError> {
    let prefix = prefix.nibbles().ok_or(StatePartError::Malformed)?;
    let path = path.nibbles().ok_or(StatePartError::Malformed)?;

    let is_ascending = children.windows(2).all(|pair| pair[0].0 < pair[1].0);
    let has_valid_children = children.len() > 1 && children.iter().all(|(nibble, _)| *nibble < 16);
    if !path.starts_with(&prefix) || !is_ascending || !has_valid_children {
        return Err(StatePartError::Malformed);
    }

    let nodes: Option<Vec<(u8, RlpNode)>> = children
        .iter()
        .map(|(nibble, node)| Some((*nibble, parse_child_node(node)?)))
        .collect();
    let nodes = nodes.ok_or(StatePartError::Malformed)?;

    let node = branch_node(&path, &nodes, prefix.len());
    if node[..] != expected[..] {
        return Err(StatePartError::Hash);
    }
    Ok(())
}
