//! A state that is copied part by part is identical, whichever peers send wrong parts.

use std::{assert_matches, collections::BTreeMap};

use alloy_primitives::{B256, Bytes, U256, keccak256};
use axolotl_ledger::{
    Account, FlatState, MemoryState, StateDiff,
    snapshot::{Download, Part, PartRequest, Progress, StatePartError, StatePartLimits, read_part},
    update_root,
};
use proptest::prelude::*;

fn key(n: u64) -> B256 {
    keccak256(n.to_be_bytes())
}

/// Slots whose keys agree in their first bytes: somebody may search for such keys.
fn slots(number: u64, agreeing: usize) -> BTreeMap<B256, U256> {
    let slot = |n| {
        let mut key = key(n);
        key[..agreeing].fill(0xaa);
        (key, U256::from(n + 1))
    };
    (0..number).map(slot).collect()
}

/// A state with so many accounts, and contracts with so many slots; and its root.
fn state(accounts: u64, contracts: &[(u64, usize)]) -> (MemoryState, B256) {
    let mut diff = StateDiff::default();
    for n in 0..accounts {
        let account = Account {
            balance: U256::from(n),
            nonce: n % 3 + 1,
            ..Account::default()
        };
        diff.accounts.insert(key(n), Some(account));
    }
    for (n, (number, agreeing)) in contracts.iter().enumerate() {
        // Two of three share their code.
        let code = Bytes::from(vec![0xfe, (n / 3) as u8, u8::from(n % 3 == 0)]);
        let account = Account {
            nonce: 1,
            code_hash: keccak256(&code),
            ..Account::default()
        };
        let key = key(1_000_000 + n as u64);
        diff.code.insert(account.code_hash, code);
        diff.accounts.insert(key, Some(account));
        if *number > 0 {
            diff.storage.insert(key, slots(*number, *agreeing));
        }
    }
    let root = update_root(&MemoryState::default(), &mut diff).unwrap();
    (MemoryState::from_diff(&diff), root)
}

/// Copies a state; `meddle` may change an answer, or give none. Returns the copy and the wrong answers that were found.
fn copy(
    from: &MemoryState,
    root: B256,
    limits: StatePartLimits,
    meddle: &mut dyn FnMut(usize, Part) -> Option<Part>,
) -> (MemoryState, usize) {
    let mut copy = MemoryState::default();
    let mut download = Download::new(root);
    let (mut asked, mut wrong) = (0, 0);
    let mut last_share = 0;
    while let Some(request) = download.next_request() {
        let part = read_part(from, &request, limits).unwrap().unwrap();
        asked += 1;
        assert!(asked < 100_000, "no end: {:?}", download.progress());
        match meddle(asked, part) {
            None => {
                // The process ends, and goes on with what it wrote down.
                download = borsh::from_slice(&borsh::to_vec(&download).unwrap()).unwrap();
                download.restart();
            }
            Some(part) => {
                let has_code = |hash: &B256| copy.code(hash).unwrap().is_some();
                let before = download.clone();
                match download.verify_and_accept(&request, part, &has_code) {
                    Ok(diff) => copy.apply(&diff),
                    Err(_) => {
                        assert_eq!(download, before);
                        wrong += 1;
                        download.requeue(request);
                    }
                }
            }
        }
        assert!(download.progress().completed_share_q32 >= last_share);
        last_share = download.progress().completed_share_q32;
    }
    assert!(download.is_complete());
    assert_eq!(download.progress().completed_share_q32, Progress::WHOLE);
    copy.apply(&download.finish());
    (copy, wrong)
}

const SMALL: StatePartLimits = StatePartLimits {
    max_leaves: 20,
    max_storage_bytes: 2_000,
    max_code_bytes: 3,
};

#[test]
fn a_copied_state_equals_its_source() {
    let contracts = [
        (0, 0),
        (1, 0),
        (16, 0),
        (17, 0),
        (40, 3),
        (3_000, 0),
        (900, 1),
    ];
    for accounts in [0, 1, 16, 17, 300, 5_000] {
        for (contracts, limits) in [
            (&contracts[..], SMALL),
            (&contracts[..], StatePartLimits::default()),
            (&[], SMALL),
        ] {
            let (state, root) = state(accounts, contracts);
            let (copy, wrong) = copy(&state, root, limits, &mut |_, part| Some(part));
            assert_eq!(copy, state, "{accounts} accounts, {limits:?}");
            assert_eq!(wrong, 0);
        }
    }
}

#[test]
fn state_sync_rejects_a_trie_branch_that_lists_an_empty_slot_as_a_child() {
    let (state, root) = state(22, &[]);
    let (copy, wrong) = copy(&state, root, SMALL, &mut |number, mut part| {
        if let (1, Part::Branch { children, .. }) = (number, &mut part) {
            let free = (0..16).find(|free| children.iter().all(|(nibble, _)| nibble != free));
            // The branch keeps its hash, and no answer would ever fit this child.
            children.push((free.unwrap(), vec![0x80]));
            children.sort();
        }
        Some(part)
    });
    assert_eq!((copy, wrong), (state, 1));
}

#[test]
fn code_too_large_for_one_response_is_split() {
    // 8 different codes of 3 bytes each.
    let (state, root) = state(3, &[(0, 0); 12]);
    for (code_bytes, expected) in [(0, 8), (3, 8), (8, 4), (24, 1)] {
        let limits = StatePartLimits {
            max_code_bytes: code_bytes,
            ..StatePartLimits::default()
        };
        let mut answers = 0;
        let (copy, wrong) = copy(&state, root, limits, &mut |_, part| {
            answers += usize::from(matches!(part, Part::Code(_)));
            Some(part)
        });
        assert_eq!((copy, wrong), (state.clone(), 0), "{code_bytes}");
        assert_eq!(answers, expected, "{code_bytes}");
    }
    // None at all would be asked for without end.
    let mut download = Download::new(root);
    let request = download.next_request().unwrap();
    let part = read_part(&state, &request, SMALL).unwrap().unwrap();
    download
        .verify_and_accept(&request, part, &|_| false)
        .unwrap();
    let request = download.next_request().unwrap();
    assert_matches!(request, PartRequest::Code(_));
    let error = download.verify_and_accept(&request, Part::Code(Vec::new()), &|_| false);
    assert_eq!(error, Err(StatePartError::Malformed));
}

#[test]
fn a_response_to_another_request_is_refused() {
    let (state, root) = state(300, &[(50, 0)]);
    let mut download = Download::new(root);
    let request = download.next_request().unwrap();
    let part = read_part(&state, &request, SMALL).unwrap().unwrap();
    let take = |download: &mut Download, request: &PartRequest, part| {
        download.verify_and_accept(request, part, &|_| false)
    };
    let error = take(&mut download, &request, Part::Code(Vec::new()));
    assert_eq!(error, Err(StatePartError::Kind));
    let error = take(&mut download, &request, Part::Accounts(Vec::new()));
    assert_eq!(error, Err(StatePartError::Hash));
    assert_eq!(
        take(&mut download, &request, part.clone()),
        Ok(StateDiff::default())
    );
    // The same once more, from a slower peer.
    assert_eq!(
        take(&mut download, &request, part),
        Ok(StateDiff::default())
    );
    let below = download.next_request().unwrap();
    let whole = read_part(&state, &request, SMALL).unwrap().unwrap();
    let error = take(&mut download, &below, whole);
    assert_eq!(error, Err(StatePartError::Malformed));
}

#[test]
fn a_state_chunk_verified_for_one_root_is_ignored_by_a_download_of_another_root() {
    let ((state, root), (_, other_root)) = (state(10, &[]), state(11, &[]));
    let (mut download, mut other) = (Download::new(root), Download::new(other_root));
    let request = download.next_request().unwrap();
    assert_eq!(other.next_request().as_ref(), Some(&request));
    let part = read_part(&state, &request, SMALL).unwrap().unwrap();
    let verified = download.check(&request).unwrap().verify(part).unwrap();
    let before = other.clone();
    assert_eq!(other.accept(verified, &|_| false), StateDiff::default());
    assert_eq!(other, before);
}

#[test]
fn requests_for_unknown_code_too_many_hashes_or_an_invalid_prefix_get_no_data() {
    let (state, _) = state(10, &[(5, 0)]);
    let unknown = PartRequest::Code(vec![[7; 32]]);
    assert_eq!(read_part(&state, &unknown, SMALL).unwrap(), None);
    let many = PartRequest::Code(vec![[7; 32]; 65]);
    assert_eq!(read_part(&state, &many, SMALL).unwrap(), None);
    // A prefix with a nibble that is none.
    let bytes = [&[0u8, 1, 0, 0, 0][..], &[16]].concat();
    let request: PartRequest = borsh::from_slice(&bytes).unwrap();
    assert_eq!(read_part(&state, &request, SMALL).unwrap(), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Bytes of some answers are changed, others never come.
    #[test]
    fn lying_peers_and_crashes_do_not_corrupt_the_copy(
        accounts in 0..600u64,
        contracts in prop::collection::vec((0..200u64, 0..3usize), 0..6),
        lies in prop::collection::vec((any::<prop::sample::Index>(), 1..=u8::MAX), 64),
    ) {
        let (state, root) = state(accounts, &contracts);
        let (copy, _) = copy(&state, root, SMALL, &mut |number, part| {
            let (place, flip) = &lies[number % lies.len()];
            match number % 5 {
                1 => {
                    let mut bytes = borsh::to_vec(&part).unwrap();
                    let place = place.index(bytes.len());
                    bytes[place] ^= flip;
                    // What is no answer at all is found by the decoder.
                    borsh::from_slice(&bytes).ok()
                }
                2 => None,
                _ => Some(part),
            }
        });
        prop_assert_eq!(copy, state);
    }
}
