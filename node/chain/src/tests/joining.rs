//! A chain that takes over the state of another one, and then its older blocks.

mod appointed;
mod batches;
mod loaded;
mod meanwhile;
mod old_blocks;
mod oldest;
mod origin;
mod receipt_proofs;
mod refused;
mod stateless;
mod succession;
mod trusted;

use alloy_consensus::Transaction as _;
use alloy_primitives::Bytes;
use axolotl_common::{FinalityProof, Hash, SignedRecord};
use axolotl_ledger::{
    ChainSpec, ExecutionError, Tx,
    snapshot::{Progress, StatePartLimits, read_part},
};
use borsh::BorshDeserialize;

use super::{
    crash::copied,
    scrub::given,
    support::recovery::{planned_record as planned, *},
    *,
};

/// Height of the peer's head.
const HEAD: u64 = 200;
/// Height of its last checkpoint, whose state it serves.
const SERVED: u64 = 180;
/// Blocks by which the epochs of [`many_epochs`] are followed: planned records in 31 and 121; 61 was adopted by a record,
/// which stands in 62; another record took force between 90 and 91.
const EPOCHS: [u64; 5] = [31, 61, 62, 91, 121];

/// Decides a block with the planned record of an epoch.
fn plan(chain: &Chain, number: u64, members: [u8; 4], voters: &[u8]) {
    let record = planned(chain, number, members);
    carry(
        chain,
        &record.sign(&chain.spec().chain, &authority()),
        voters,
    );
}

/// Decides a block with a planned record.
fn carry(chain: &Chain, record: &SignedRecord, voters: &[u8]) {
    let height = chain.head().header.number + 1;
    let block = built(chain, block_txs(height), vec![encode_record(record)]);
    let certificate = decided(chain, &block, voters);
    chain.append(block, certificate).unwrap();
    chain.publish().unwrap();
}

/// A chain whose validators were replaced by planned records and by recoveries.
fn many_epochs(dir: &Path) -> Chain {
    let chain = open_four(dir, options(NEVER));
    grow_by(&chain, 30, &[1, 2, 3]);
    plan(&chain, 3, [1, 2, 3, 8], &[1, 2, 3]);
    grow_by(&chain, 60, &[1, 2, 3]);
    let block = built(&chain, block_txs(61), Vec::new());
    let lock = lock_on(&chain, Hash(block.hash.0), None);
    let record = sign(&chain, two_survive(&chain, 5, Some(lock)), &[1, 2, 6]);
    chain
        .recovery()
        .activate(&record, Some(&block.encoded_block))
        .unwrap();
    grow_by(&chain, 90, &[2, 5, 6]);
    let succeeds = chain.head().next_block_validators.record_hash();
    let draft = draft(&chain, 8, succeeds, &[1, 2], &[1, 2, 7, 9], None);
    let record = sign(&chain, draft, &[1, 2, 7]);
    chain.recovery().activate(&record, None).unwrap();
    grow_by(&chain, 120, &[1, 2, 7]);
    plan(&chain, 9, [2, 7, 9, 10], &[1, 2, 7]);
    grow_by(&chain, SERVED, &[2, 7, 9]);
    chain.close().unwrap();
    grow_by(&chain, HEAD, &[2, 7, 9]);
    chain
}

/// Asks a peer, from bytes to bytes.
fn ask(peer: &Chain, request: &SnapshotRequest) -> Option<SnapshotAnswer> {
    let request = borsh::to_vec(request).unwrap();
    let request = SnapshotRequest::try_from_slice(&request).unwrap();
    let answer =
        borsh::to_vec(&serve_snapshot(peer, &request, crate::StateSyncPriority::Other).unwrap()?)
            .unwrap();
    Some(SnapshotAnswer::try_from_slice(&answer).unwrap())
}

/// The block whose state a peer serves to this chain.
fn served(peer: &Chain, chain: &Chain) -> RawBlock {
    let former = chain
        .state_sync()
        .unfinished()
        .map(|copy| copy.target_height);
    match ask(peer, &SnapshotRequest::Head(former)) {
        Some(SnapshotAnswer::Head(block)) => block.into(),
        other => panic!("{other:?}"),
    }
}

/// The blocks that begin epochs above a height.
fn epochs(peer: &Chain, head: Height, after: Height) -> Vec<RawBlock> {
    match ask(
        peer,
        &SnapshotRequest::Epochs {
            target_height: head,
            last_known_epoch_block: after,
        },
    ) {
        Some(SnapshotAnswer::Epochs(blocks)) => blocks.into_iter().map(Into::into).collect(),
        other => panic!("{other:?}"),
    }
}

/// Follows the epochs up to the block that is served.
fn walk(peer: &Chain, chain: &Chain, head: &RawBlock) -> StateSyncEpochWalk {
    let mut walk = StateSyncEpochWalk::new(chain.clone());
    loop {
        let blocks = epochs(peer, head.proof.height(), walk.height());
        if blocks.is_empty() {
            return walk;
        }
        for block in &blocks {
            walk.follow(block).unwrap();
        }
    }
}

/// Begins to copy the state that a peer serves, or goes on with that.
fn begin(peer: &Chain, chain: &Chain) -> StateSyncDownload {
    let head = served(peer, chain);
    let receipts = peer.raw_receipts(head.proof.height()).unwrap();
    let walk = walk(peer, chain, &head).with_peer(key(1).public(), Epoch(0));
    let mut copy = walk.start_download(&head, receipts.as_ref()).unwrap();
    if let Some(encoded) = peer.shared.block_log.failures(copy.height()).unwrap() {
        copy.add_failures(&encoded);
    }
    copy
}

/// Copies so many parts at most, and returns how many there were. They are smaller than those that a node serves, or all
/// would be one.
fn copy_parts(copy: &mut StateSyncDownload, peer: &Chain, most: usize) -> usize {
    let base = peer.shared.layered_state.base();
    assert_eq!(base.height(), copy.height().0);
    let limits = StatePartLimits {
        max_leaves: 20,
        max_storage_bytes: 0,
        max_code_bytes: 0,
    };
    for done in 0..most {
        let Some(request) = copy.next_request() else {
            return done;
        };
        let part = read_part(&*base, &request, limits).unwrap().unwrap();
        copy.take(&request, part).unwrap();
    }
    most
}

/// Takes over the state that a peer serves.
fn join(chain: &Chain, peer: &Chain) {
    let mut copy = begin(peer, chain);
    copy_parts(&mut copy, peer, usize::MAX);
    assert!(copy.is_complete());
    chain.state_sync().adopt(copy).unwrap();
}

/// Executes the blocks of a peer up to a height.
pub(super) fn follow(chain: &Chain, peer: &Chain, to: u64) {
    let from = chain.head().height().next();
    let count = (to + 1 - from.0) as usize;
    for raw in peer.raw_blocks(from, count, usize::MAX).unwrap() {
        let certificate = raw.proof.certificate().unwrap().clone();
        let block = Block::decode(&raw.encoded_block, CHAIN_ID.into(), &|_| None).unwrap();
        let executed = chain.execute(block, &NoTimeLimit).unwrap();
        chain.append(executed, certificate).unwrap();
    }
    chain.publish().unwrap();
    assert_eq!(chain.head().height(), Height(to));
}

/// Adds the older blocks down to a height.
fn fill(chain: &Chain, peer: &Chain, floor: u64) {
    fill_missing(chain, peer, floor);
}

/// Adds the older blocks down to a height, and returns how many came from the peer.
fn fill_missing(chain: &Chain, peer: &Chain, floor: u64) -> usize {
    let (mut backfill, mut fetched) = (Backfill::new(chain.clone()).unwrap(), 0);
    loop {
        while backfill.add_logged_blocks(Height(floor)).unwrap() {}
        let Some(wanted) = backfill.heights_to_fetch(37, Height(floor)) else {
            break;
        };
        let blocks: Vec<UnverifiedBlock> = wanted.map(|height| given(peer, height)).collect();
        fetched += blocks.len();
        backfill.add(&blocks).unwrap();
    }
    assert_eq!(chain.oldest_block(), Height(floor));
    fetched
}

/// Checks that the chain stands where the peer stood at a height, with the same state and the same epochs.
fn check_head(chain: &Chain, peer: &Chain, height: u64) {
    let (head, block) = (chain.head(), peer.block(Height(height)).unwrap().unwrap());
    assert_eq!((head.header.number, head.hash), (height, block.hash));
    assert_eq!(
        head.next_block_validators.epoch(),
        peer.head().next_block_validators.epoch()
    );
    let state = |chain: &Chain| dump(&*chain.state(Height(height)).unwrap());
    assert_eq!(state(chain), state(peer));
    assert_eq!(*chain.validator_sets(), *peer.validator_sets());
    assert_eq!(
        chain.recovery().newest_record(),
        peer.recovery().newest_record()
    );
}

/// Checks that the chain has everything that the peer has.
fn check_all(chain: &Chain, peer: &Chain) {
    assert_eq!(view(chain), view(peer));
    let blocks = |chain: &Chain| chain.raw_blocks(Height(1), 1_000, usize::MAX).unwrap();
    assert_eq!(blocks(chain), blocks(peer));
    let logs = |chain: &Chain| {
        let groups = [vec![LogSearchTerm::address(&STORE)]];
        chain.indexes().blocks_with_logs(&groups, 1..=HEAD).unwrap()
    };
    assert_eq!(logs(chain), logs(peer));
    assert_eq!(logs(chain).len() as u64, HEAD);
}

#[test]
fn state_sync_and_backfill_reproduce_a_peers_chain_across_restarts() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = many_epochs(peer_dir.path());
    let chain = open_four(dir.path(), options(NEVER));
    let mut copy = begin(&peer, &chain);
    while let Some(request) = copy.next_request() {
        let (head, part) = (copy.height(), request.clone());
        match ask(
            &peer,
            &SnapshotRequest::Part {
                target_height: head,
                part,
            },
        ) {
            Some(SnapshotAnswer::Part(part)) => copy.take(&request, part).unwrap(),
            other => panic!("{request:?}: {other:?}"),
        }
    }
    assert!(copy.is_complete());
    assert_eq!(copy.progress().completed_share_q32, Progress::WHOLE);
    let mut heads = chain.subscribe();
    heads.mark_unchanged();
    chain.state_sync().adopt(copy).unwrap();
    assert!(heads.has_changed().unwrap());
    check_head(&chain, &peer, SERVED);
    assert_eq!(chain.oldest_block(), Height(SERVED));
    drop(chain);

    let chain = open_four(dir.path(), options(NEVER));
    check_head(&chain, &peer, SERVED);
    assert_eq!(chain.logged_height(), Height(SERVED));
    assert!(chain.block(Height(SERVED - 1)).unwrap().is_none());
    let first = chain.block(Height(EPOCHS[0])).unwrap().unwrap();
    assert!(first.are_receipts_lost, "they come with the older blocks");
    follow(&chain, &peer, HEAD);
    check_head(&chain, &peer, HEAD);
    fill(&chain, &peer, 100);
    drop(chain);

    let chain = open_four(dir.path(), options(NEVER));
    assert_eq!(chain.oldest_block(), Height(100));
    fill(&chain, &peer, 1);
    check_all(&chain, &peer);
    drop(chain);
    let chain = open_four(dir.path(), options(NEVER));
    check_all(&chain, &peer);
    chain.close().unwrap();
    check_all(&chain, &peer);

    // It serves others now.
    let third_dir = tempfile::tempdir().unwrap();
    let third = open_four(third_dir.path(), options(NEVER));
    join(&third, &chain);
    check_head(&third, &peer, HEAD);
}

#[test]
fn a_state_sync_request_makes_a_new_chain_write_its_first_checkpoint() {
    let dir = tempfile::tempdir().unwrap();
    let peer = open_four(dir.path(), options(NEVER));
    grow_by(&peer, 2, &[1, 2, 3]);
    assert_eq!(ask(&peer, &SnapshotRequest::Head(None)), None);
    peer.shared.checkpointer.lock().join().unwrap();
    assert!(ask(&peer, &SnapshotRequest::Head(None)).is_some());
}

#[test]
fn an_interrupted_state_sync_resumes_only_while_the_peer_serves_the_same_state() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = many_epochs(peer_dir.path());
    let chain = open_four(dir.path(), options(NEVER));
    assert_eq!(chain.state_sync().unfinished(), None);
    let mut copy = begin(&peer, &chain);
    assert_eq!(copy_parts(&mut copy, &peer, 7), 7);
    copy.save().unwrap();
    let saved = copy.progress();
    assert!(saved.received_accounts > 0 && saved.completed_share_q32 < Progress::WHOLE);
    assert_eq!(copy_parts(&mut copy, &peer, 2), 2);
    // One more was asked for.
    copy.next_request().unwrap();
    drop((copy, chain));

    let chain = open_four(dir.path(), options(NEVER));
    assert_eq!(chain.head().height(), Height(0));
    let unfinished = UnfinishedStateSync {
        target_height: Height(SERVED),
        serving_peer: Some(key(1).public()),
    };
    assert_eq!(chain.state_sync().unfinished(), Some(unfinished));
    let goes_on = copied(dir.path());
    let copy = begin(&peer, &chain);
    assert_eq!(copy.progress(), saved);
    drop((copy, chain));
    let chain = open_four(goes_on.path(), options(NEVER));
    join(&chain, &peer);
    check_head(&chain, &peer, SERVED);

    // Another start of the peer serves its newest checkpoint only.
    peer.close().unwrap();
    drop(peer);
    let peer = open_four(peer_dir.path(), options(NEVER));
    let chain = open_four(dir.path(), options(NEVER));
    let copy = begin(&peer, &chain);
    assert_eq!(copy.height(), Height(HEAD));
    assert_eq!(copy.progress(), Progress::default());
    drop(copy);
    join(&chain, &peer);
    check_head(&chain, &peer, HEAD);
}

#[test]
fn state_sync_completes_after_a_crash_at_any_step_of_switching_to_the_downloaded_state() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = many_epochs(peer_dir.path());
    let chain = open_four(dir.path(), options(NEVER));
    let mut copy = begin(&peer, &chain);
    copy_parts(&mut copy, &peer, usize::MAX);
    copy.save().unwrap();
    let before = copied(dir.path());
    chain.state_sync().adopt(copy).unwrap();
    let after = copied(dir.path());
    drop(chain);

    let (state, copy) = ("state.redb", "copy.redb");
    let back = |dir: &tempfile::TempDir, name: &str| {
        fs::copy(before.path().join(name), dir.path().join(name)).unwrap();
    };
    // The block is logged; the height of the oldest one is noted or not.
    let logged = copied(after.path());
    back(&logged, state);
    back(&logged, copy);
    let unnoted = copied(logged.path());
    fs::remove_file(unnoted.path().join("blocks").join("oldest")).unwrap();
    for dir in [&logged, &unnoted] {
        let chain = open_four(dir.path(), options(NEVER));
        assert_eq!(chain.head().height(), Height(0));
        assert_eq!(
            chain.logged_height(),
            Height(SERVED),
            "it does not vote below"
        );
        let mut copy = begin(&peer, &chain);
        assert_eq!(copy_parts(&mut copy, &peer, usize::MAX), 0, "all was there");
        chain.state_sync().adopt(copy).unwrap();
        check_head(&chain, &peer, SERVED);
    }
    // The copied store has its checkpoint, and its old name.
    let written = copied(after.path());
    fs::rename(written.path().join(state), written.path().join(copy)).unwrap();
    back(&written, state);
    for dir in [logged, unnoted, written, after] {
        let chain = open_four(dir.path(), options(NEVER));
        check_head(&chain, &peer, SERVED);
        assert_eq!(chain.state_sync().unfinished(), None);
        follow(&chain, &peer, HEAD);
        fill(&chain, &peer, 1);
        check_all(&chain, &peer);
    }
}

#[test]
fn a_backfill_ends_when_another_state_sync_moves_the_oldest_block() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = many_epochs(peer_dir.path());
    let chain = open_four(dir.path(), options(NEVER));
    join(&chain, &peer);
    let mut backfill = Backfill::new(chain.clone()).unwrap();
    assert_eq!(backfill.heights_to_fetch(10, Height(1)), Some(170..=179));
    peer.close().unwrap();
    drop(peer);
    let peer = open_four(peer_dir.path(), options(NEVER));
    join(&chain, &peer);
    assert_eq!(backfill.heights_to_fetch(10, Height(1)), None);
    backfill.add(&[given(&peer, 179)]).unwrap();
    assert_eq!(chain.oldest_block(), Height(HEAD), "181 to 199 are missing");
    fill(&chain, &peer, 1);
    check_all(&chain, &peer);
}

/// Returns all indexed transactions of an account.
fn indexed(
    chain: &Chain,
    account: &Address,
    order: crate::TransactionListOrder,
) -> Option<crate::AddressTransactions> {
    let all = (Height(0), 0)..(Height(u64::MAX), 0);
    chain
        .indexes()
        .transactions_of(account, all, order, usize::MAX)
        .unwrap()
}

/// Checks that an account has the transactions that are in the blocks, and returns from where on the index is complete.
fn check_index(chain: &Chain) -> u64 {
    let newest = chain.block(Height(HEAD)).unwrap().unwrap();
    let account = newest.block.transactions[0].sender();
    let found = indexed(chain, &account, crate::TransactionListOrder::NewestFirst);
    let found = found.expect("this node keeps the index");
    let mut expected = Vec::new();
    for height in (found.complete_from_height.0..=HEAD).rev().map(Height) {
        let stored = chain.block(height).unwrap().unwrap();
        let txs = stored.block.transactions.iter().enumerate().rev();
        let takes_part = |tx: &Tx| tx.sender() == account || tx.envelope().to() == Some(account);
        expected.extend(
            txs.filter(|(_, tx)| takes_part(tx))
                .map(|(index, _)| (height, index)),
        );
    }
    assert_eq!(found.heights_and_transaction_indexes, expected);
    expected.reverse();
    let ascending = indexed(chain, &account, crate::TransactionListOrder::OldestFirst);
    assert_eq!(ascending.unwrap().heights_and_transaction_indexes, expected);
    found.complete_from_height.0
}

#[test]
fn backfill_extends_the_address_index_to_the_older_blocks() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = many_epochs(peer_dir.path());
    let with = |address_index| StorageOptions {
        should_index_by_address: address_index,
        ..options(NEVER)
    };
    let chain = open_four(dir.path(), with(Some(true)));
    join(&chain, &peer);
    follow(&chain, &peer, HEAD);
    assert_eq!(check_index(&chain), SERVED);
    fill(&chain, &peer, 100);
    assert_eq!(check_index(&chain), 100);
    chain.close().unwrap();
    drop(chain);
    let chain = open_four(dir.path(), with(None));
    assert_eq!(
        check_index(&chain),
        100,
        "kept by a program that does not ask for it"
    );
    fill(&chain, &peer, 1);
    assert_eq!(check_index(&chain), 1);
    drop(chain);

    let chain = open_four(dir.path(), with(Some(false)));
    let nobody = Address::ZERO;
    assert_eq!(
        indexed(&chain, &nobody, crate::TransactionListOrder::NewestFirst),
        None
    );
    drop(chain);
    let chain = open_four(dir.path(), with(Some(true)));
    let begun = indexed(&chain, &nobody, crate::TransactionListOrder::NewestFirst).unwrap();
    assert_eq!(begun.complete_from_height, Height(HEAD + 1), "from now on");
}
