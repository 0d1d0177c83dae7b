//! The joiner: chooses the next request and verifies the answers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use alloy_primitives::{B256, Bytes, U256, keccak256};
use alloy_trie::{EMPTY_ROOT_HASH, Nibbles, nodes::RlpNode};
use borsh::{BorshDeserialize, BorshSerialize};

use super::{AccountPart, Key, MAX_CODES, Part, PartRequest, Prefix, SlotPart};
use crate::state::{
    Account, BUCKET_LEAVES, Branch, BranchKey, Child, StateDiff, branch_node, built_node,
};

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

/// Progress of a download.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Progress {
    /// Accounts that arrived.
    pub accounts: u64,
    /// Slots that arrived.
    pub slots: u64,
    /// Share of the trie of accounts that is complete, in parts of 2^32: keys are hashes, so that this is the share
    /// of the accounts as well.
    pub share: u64,
}

impl Progress {
    /// All of [`Progress::share`].
    pub const WHOLE: u64 = 1 << 32;
}

/// A node that a part must hash to, as it appears in the branch node above.
type Expected = Vec<u8>;

/// A branch node above parts.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
struct Upper {
    /// The prefix that was asked for.
    prefix: Prefix,
    children: Vec<(u8, Vec<u8>)>,
}

/// Account of a storage trie, `None` for the trie of accounts, and a path in it.
type Place = (Option<Key>, Prefix);

/// A download of the state with one root.
///
/// Memory: a part waiting takes about 100 bytes. Parts are asked for depth first, so that some hundred wait for each level of the
/// trie of accounts, and those of the large contracts that were met.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Download {
    /// Parts to ask for; the last one is next.
    waiting: Vec<(PartRequest, Expected)>,
    /// Parts that were asked for.
    asked: BTreeMap<PartRequest, Expected>,
    /// Codes to ask for.
    codes: BTreeSet<Key>,
    uppers: BTreeMap<Place, Upper>,
    /// Leaves of the parts below an upper branch.
    leaves: BTreeMap<Place, u64>,
    progress: Progress,
}

impl Download {
    /// Starts a download with the part at the root.
    pub fn new(state_root: B256) -> Self {
        let mut download = Self {
            waiting: Vec::new(),
            asked: BTreeMap::new(),
            codes: BTreeSet::new(),
            uppers: BTreeMap::new(),
            leaves: BTreeMap::new(),
            progress: Progress::default(),
        };
        if state_root == EMPTY_ROOT_HASH {
            download.progress.share = Progress::WHOLE;
        } else {
            let root = PartRequest::Accounts(Prefix::default());
            download.waiting.push((root, expected(state_root)));
        }
        download
    }

    /// Returns the progress of the download.
    pub fn progress(&self) -> Progress {
        self.progress
    }

    /// The next request to send; it is answered by [`Download::take`], or given back by [`Download::give_back`].
    pub fn next_request(&mut self) -> Option<PartRequest> {
        let (request, expected) = if self.codes.len() >= MAX_CODES || self.waiting.is_empty() {
            let hashes: Vec<Key> = self.codes.iter().take(MAX_CODES).copied().collect();
            if hashes.is_empty() {
                return None;
            }
            self.codes.retain(|hash| !hashes.contains(hash));
            (PartRequest::Code(hashes), Vec::new())
        } else {
            self.waiting.pop()?
        };
        self.asked.insert(request.clone(), expected);
        Some(request)
    }

    /// Queues a request again that got no valid answer.
    pub fn give_back(&mut self, request: PartRequest) {
        let Some(expected) = self.asked.remove(&request) else {
            return;
        };
        match request {
            PartRequest::Code(hashes) => self.codes.extend(hashes),
            request => self.waiting.push((request, expected)),
        }
    }

    /// Queues all open requests again: after a restart their answers are lost.
    pub fn restart(&mut self) {
        for (request, _) in self.asked.clone() {
            self.give_back(request);
        }
    }

    /// Returns whether all has arrived but the upper branches ([`Download::finish`]).
    pub fn is_complete(&self) -> bool {
        self.waiting.is_empty() && self.asked.is_empty() && self.codes.is_empty()
    }

    /// Takes an answer and returns what is to be written to the store. `has_code` says whether the store has a code already.
    ///
    /// # Errors
    /// When the answer is wrong: nothing changes then, and the request is still open.
    pub fn take(
        &mut self,
        request: &PartRequest,
        part: Part,
        has_code: &dyn Fn(&B256) -> bool,
    ) -> Result<StateDiff, PartError> {
        let Some(expected) = self.asked.get(request) else {
            return Ok(StateDiff::default()); // answered by another peer
        };
        let mut diff = StateDiff::default();
        match (request, part) {
            (PartRequest::Accounts(prefix), Part::Accounts(accounts)) => {
                let nibbles = prefix.nibbles().ok_or(PartError::Malformed)?;
                let taken = take_accounts(&nibbles, expected, accounts, &mut diff)?;
                for (account, root) in taken.without_slots {
                    let prefix = Prefix::default();
                    let request = PartRequest::Slots { account, prefix };
                    self.waiting.push((request, root));
                }
                for hash in taken.codes {
                    if !has_code(&B256::from(hash)) {
                        self.codes.insert(hash);
                    }
                }
                self.progress.accounts += diff.accounts.len() as u64;
                self.progress.slots += taken.slots;
                self.progress.share += Progress::WHOLE >> (4 * nibbles.len()).min(63);
                let leaves = diff.accounts.len() as u64;
                self.count(None, prefix, leaves);
            }
            (PartRequest::Slots { account, prefix }, Part::Slots(slots)) => {
                let nibbles = prefix.nibbles().ok_or(PartError::Malformed)?;
                let key = B256::from(*account);
                let leaves = take_slots(key, &nibbles, expected, slots, &mut diff)?;
                self.progress.slots += leaves;
                self.count(Some(*account), prefix, leaves);
            }
            (PartRequest::Code(hashes), Part::Code(codes)) => {
                let rest = hashes.get(codes.len()..);
                let rest = rest.filter(|_| !codes.is_empty());
                let rest = rest.ok_or(PartError::Malformed)?;
                for (hash, code) in hashes.iter().zip(codes) {
                    let hash = B256::from(*hash);
                    if keccak256(&code) != hash {
                        return Err(PartError::Hash);
                    }
                    diff.code.insert(hash, Bytes::from(code));
                }
                // More would have been too much for one answer.
                self.codes.extend(rest);
            }
            (PartRequest::Accounts(prefix), Part::Branch { path, children }) => {
                check_branch(prefix, expected, &path, &children)?;
                self.split(None, prefix.clone(), path, children);
            }
            (PartRequest::Slots { account, prefix }, Part::Branch { path, children }) => {
                check_branch(prefix, expected, &path, &children)?;
                self.split(Some(*account), prefix.clone(), path, children);
            }
            _ => return Err(PartError::Kind),
        }
        self.asked.remove(request);
        Ok(diff)
    }

    /// Remembers the leaves of a part for the branch above it.
    fn count(&mut self, account: Option<Key>, prefix: &Prefix, leaves: u64) {
        if !prefix.0.is_empty() {
            self.leaves.insert((account, prefix.clone()), leaves);
        }
    }

    /// Asks for what lies below a branch node.
    fn split(
        &mut self,
        account: Option<Key>,
        prefix: Prefix,
        path: Prefix,
        children: Vec<(u8, Vec<u8>)>,
    ) {
        if account.is_none() {
            // What lies beside the path is empty, and complete.
            let share = |length: usize| Progress::WHOLE >> (4 * length).min(63);
            let below = share(path.0.len() + 1) * children.len() as u64;
            self.progress.share += share(prefix.0.len()) - below;
        }
        for (nibble, node) in children.iter().rev() {
            let mut below = path.clone();
            below.0.push(*nibble);
            let request = match account {
                None => PartRequest::Accounts(below),
                Some(account) => PartRequest::Slots {
                    account,
                    prefix: below,
                },
            };
            self.waiting.push((request, node.clone()));
        }
        self.uppers
            .insert((account, path), Upper { prefix, children });
    }

    /// Returns the upper branches, once everything has arrived.
    ///
    /// # Panics
    /// When something is missing: see [`Download::is_complete`].
    pub fn finish(mut self) -> StateDiff {
        assert!(self.is_complete(), "parts of the state are missing");
        let mut diff = StateDiff::default();
        let mut uppers: Vec<(Place, Upper)> = self.uppers.into_iter().collect();
        // Longest paths first: a branch needs the leaves of those below it.
        uppers.sort_unstable_by_key(|((_, path), _)| std::cmp::Reverse(path.0.len()));
        for ((account, path), upper) in uppers {
            let children: Vec<(u8, Child)> = upper
                .children
                .iter()
                .map(|(nibble, node)| {
                    let mut below = path.clone();
                    below.0.push(*nibble);
                    let leaves = self.leaves.get(&(account, below));
                    let leaves = *leaves.expect("every part below a branch has arrived");
                    let node = node_of(node).expect("the nodes were checked when they arrived");
                    (*nibble, Child { leaves, node })
                })
                .collect();
            let leaves: u64 = children.iter().map(|(_, child)| child.leaves).sum();
            let nodes: Vec<(u8, RlpNode)> = children
                .iter()
                .map(|(nibble, child)| (*nibble, child.node.clone()))
                .collect();
            self.leaves.insert((account, upper.prefix.clone()), leaves);
            if leaves <= BUCKET_LEAVES {
                continue;
            }
            let path = path
                .nibbles()
                .expect("paths were checked when they arrived");
            let account = account.map(B256::from);
            let mut store = |prefix: Nibbles, branch: Branch| {
                let key = BranchKey { account, prefix };
                diff.branches.insert(key, Some(Arc::new(branch)));
            };
            store(path, Branch::new(children));
            // Prefixes between the one asked for and the branch node have one child each.
            for length in upper.prefix.0.len()..path.len() {
                let node = branch_node(&path, &nodes, length + 1);
                let nibble = path.get_unchecked(length);
                store(
                    path.slice(..length),
                    Branch::new([(nibble, Child { leaves, node })]),
                );
            }
        }
        diff
    }
}

fn expected(root: B256) -> Expected {
    RlpNode::word_rlp(&root).to_vec()
}

/// A node as it appears in a branch node: a hash, or the encoding of a shorter one. The hash of a branch covers only the
/// concatenation of its children, so each must be exactly one such item.
fn node_of(bytes: &[u8]) -> Option<RlpNode> {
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
#[derive(Default)]
struct Taken {
    /// Accounts whose slots have to be asked for, and what these must hash to.
    without_slots: Vec<(Key, Expected)>,
    codes: Vec<Key>,
    slots: u64,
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
            taken.codes.push(account.code_hash.0);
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

/// Checks all leaves below a prefix, and adds the branches over them to `diff`.
fn build<V: crate::state::Value>(
    account: Option<B256>,
    prefix: &Nibbles,
    expected: &Expected,
    leaves: &[(B256, V)],
    diff: &mut StateDiff,
) -> Result<(), PartError> {
    let inside = |key: &B256| Nibbles::unpack(key).starts_with(prefix);
    let ascending = leaves.windows(2).all(|pair| pair[0].0 < pair[1].0);
    if !ascending || !leaves.iter().all(|(key, _)| inside(key)) {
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
