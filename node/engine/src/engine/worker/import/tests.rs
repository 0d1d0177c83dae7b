//! Sync across epochs that began without their predecessor's votes.

use std::path::Path;

use alloy_primitives::Bytes as AlloyBytes;
use axolotl_chain::{
    Chain, RawBlock, SnapshotAnswer, SnapshotRequest, StateSyncEpochWalk, StorageOptions,
    serve_snapshot,
};
use axolotl_common::{
    ApprovableDecision, Approval, Epoch, FinalityProof, Hash, Height, KeyPair,
    genesis::GenesisDocument,
    owners::{Endorsement, SeatEntitlement},
    recovery::{SealStatementLock, restart_record},
};
use axolotl_ledger::ChainSpec;
use axolotl_test_chain::{recovery::*, *};
use axolotl_txpool::{TxOrigin, TxPool, TxPoolLimits};
use tokio::sync::{mpsc, oneshot};

use super::super::{BlockWorker, WorkerOutput};
use super::*;

/// A chain on which epoch 0 decided 3 blocks and was lost; epoch 5 began above block 3, was lost without
/// any block, and succeeded by 7, which decided up to block 6 and was lost while a block was locked; 9
/// adopted that as block 7, and the chain goes on to 9.
fn eventful(dir: &Path) -> Chain {
    let chain = open_four(dir, StorageOptions::default());
    grow_by(&chain, 3, &[1, 2, 3]);
    let first = sign(&chain, two_survive(&chain, 5, None), &[1, 2, 5]);
    chain.recovery().activate(&first, None).unwrap();
    let in_force = |chain: &Chain| chain.head().next_block_validators.record_hash();
    let again = draft(&chain, 7, in_force(&chain), &[1, 5], &[1, 5, 3, 4], None);
    chain
        .recovery()
        .activate(&sign(&chain, again, &[1, 5, 3]), None)
        .unwrap();
    grow_by(&chain, 6, &[1, 5, 3]);
    let (block, lock) = locked(&chain);
    let last = draft(
        &chain,
        9,
        in_force(&chain),
        &[1, 5],
        &[1, 5, 7, 8],
        Some(lock),
    );
    chain
        .recovery()
        .activate(&sign(&chain, last, &[1, 5, 8]), Some(&block))
        .unwrap();
    grow_by(&chain, 9, &[1, 7, 8]);
    chain
}

/// A block above the head, and a lock of members 1, 5 and 3 on it.
fn locked(chain: &Chain) -> (AlloyBytes, SealStatementLock) {
    let height = chain.head().header.number + 1;
    let block = built(chain, block_txs(height), Vec::new());
    let mut lock = lock_on(chain, Hash(block.hash.0), None);
    let vote = axolotl_common::certificate::vote_sign_bytes(
        &chain.spec().chain,
        lock.proof_of_lock.epoch,
        lock.proof_of_lock.height,
        lock.proof_of_lock.round,
        axolotl_common::VoteKind::Prevote,
        Some(lock.proof_of_lock.block_hash),
    );
    lock.proof_of_lock.signatures = [1, 5, 3]
        .map(|seed| (key(seed).public(), key(seed).sign(&vote)))
        .to_vec();
    (block.encoded_block, lock)
}

fn sync_blocks(chain: &Chain, from: u64) -> Vec<SyncBlock> {
    let raw = chain.raw_blocks(Height(from), 100, 1 << 30).unwrap();
    raw.into_iter()
        .map(|raw| SyncBlock {
            records: raw
                .epoch_records
                .iter()
                .map(|record| (**record).clone())
                .collect(),
            encoded_block: raw.encoded_block,
            finality_proof: raw.proof,
        })
        .collect()
}

fn joiner(dir: &Path) -> (BlockWorker, mpsc::Receiver<WorkerOutput>) {
    worker_with_outputs(open_four(dir, StorageOptions::default()))
}

fn worker_with_outputs(chain: Chain) -> (BlockWorker, mpsc::Receiver<WorkerOutput>) {
    let txpool = TxPool::new(chain.spec().clone(), TxPoolLimits::default());
    let (done, answers) = mpsc::channel(64);
    (
        BlockWorker::new(chain, txpool, key(9).public(), done),
        answers,
    )
}

fn apply(worker: &mut BlockWorker, blocks: &[SyncBlock]) -> Result<Height, ApplyError> {
    let (reply, answer) = oneshot::channel();
    assert!(
        worker.apply_blocks(blocks, reply).is_ok(),
        "nothing of this is fatal"
    );
    answer.blocking_recv().unwrap()
}

#[test]
fn a_new_node_syncs_across_epochs_that_began_with_a_recovery() {
    let dir = tempfile::tempdir().unwrap();
    let chain = eventful(&dir.path().join("chain"));
    let blocks = sync_blocks(&chain, 1);
    assert_eq!(
        blocks.iter().map(|b| b.records.len()).collect::<Vec<_>>(),
        [0, 0, 0, 2, 0, 0, 0, 1, 0]
    );
    assert!(blocks[6].finality_proof.record().is_some());
    // Split the blocks into two batches at every height, and restart the node between the batches.
    // The extreme cuts apply the blocks one by one, and all at once.
    for cut in 0..=blocks.len() {
        let place = dir.path().join(format!("joiner{cut}"));
        let (mut worker, _answers) = joiner(&place);
        assert_eq!(apply(&mut worker, &blocks[..cut]), Ok(Height(cut as u64)));
        drop(worker);
        let (mut worker, mut answers) = joiner(&place);
        if cut == 0 {
            for block in &blocks {
                apply(&mut worker, std::slice::from_ref(block)).unwrap();
            }
        }
        assert_eq!(apply(&mut worker, &blocks[cut..]), Ok(Height(9)));
        let (own, other) = (worker.chain.head(), chain.head());
        assert_eq!(
            (own.hash, own.next_block_validators.epoch()),
            (other.hash, Epoch(9))
        );
        assert_eq!(worker.chain.validator_sets(), chain.validator_sets());
        assert_eq!(
            worker.chain.recovery().newest_record(),
            chain.recovery().newest_record()
        );
        assert_eq!(sync_blocks(&worker.chain, 1), blocks, "and serves the same");
        let heads = std::iter::from_fn(|| answers.try_recv().ok());
        let last = heads.filter_map(|done| match done {
            WorkerOutput::HeadChanged {
                head,
                is_decided_by_votes: decided,
            } => Some((head.height(), decided)),
            _ => None,
        });
        if cut < blocks.len() {
            assert_eq!(last.last(), Some((Height(9), false)));
        }
    }
}

#[test]
fn after_state_sync_the_txpool_drops_transactions_that_have_become_stale() {
    let dir = tempfile::tempdir().unwrap();
    let peer = open_four(&dir.path().join("peer"), StorageOptions::default());
    grow_by(&peer, 20, &[1, 2, 3]);
    peer.close().unwrap();
    let (mut worker, _answers) = joiner(&dir.path().join("joiner"));
    // This transaction is behind a nonce gap, so only rereading its sender's account can show that
    // it has become stale.
    let waiting = block_txs(6).remove(0);
    let genesis = worker.chain.state(Height(0)).unwrap();
    let sender = sender_state(&worker.chain.next_params(), &*genesis, waiting.sender());
    let added = worker.txpool.add(waiting, TxOrigin::Peer, sender);
    assert!(added.is_ok() && worker.txpool.len() == 1, "{added:?}");

    let ask = |request| {
        serve_snapshot(&peer, &request, axolotl_chain::StateSyncPriority::Other)
            .unwrap()
            .unwrap()
    };
    let SnapshotAnswer::Head(head) = ask(SnapshotRequest::Head(None)) else {
        panic!("another answer");
    };
    let (head, receipts) = (RawBlock::from(head), peer.raw_receipts(Height(20)).unwrap());
    let walk = StateSyncEpochWalk::new(worker.chain.clone());
    let mut copy = walk.start_download(&head, receipts.as_ref()).unwrap();
    while let Some(part) = copy.next_request() {
        let asked = SnapshotRequest::Part {
            target_height: Height(20),
            part: part.clone(),
        };
        let SnapshotAnswer::Part(answer) = ask(asked) else {
            panic!("another answer to {part:?}");
        };
        copy.take(&part, answer).unwrap();
    }
    let (reply, answer) = oneshot::channel();
    assert!(worker.adopt_state(copy, reply).is_ok());
    assert_eq!(answer.blocking_recv().unwrap(), Some(Height(20)));
    assert!(worker.txpool.is_empty());
}

type Spoil = fn(&mut SyncBlock);

#[test]
fn an_invalid_epoch_record_is_blamed_on_its_sender_and_sync_continues_from_an_honest_peer() {
    let dir = tempfile::tempdir().unwrap();
    let chain = eventful(&dir.path().join("chain"));
    let blocks = sync_blocks(&chain, 1);
    // (what, height of the block, change, height that is reached)
    let table: [(&str, usize, Spoil, u64); 8] = [
        ("no records ahead", 4, |b| b.records.clear(), 3),
        ("one record left out", 4, |b| drop(b.records.remove(0)), 3),
        ("in the wrong order", 4, |b| b.records.reverse(), 3),
        (
            "too few acknowledgements",
            4,
            |b| b.records[0].draft_acknowledgements.truncate(2),
            3,
        ),
        (
            "signed by somebody",
            4,
            |b| b.records[0].authority_signature = KeyPair::from_seed(&[9; 32]).sign(b"x"),
            3,
        ),
        (
            "another adopted block",
            7,
            |b| b.encoded_block = vec![0xc0; 9].into(),
            6,
        ),
        (
            "a record that adopts nothing",
            7,
            |b| {
                let mut record = b.finality_proof.record().unwrap().clone();
                record.record.lost_epoch_handover = None;
                b.finality_proof = FinalityProof::Record(Box::new(record));
            },
            6,
        ),
        (
            "a record in the place of a certificate",
            5,
            |b| {
                let mut record = (b.records.first().cloned()).unwrap_or_else(|| {
                    let open = tempfile::tempdir().unwrap();
                    let chain = open_four(open.path(), StorageOptions::default());
                    sign(&chain, two_survive(&chain, 5, None), &[1, 2, 5])
                });
                record.record.starts_after_height = Height(5);
                b.finality_proof = FinalityProof::Record(Box::new(record));
            },
            4,
        ),
    ];
    for (i, (what, height, spoil, reached)) in table.into_iter().enumerate() {
        let (mut worker, _answers) = joiner(&dir.path().join(format!("joiner{i}")));
        let mut spoilt = blocks.clone();
        spoil(&mut spoilt[height - 1]);
        let refused = apply(&mut worker, &spoilt).unwrap_err();
        assert!(refused.is_peer_fault(), "{what}: {refused}");
        assert_eq!(refused.tip, Height(reached), "{what}");
        assert_eq!(
            apply(&mut worker, &blocks),
            Ok(Height(9)),
            "{what}: an honest peer goes on"
        );
        assert_eq!(worker.chain.head().hash, chain.head().hash, "{what}");
    }
}

#[test]
fn a_recovery_reports_the_new_epoch_once_and_a_block_decided_by_the_old_epoch_is_fatal() {
    let dir = tempfile::tempdir().unwrap();
    let (mut worker, mut answers) = joiner(dir.path());
    grow_by(&worker.chain, 3, &[1, 2, 3]);
    let record = sign(
        &worker.chain,
        two_survive(&worker.chain, 5, None),
        &[1, 2, 5],
    );
    for known in [false, true] {
        let (reply, mut answer) = oneshot::channel();
        assert!(worker.activate_and_publish(&record, None, reply).is_ok());
        let outcome = answer.try_recv().unwrap().unwrap();
        assert_eq!(matches!(outcome, RecordActivation::AlreadyInForce), known);
        match answers.try_recv() {
            Ok(WorkerOutput::HeadChanged {
                head,
                is_decided_by_votes: decided,
            }) => {
                assert!(!known && !decided);
                assert_eq!(
                    (head.height(), head.next_block_validators.epoch()),
                    (Height(3), Epoch(5))
                );
            }
            Ok(_) => panic!("another answer"),
            Err(_) => assert!(known),
        }
    }
    // If the replaced epoch decides a block after all, the chain has forked.
    let other = tempfile::tempdir().unwrap();
    let old = open_four(other.path(), StorageOptions::default());
    grow_by(&old, 3, &[1, 2, 3]);
    let block = built(&old, block_txs(4), Vec::new());
    let certificate = decided(&old, &block, &[1, 2, 3]);
    let fatal = worker
        .commit(certificate, &block.encoded_block)
        .err()
        .unwrap();
    let is_fork = matches!(
        fatal,
        EngineError::Conflict(ChainConflict::DecidedByEndedEpoch { .. })
    );
    assert!(is_fork, "{fatal}");
    // A record that continues from a block below this node's last final block is a fork too.
    grow_by(&old, 4, &[1, 2, 3]);
    let mut against = worker_of(old);
    let (reply, _answer) = oneshot::channel();
    let fatal = against
        .activate_and_publish(&record, None, reply)
        .err()
        .unwrap();
    let is_conflict = matches!(
        fatal,
        EngineError::Conflict(ChainConflict::BlocksContradictRecord(_))
    );
    assert!(is_conflict, "{fatal}");
}

fn worker_of(chain: Chain) -> BlockWorker {
    let txpool = TxPool::new(chain.spec().clone(), TxPoolLimits::default());
    BlockWorker::new(chain, txpool, key(9).public(), mpsc::channel(64).0)
}

#[test]
fn a_stored_recovery_draft_is_not_replaced_by_one_with_a_lower_ballot_number() {
    let dir = tempfile::tempdir().unwrap();
    let (mut worker, _answers) = joiner(dir.path());
    grow_by(&worker.chain, 3, &[1, 2, 3]);
    let draft = two_survive(&worker.chain, 5, None);
    for (attempt, expected) in [(2, true), (1, false)] {
        let (reply, mut answer) = oneshot::channel();
        assert!(
            worker
                .stage_draft(ballot(attempt), &draft, None, reply)
                .is_ok()
        );
        assert_eq!(
            answer.try_recv().unwrap().is_ok(),
            expected,
            "attempt {attempt}"
        );
    }
    assert_eq!(worker.chain.recovery().staged().unwrap().ballot, ballot(2));
}

/// Opens a chain of validator 1, whose seat belongs to `owner` if there is one.
fn open_single(dir: &Path, owner: Option<&KeyPair>) -> Chain {
    let founder = |owner: &KeyPair| serde_json::json!({ "name": "org1", "key": owner.public(), "validators": [key(1).public()] });
    let document = GenesisDocument::from_value(serde_json::json!({
        "config": { "chainId": CHAIN_ID },
        "timestamp": "0x3e8",
        "gasLimit": "0x11e1a300",
        "alloc": {},
        "axolotl": {
            "validators": [member(1)],
            "authorityKey": authority().public(),
            "owners": Vec::from_iter(owner.map(founder)),
        },
    }));

    let (spec, diff) = ChainSpec::from_document(document.unwrap()).unwrap();
    Chain::open(dir, spec, diff, StorageOptions::default(), &mut |_| {}).unwrap()
}

/// Restarts the chain with validator 5, which then decides an empty block.
fn restart_and_grow(chain: &Chain, owner: Option<&KeyPair>) {
    let (reference, head) = (&chain.spec().chain, chain.head());
    let validators = &head.next_block_validators;
    let base = (head.height(), Hash(head.hash.0));
    let mut record = restart_record(validators, base, vec![member(5)]);

    if let (Some(owner), Some(ownership)) = (owner, validators.ownership()) {
        let mut ownership = ownership.for_next_epoch();
        let endorsement = Endorsement::new(reference, &member(5), owner);
        ownership.seats[0].entitlement = SeatEntitlement::Endorsed(endorsement.signature);
        record.ownership = Some(Box::new(ownership));
    }

    let hash = record.hash(reference);
    let approve = |owner| Approval::new(reference, &ApprovableDecision::Record { hash }, owner);
    let signed = SignedRecord {
        approvals: Vec::from_iter(owner.map(approve)),
        ..record.sign(reference, &authority())
    };
    chain.recovery().activate(&signed, None).unwrap();

    let block = built(chain, Vec::new(), Vec::new());
    let certificate = decided(chain, &block, &[5]);
    chain.append(block, certificate).unwrap();
    chain.publish().unwrap();
}

#[test]
fn a_node_that_saw_votes_decide_a_block_syncs_across_a_restart_only_if_owners_approved_it() {
    let owner = key(50);
    for owner in [Some(&owner), None] {
        let dir = tempfile::tempdir().unwrap();
        let restarted = open_single(&dir.path().join("restarted"), owner);
        restart_and_grow(&restarted, owner);

        let (mut worker, _outputs) =
            worker_with_outputs(open_single(&dir.path().join("running"), owner));
        worker.has_committed_block_by_votes = true;
        let applied = apply(&mut worker, &sync_blocks(&restarted, 1));

        assert_eq!(applied.is_ok(), owner.is_some(), "{applied:?}");
    }
}
