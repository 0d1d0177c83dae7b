//! The joiner: chooses the next request, and keeps track of the verified answers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use alloy_primitives::B256;
use alloy_trie::{EMPTY_ROOT_HASH, Nibbles, nodes::RlpNode};
use borsh::{BorshDeserialize, BorshSerialize};

use super::{
    Key, MAX_CODES, Part, PartRequest, Prefix,
    verify::{Expected, Found, PartCheck, PartError, VerifiedPart, expected, node_of},
};
use crate::state::{BUCKET_LEAVES, Branch, BranchKey, Child, StateDiff, branch_node};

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

/// A branch node above parts.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
struct Upper {
    /// The prefix that was asked for.
    prefix: Prefix,
    children: Vec<(u8, Vec<u8>)>,
}

/// Account of a storage trie, `None` for the trie of accounts, and a path in it.
type TriePath = (Option<Key>, Prefix);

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
    uppers: BTreeMap<TriePath, Upper>,
    /// Leaves of the parts below an upper branch.
    leaves: BTreeMap<TriePath, u64>,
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

    /// Returns the check for the answer to a request; `None` if the request is not open.
    pub fn check(&self, request: &PartRequest) -> Option<PartCheck> {
        Some(PartCheck {
            request: request.clone(),
            expected: self.asked.get(request)?.clone(),
        })
    }

    /// Verifies an answer and [accepts](Download::accept) it.
    ///
    /// # Errors
    /// When the answer is wrong: nothing changes then, and the request is still open.
    pub fn take(
        &mut self,
        request: &PartRequest,
        part: Part,
        has_code: &dyn Fn(&B256) -> bool,
    ) -> Result<StateDiff, PartError> {
        match self.check(request) {
            Some(check) => Ok(self.accept(check.verify(part)?, has_code)),
            None => Ok(StateDiff::default()), // answered by another peer
        }
    }

    /// Ends the request of a verified part, in any order, and returns what is to be written to the store: nothing if the
    /// request is not open. `has_code` says whether the store has a code already.
    pub fn accept(&mut self, part: VerifiedPart, has_code: &dyn Fn(&B256) -> bool) -> StateDiff {
        let VerifiedPart { check, diff, found } = part;
        // A part that was verified for another state root proves nothing here.
        if self.asked.get(&check.request) != Some(&check.expected) {
            return StateDiff::default();
        }
        self.asked.remove(&check.request);
        match found {
            Found::Accounts { prefix, taken } => {
                for (account, root) in taken.without_slots {
                    let prefix = Prefix::default();
                    let request = PartRequest::Slots { account, prefix };
                    self.waiting.push((request, root));
                }
                let codes = taken.codes.into_iter();
                self.codes
                    .extend(codes.filter(|hash| !has_code(&B256::from(*hash))));
                let leaves = diff.accounts.len() as u64;
                self.progress.accounts += leaves;
                self.progress.slots += taken.slots;
                self.progress.share += Progress::WHOLE >> (4 * prefix.0.len()).min(63);
                self.count(None, &prefix, leaves);
            }
            Found::Slots {
                account,
                prefix,
                leaves,
            } => {
                self.progress.slots += leaves;
                self.count(Some(account), &prefix, leaves);
            }
            Found::Code { missing } => self.codes.extend(missing),
            Found::Branch {
                account,
                prefix,
                path,
                children,
            } => self.split(account, prefix, path, children),
        }
        diff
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
        let mut uppers: Vec<(TriePath, Upper)> = self.uppers.into_iter().collect();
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
