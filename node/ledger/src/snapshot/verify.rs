//! Verifies the answers of a peer. A part needs only the node above it, so any number can be verified side by side.

use std::collections::BTreeSet;

use alloy_primitives::{B256, Bytes, U256, keccak256};
use alloy_trie::{EMPTY_ROOT_HASH, Nibbles, nodes::RlpNode};

use super::{AccountPart, Key, Part, PartRequest, Prefix, SlotPart};
use crate::state::{Account, BranchKey, StateDiff, branch_node, built_node};

/// Why an answer is not used: the fault of the peer that gave it, unless it has another state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PartError {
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
pub(super) type Expected = Vec<u8>;

/// An open request of a [`Download`](super::Download), with what its answer must hash to.
#[derive(Clone, Debug)]
pub struct PartCheck {
    pub(super) request: PartRequest,
    pub(super) expected: Expected,
}

/// An answer that has passed its check, for [`Download::accept`](super::Download::accept).
#[derive(Debug)]
pub struct VerifiedPart {
    pub(super) check: PartCheck,
    pub(super) diff: StateDiff,
    pub(super) found: Found,
}

/// What an answer means for the rest of the download.
#[derive(Debug)]
pub(super) enum Found {
    /// All accounts below a prefix.
    Accounts { prefix: Prefix, taken: Taken },
    /// All slots below a prefix.
    Slots {
        account: Key,
        prefix: Prefix,
        leaves: u64,
    },
    /// Codes, without those that would have been too much for one answer.
    Code { missing: Vec<Key> },
    /// The first branch node at or below a prefix.
    Branch {
        account: Option<Key>,
        prefix: Prefix,
        path: Prefix,
        children: Vec<(u8, Vec<u8>)>,
    },
}

impl PartCheck {
    /// Returns the request to send.
    pub fn request(&self) -> &PartRequest {
        &self.request
    }

    /// Verifies the answer, and builds the branches over its leaves.
    ///
    /// # Errors
    /// When the answer is wrong.
    pub fn verify(self, part: Part) -> Result<VerifiedPart, PartError> {
        let (mut diff, expected) = (StateDiff::default(), &self.expected);
        let branch = |account, prefix: Prefix, path: Prefix, children: Vec<(u8, Vec<u8>)>| {
            check_branch(&prefix, expected, &path, &children).map(|()| Found::Branch {
                account,
                prefix,
                path,
                children,
            })
        };
        let found = match (self.request.clone(), part) {
            (PartRequest::Accounts(prefix), Part::Accounts(accounts)) => {
                let nibbles = prefix.nibbles().ok_or(PartError::Malformed)?;
                let taken = take_accounts(&nibbles, expected, accounts, &mut diff)?;
                Found::Accounts { prefix, taken }
            }
            (PartRequest::Slots { account, prefix }, Part::Slots(slots)) => {
                let nibbles = prefix.nibbles().ok_or(PartError::Malformed)?;
                let leaves = take_slots(account.into(), &nibbles, expected, slots, &mut diff)?;
                Found::Slots {
                    account,
                    prefix,
                    leaves,
                }
            }
            (PartRequest::Code(hashes), Part::Code(codes)) => Found::Code {
                missing: take_codes(&hashes, codes, &mut diff)?,
            },
            (PartRequest::Accounts(prefix), Part::Branch { path, children }) => {
                branch(None, prefix, path, children)?
            }
            (PartRequest::Slots { account, prefix }, Part::Branch { path, children }) => {
                branch(Some(account), prefix, path, children)?
            }
            _ => return Err(PartError::Kind),
        };
        Ok(VerifiedPart {
            check: self,
            diff,
            found,
        })
    }
}

pub(super) fn expected(root: B256) -> Expected {
    RlpNode::word_rlp(&root).to_vec()
}

/// A node as it appears in a branch node: a hash, or the encoding of a shorter one. The hash of a branch covers only the
/// concatenation of its children, so each must be exactly one such item.
pub(super) fn node_of(bytes: &[u8]) -> Option<RlpNode> {
    let (first, payload) = bytes.split_first()?;
    let length = match first {
        // RLP: a string of 32 bytes, or a list of fewer in all.
        0xa0 => 32,
        0xc0..0xdf => first - 0xc0,
        _ => return None,
    };
    RlpNode::from_raw(bytes).filter(|_| payload.len() == usize::from(length))
}

/// Accounts that were taken.
#[derive(Debug, Default)]
pub(super) struct Taken {
    /// Accounts whose slots have to be asked for, and what these must hash to.
    pub(super) without_slots: Vec<(Key, Expected)>,
    pub(super) codes: BTreeSet<Key>,
    pub(super) slots: u64,
}

fn take_accounts(
    prefix: &Nibbles,
    expected: &Expected,
    accounts: Vec<AccountPart>,
    diff: &mut StateDiff,
) -> Result<Taken, PartError> {
    let mut taken = Taken::default();
    let mut leaves = Vec::with_capacity(accounts.len());
    for part in accounts {
        let account = Account::decode(&part.account).map_err(|_| PartError::Malformed)?;
        if account.encode() != part.account {
            return Err(PartError::Malformed);
        }
        let key = B256::from(part.key);
        if account.has_code() {
            taken.codes.insert(account.code_hash.0);
        }
        match part.slots {
            None if account.storage_root == EMPTY_ROOT_HASH => return Err(PartError::Malformed),
            None => taken
                .without_slots
                .push((part.key, self::expected(account.storage_root))),
            Some(slots) => {
                let root = self::expected(account.storage_root);
                taken.slots += take_slots(key, &Nibbles::new(), &root, slots, diff)?;
            }
        }
        leaves.push((key, account));
    }
    build(None, prefix, expected, &leaves, diff)?;
    diff.accounts = leaves.into_iter().map(|(k, v)| (k, Some(v))).collect();
    Ok(taken)
}

fn take_slots(
    account: B256,
    prefix: &Nibbles,
    expected: &Expected,
    slots: Vec<SlotPart>,
    diff: &mut StateDiff,
) -> Result<u64, PartError> {
    if slots.is_empty() && *expected == self::expected(EMPTY_ROOT_HASH) {
        return Ok(0);
    }
    let mut leaves = Vec::with_capacity(slots.len());
    for (key, bytes) in slots {
        let shortest = bytes.len() <= 32 && bytes.first().is_some_and(|first| *first != 0);
        if !shortest {
            return Err(PartError::Malformed);
        }
        leaves.push((B256::from(key), U256::from_be_slice(&bytes)));
    }
    build(Some(account), prefix, expected, &leaves, diff)?;
    let number = leaves.len() as u64;
    let storage = diff.storage.entry(account).or_default();
    storage.extend(leaves);
    Ok(number)
}

/// Checks the first codes of a request, and returns the hashes of the others.
fn take_codes(
    hashes: &[Key],
    codes: Vec<Vec<u8>>,
    diff: &mut StateDiff,
) -> Result<Vec<Key>, PartError> {
    let rest = hashes.get(codes.len()..).filter(|_| !codes.is_empty());
    let rest = rest.ok_or(PartError::Malformed)?;
    for (hash, code) in hashes.iter().zip(codes) {
        let hash = B256::from(*hash);
        if keccak256(&code) != hash {
            return Err(PartError::Hash);
        }
        diff.code.insert(hash, Bytes::from(code));
    }
    Ok(rest.to_vec())
}

/// Checks all leaves below a prefix, and adds the branches over them to `diff`.
fn build<V: crate::state::Value>(
    account: Option<B256>,
    prefix: &Nibbles,
    expected: &Expected,
    leaves: &[(B256, V)],
    diff: &mut StateDiff,
) -> Result<(), PartError> {
    let inside = |(key, _): &(B256, V)| Nibbles::unpack(key).starts_with(prefix);
    let ascending = leaves.windows(2).all(|pair| pair[0].0 < pair[1].0);
    if !ascending || !leaves.first().into_iter().chain(leaves.last()).all(inside) {
        return Err(PartError::Malformed);
    }
    let mut branches = Vec::new();
    let node = built_node(prefix, leaves, &mut |prefix, branch| {
        branches.push((BranchKey { account, prefix }, branch));
    });
    if node.is_none_or(|node| node[..] != expected[..]) {
        return Err(PartError::Hash);
    }
    diff.branches.extend(branches);
    Ok(())
}

fn check_branch(
    prefix: &Prefix,
    expected: &Expected,
    path: &Prefix,
    children: &[(u8, Vec<u8>)],
) -> Result<(), PartError> {
    let prefix = prefix.nibbles().ok_or(PartError::Malformed)?;
    let path = path.nibbles().ok_or(PartError::Malformed)?;
    let ascending = children.windows(2).all(|pair| pair[0].0 < pair[1].0);
    let nibbles = children.len() > 1 && children.iter().all(|(nibble, _)| *nibble < 16);
    if !path.starts_with(&prefix) || !ascending || !nibbles {
        return Err(PartError::Malformed);
    }
    let nodes: Option<Vec<(u8, RlpNode)>> = children
        .iter()
        .map(|(nibble, node)| Some((*nibble, node_of(node)?)))
        .collect();
    let nodes = nodes.ok_or(PartError::Malformed)?;
    let node = branch_node(&path, &nodes, prefix.len());
    if node[..] != expected[..] {
        return Err(PartError::Hash);
    }
    Ok(())
}
