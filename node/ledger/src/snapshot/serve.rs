//! The server side of state sync: answers requests for parts of the state.

use alloy_primitives::B256;
use alloy_trie::{EMPTY_ROOT_HASH, Nibbles};

use super::{
    AccountPart, MAX_CODES, Part, PartRequest, Prefix, SlotPart, StatePartLimits, slot_part,
};
use crate::state::{BranchKey, FIRST_KEY, FlatState, LAST_KEY, StateError, range_of};

/// Approximate size of a slot in an answer, bytes.
const SLOT_BYTES: usize = 48;

/// Returns the requested part, or `None` if the request is invalid or names unknown code.
///
/// # Errors
/// When the state cannot be read.
pub fn read_part(
    state: &dyn FlatState,
    request: &PartRequest,
    limits: StatePartLimits,
) -> Result<Option<Part>, StateError> {
    let (account, prefix) = match request {
        PartRequest::Accounts(prefix) => (None, prefix),
        PartRequest::Slots { account, prefix } => (Some(B256::from(*account)), prefix),
        PartRequest::Code(hashes) => return read_codes(state, hashes, limits.max_code_bytes),
    };
    let Some(prefix) = prefix.nibbles() else {
        return Ok(None);
    };

    if let Some(part) = branch_below(state, account, prefix, limits.max_leaves)? {
        return Ok(Some(part));
    }

    let (first, last) = range_of(&prefix);
    Ok(Some(match account {
        Some(account) => Part::Slots(read_slots(state, &account, first, last)?),
        None => Part::Accounts(read_accounts(state, first, last, limits)?),
    }))
}

/// Returns the first branch node at or below a prefix, if the prefix has more than `max_leaves`
/// leaves.
fn branch_below(
    state: &dyn FlatState,
    account: Option<B256>,
    mut prefix: Nibbles,
    max_leaves: u64,
) -> Result<Option<Part>, StateError> {
    loop {
        let Some(branch) = state.branch(&BranchKey {
            storage_trie_account: account,
            prefix,
        })?
        else {
            return Ok(None);
        };
        if branch.leaf_count() <= max_leaves {
            return Ok(None);
        }

        let mut children = branch.children();
        if children.len() > 1 {
            let node =
                |(nibble, child): (u8, &crate::state::BranchChild)| (nibble, child.node.to_vec());
            return Ok(Some(Part::Branch {
                path: Prefix::of(&prefix),
                children: children.map(node).collect(),
            }));
        }

        // A stored branch with one child is part of an extension node, so keep descending.
        let Some((nibble, _)) = children.next() else {
            return Ok(None);
        };
        prefix.push(nibble);
    }
}

/// Reads the accounts from `first` to `last`, each with its whole storage if that still fits.
fn read_accounts(
    state: &dyn FlatState,
    first: B256,
    last: B256,
    limits: StatePartLimits,
) -> Result<Vec<AccountPart>, StateError> {
    let mut accounts = Vec::new();
    let mut with_storage = Vec::new();
    state.accounts_from(first, last, &mut |key, account| {
        let has_storage = account.storage_root != EMPTY_ROOT_HASH;
        if has_storage {
            with_storage.push((accounts.len(), key));
        }
        accounts.push(AccountPart {
            hashed_address: key.0,
            encoded_account: account.encode(),
            slots: (!has_storage).then(Vec::new),
        });
    })?;

    let mut remaining_slots = limits.max_storage_bytes / SLOT_BYTES;
    for (index, account) in with_storage {
        let prefix = Nibbles::new();
        let root = BranchKey {
            storage_trie_account: Some(account),
            prefix,
        };
        // A storage trie without a stored root branch has only a few slots.
        let slot_count = state.branch(&root)?.map_or(0, |branch| branch.leaf_count());
        if slot_count > remaining_slots as u64 || remaining_slots == 0 {
            continue;
        }

        let slots = read_slots(state, &account, FIRST_KEY, LAST_KEY)?;
        remaining_slots = remaining_slots.saturating_sub(slots.len());
        accounts[index].slots = Some(slots);
    }
    Ok(accounts)
}

fn read_slots(
    state: &dyn FlatState,
    account: &B256,
    first: B256,
    last: B256,
) -> Result<Vec<SlotPart>, StateError> {
    let mut slots = Vec::new();
    state.storage_from(account, first, last, &mut |key, value| {
        slots.push(slot_part(key, value));
    })?;
    Ok(slots)
}

/// Reads as many of the codes as fit into `max_bytes`, but at least one.
fn read_codes(
    state: &dyn FlatState,
    hashes: &[[u8; 32]],
    max_bytes: usize,
) -> Result<Option<Part>, StateError> {
    if hashes.is_empty() || hashes.len() > MAX_CODES {
        return Ok(None);
    }

    let mut codes = Vec::with_capacity(hashes.len());
    let mut bytes = 0;
    for hash in hashes {
        let Some(code) = state.code(&B256::from(*hash))? else {
            return Ok(None);
        };
        bytes += code.len();
        if bytes > max_bytes && !codes.is_empty() {
            break;
        }
        codes.push(code.to_vec());
    }
    Ok(Some(Part::Code(codes)))
}
