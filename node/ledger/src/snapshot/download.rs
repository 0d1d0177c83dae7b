//! The client side of state sync: chooses the next request, and tracks the verified answers.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use alloy_primitives::B256;
use alloy_trie::{EMPTY_ROOT_HASH, Nibbles, nodes::RlpNode};
use borsh::{BorshDeserialize, BorshSerialize};

use super::{
    Key, MAX_CODES, Part, PartRequest, Prefix,
    verify::{
        ExpectedNode, PartContents, StatePartCheck, StatePartError, VerifiedStatePart,
        expected_root, parse_child_node,
    },
};
use crate::state::{BUCKET_LEAVES, BranchChild, BranchKey, StateDiff, TrieBranch, branch_node};

/// Progress of a download.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Progress {
    /// Accounts that arrived.
    pub received_accounts: u64,
    /// Slots that arrived.
    pub received_slots: u64,
    /// The completed share of the account trie, in units of 2^-32. Keys are hashes and thus evenly
    /// spread, so this is also the share of the accounts.
    pub completed_share_q32: u64,
}

impl Progress {
    /// The value of [`Progress::completed_share_q32`] when the account trie is complete.
    pub const WHOLE: u64 = 1 << 32;
}

/// A branch node that a peer sent because the subtrie below it was too large for one part.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
struct UpperBranch {
    /// The prefix that was asked for.
    prefix: Prefix,
    children: Vec<(u8, Vec<u8>)>,
}

/// A position in a trie: the account that owns the storage trie (`None` for the account trie), and
/// a path.
type TriePath = (Option<Key>, Prefix);

/// A download of the state with one root.
///
/// A queued request takes about 100 bytes of memory. Parts are requested depth first, so the queue
/// holds a few hundred for each level of the account trie, plus those of the large contracts found
/// so far.
#[derive(Clone, Debug, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Download {
    /// The requests to send, as a stack, each with the node that its answer must hash to.
    queued_requests: Vec<(PartRequest, ExpectedNode)>,
    /// The requests that were sent, and have no accepted answer yet.
    in_flight_requests: BTreeMap<PartRequest, ExpectedNode>,
    /// The hashes of the codes to request.
    queued_code_hashes: BTreeSet<Key>,
    branch_nodes: BTreeMap<TriePath, UpperBranch>,
    /// The number of leaves in each part below an upper branch.
    leaf_count_by_part: BTreeMap<TriePath, u64>,
    progress: Progress,
}

impl Download {
    /// Starts a download with the part at the root.
    pub fn new(state_root: B256) -> Self {
        let mut download = Self {
            queued_requests: Vec::new(),
            in_flight_requests: BTreeMap::new(),
            queued_code_hashes: BTreeSet::new(),
            branch_nodes: BTreeMap::new(),
            leaf_count_by_part: BTreeMap::new(),
            progress: Progress::default(),
        };

        if state_root == EMPTY_ROOT_HASH {
            download.progress.completed_share_q32 = Progress::WHOLE;
        } else {
            let root = PartRequest::Accounts(Prefix::default());
            download
                .queued_requests
                .push((root, expected_root(state_root)));
        }
        download
    }

    /// Returns the progress of the download.
    pub fn progress(&self) -> Progress {
        self.progress
    }

    /// Returns the next request to send. Pass its answer to [`Download::verify_and_accept`], or requeue it with
    /// [`Download::requeue`].
    pub fn next_request(&mut self) -> Option<PartRequest> {
        // Code is requested in full batches, or when nothing else is queued.
        let is_code_next =
            self.queued_code_hashes.len() >= MAX_CODES || self.queued_requests.is_empty();
        let (request, expected) = if is_code_next {
            let hashes: Vec<Key> = self
                .queued_code_hashes
                .iter()
                .take(MAX_CODES)
                .copied()
                .collect();
            if hashes.is_empty() {
                return None;
            }
            self.queued_code_hashes
                .retain(|hash| !hashes.contains(hash));
            (PartRequest::Code(hashes), Vec::new())
        } else {
            self.queued_requests.pop()?
        };

        self.in_flight_requests.insert(request.clone(), expected);
        Some(request)
    }

    /// Requeues a request that got no valid answer.
    pub fn requeue(&mut self, request: PartRequest) {
        let Some(expected) = self.in_flight_requests.remove(&request) else {
            return;
        };
        match request {
            PartRequest::Code(hashes) => self.queued_code_hashes.extend(hashes),
            request => self.queued_requests.push((request, expected)),
        }
    }

    /// Queues all open requests again: after a restart their answers are lost.
    pub fn restart(&mut self) {
        for (request, _) in self.in_flight_requests.clone() {
            self.requeue(request);
        }
    }

    /// Returns whether all parts have arrived, so that only [`Download::finish`] remains.
    pub fn is_complete(&self) -> bool {
        self.queued_requests.is_empty()
            && self.in_flight_requests.is_empty()
            && self.queued_code_hashes.is_empty()
    }

    /// Returns the check for the answer to a request; `None` if the request is not open.
    pub fn check(&self, request: &PartRequest) -> Option<StatePartCheck> {
        Some(StatePartCheck {
            request: request.clone(),
            expected_node: self.in_flight_requests.get(request)?.clone(),
        })
    }

    /// Verifies an answer and [accepts](Download::accept) it.
    ///
    /// # Errors
    /// When the answer is wrong: nothing changes then, and the request is still open.
    pub fn verify_and_accept(
        &mut self,
        request: &PartRequest,
        part: Part,
        has_code: &dyn Fn(&B256) -> bool,
    ) -> Result<StateDiff, StatePartError> {
        match self.check(request) {
            Some(check) => Ok(self.accept(check.verify(part)?, has_code)),
            None => Ok(StateDiff::default()), // answered by another peer
        }
    }

    /// Closes the request of a verified part, and returns the diff to write to the store. The diff
    /// is empty if the request is not open. Parts may be accepted in any order. `has_code` says
    /// whether the store already has a code.
    pub fn accept(
        &mut self,
        part: VerifiedStatePart,
        has_code: &dyn Fn(&B256) -> bool,
    ) -> StateDiff {
        let VerifiedStatePart {
            check,
            diff,
            contents,
        } = part;
        // A part that was verified for another state root proves nothing here.
        if self.in_flight_requests.get(&check.request) != Some(&check.expected_node) {
            return StateDiff::default();
        }
        self.in_flight_requests.remove(&check.request);

        match contents {
            PartContents::Accounts { prefix, summary } => {
                for (account, root) in summary.missing_storage {
                    let prefix = Prefix::default();
                    let request = PartRequest::Slots { account, prefix };
                    self.queued_requests.push((request, root));
                }

                let missing_codes = summary
                    .code_hashes
                    .into_iter()
                    .filter(|hash| !has_code(&B256::from(*hash)));
                self.queued_code_hashes.extend(missing_codes);

                let leaves = diff.accounts.len() as u64;
                self.progress.received_accounts += leaves;
                self.progress.received_slots += summary.slot_count;
                self.progress.completed_share_q32 +=
                    Progress::WHOLE >> (4 * prefix.0.len()).min(63);
                self.record_leaf_count(None, &prefix, leaves);
            }
            PartContents::Slots {
                account,
                prefix,
                leaves,
            } => {
                self.progress.received_slots += leaves;
                self.record_leaf_count(Some(account), &prefix, leaves);
            }
            PartContents::Code { missing } => self.queued_code_hashes.extend(missing),
            PartContents::Branch {
                account,
                prefix,
                path,
                children,
            } => self.queue_children(account, prefix, path, children),
        }
        diff
    }

    /// Records the number of leaves in a part, which the branch above it needs.
    fn record_leaf_count(&mut self, account: Option<Key>, prefix: &Prefix, leaves: u64) {
        if !prefix.0.is_empty() {
            self.leaf_count_by_part
                .insert((account, prefix.clone()), leaves);
        }
    }

    /// Queues a request for each child of a branch node, and keeps the node for
    /// [`Download::finish`].
    fn queue_children(
        &mut self,
        account: Option<Key>,
        prefix: Prefix,
        path: Prefix,
        children: Vec<(u8, Vec<u8>)>,
    ) {
        if account.is_none() {
            // Keys that have the prefix but lie under none of the children do not exist, so their
            // share is complete.
            let share = |length: usize| Progress::WHOLE >> (4 * length).min(63);
            let share_of_children = share(path.0.len() + 1) * children.len() as u64;
            self.progress.completed_share_q32 += share(prefix.0.len()) - share_of_children;
        }

        // The queue is a stack, so push in reverse to request the children in ascending order.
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
            self.queued_requests.push((request, node.clone()));
        }
        self.branch_nodes
            .insert((account, path), UpperBranch { prefix, children });
    }

    /// Returns the upper branches, once everything has arrived.
    ///
    /// # Panics
    /// When something is missing: see [`Download::is_complete`].
    pub fn finish(mut self) -> StateDiff {
        assert!(self.is_complete(), "parts of the state are missing");

        let mut diff = StateDiff::default();
        let mut upper_branches: Vec<(TriePath, UpperBranch)> =
            self.branch_nodes.into_iter().collect();
        // Go from the longest paths up, because a branch needs the leaf counts of the branches
        // below it.
        upper_branches.sort_unstable_by_key(|((_, path), _)| std::cmp::Reverse(path.0.len()));
        for ((account, path), upper) in upper_branches {
            let children: Vec<(u8, BranchChild)> = upper
                .children
                .iter()
                .map(|(nibble, node)| {
                    let mut below = path.clone();
                    below.0.push(*nibble);
                    let leaves = self.leaf_count_by_part.get(&(account, below));
                    let leaves = *leaves.expect("every part below a branch has arrived");
                    let node =
                        parse_child_node(node).expect("the nodes were checked when they arrived");
                    (
                        *nibble,
                        BranchChild {
                            leaf_count: leaves,
                            node,
                        },
                    )
                })
                .collect();

            let leaves: u64 = children.iter().map(|(_, child)| child.leaf_count).sum();
            let nodes: Vec<(u8, RlpNode)> = children
                .iter()
                .map(|(nibble, child)| (*nibble, child.node.clone()))
                .collect();
            self.leaf_count_by_part
                .insert((account, upper.prefix.clone()), leaves);

            // No branch is stored over a subtrie that is small enough to be a bucket.
            if leaves <= BUCKET_LEAVES {
                continue;
            }

            let path = path
                .nibbles()
                .expect("paths were checked when they arrived");
            let account = account.map(B256::from);
            let mut store = |prefix: Nibbles, branch: TrieBranch| {
                let key = BranchKey {
                    storage_trie_account: account,
                    prefix,
                };
                diff.branches.insert(key, Some(Arc::new(branch)));
            };
            store(path, TrieBranch::new(children));

            // Prefixes between the one asked for and the branch node have one child each.
            for length in upper.prefix.0.len()..path.len() {
                let node = branch_node(&path, &nodes, length + 1);
                let nibble = path.get_unchecked(length);
                store(
                    path.slice(..length),
                    TrieBranch::new([(
                        nibble,
                        BranchChild {
                            leaf_count: leaves,
                            node,
                        },
                    )]),
                );
            }
        }
        diff
    }
}
