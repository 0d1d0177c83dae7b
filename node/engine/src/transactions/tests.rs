use std::time::Duration;

use axolotl_chain::StorageOptions;
use axolotl_common::{Epoch, Hash, Height, KeyPair};
use axolotl_ledger::Tx;
use axolotl_network::{NetworkConfig, PeerStatus};
use axolotl_test_chain::{Call, append, open, signer};
use axolotl_txpool::{SenderState, TxPoolLimits};

use super::*;

fn call(from: u8, nonce: u64) -> Call {
    Call::transfer(from, nonce, signer(0).address(), 1)
}

async fn start(directory: &std::path::Path) -> (TransactionGossip, TransactionTasks) {
    let chain = open(directory, StorageOptions::default());
    let txpool = TxPool::new(Arc::clone(chain.spec()), TxPoolLimits::default());
    let config = NetworkConfig {
        key: KeyPair::from_seed(&[1; 32]),
        chain: chain.spec().chain,
        listen_address: "127.0.0.1:0".parse().unwrap(),
        advertised_addresses: Vec::new(),
        max_block_bytes: usize::try_from(chain.next_params().max_block_bytes).unwrap(),
        peer_book_path: None,
        agent_version: String::new(),
    };
    let status = PeerStatus {
        chain: chain.spec().chain,
        height: Height(0),
        head_hash: Hash([0; 32]),
        epoch: Epoch(0),
        oldest_held_height: Height(0),
        sealed_epoch: None,
        is_unfit_to_vote: false,
        software_version: String::new(),
        receiver_highest_vote: None,
        receiver_sealed_note: None,
    };
    let status = Arc::new(move |_: &PublicKey| status.clone());
    let started = Network::start(config, status, &mut Default::default()).await;
    let (network, _events, _task) = started.unwrap();
    new(chain, txpool, network, SpanCollector::default())
}

#[tokio::test]
async fn a_transaction_that_arrives_before_its_funding_block_is_pooled_on_retry() {
    let directory = tempfile::tempdir().unwrap();
    let (handle, tasks) = start(directory.path()).await;
    let (first, mut pooled) = (call(20, 0).sign(), handle.txpool.subscribe_new());
    assert_eq!(
        handle.add_batch_to_pool(&[first.raw().clone()]),
        PeerBatchOutcome::NothingNew
    );
    append(
        &handle.chain,
        vec![Call::transfer(0, 0, first.sender(), 10_u128.pow(17)).sign()],
        Vec::new(),
    );
    handle.chain.publish().unwrap();
    tokio::spawn(early::retry(handle.clone(), tasks.retry_queue));
    let pooled = tokio::time::timeout(Duration::from_secs(30), pooled.recv()).await;
    assert_eq!(pooled.unwrap().unwrap().hash(), first.hash());

    // Another thread has read the sender before that block.
    handle
        .txpool
        .add(call(20, 1).sign(), TxOrigin::Peer, SenderState::default())
        .unwrap();
    assert_eq!(handle.txpool.len(), 2);
}

#[tokio::test]
async fn a_gossiped_batch_is_relayed_only_if_it_adds_a_new_transaction_to_the_pool() {
    let directory = tempfile::tempdir().unwrap();
    let (handle, _tasks) = start(directory.path()).await;
    let txpool = &handle.txpool;

    let calls = [call(0, 0), call(1, 0), call(20, 0)].map(Call::sign);
    let [first, second, unfunded] = calls.each_ref().map(|tx| tx.raw().clone());
    let [first_new, second_new] = [0, 1].map(|place| vec![calls[place].hash()]);
    assert_eq!(
        handle.add_batch_to_pool(std::slice::from_ref(&first)),
        PeerBatchOutcome::Added(first_new.clone())
    );
    assert_eq!(
        handle.add_batch_to_pool(std::slice::from_ref(&first)),
        PeerBatchOutcome::NothingNew
    );
    assert_eq!(
        handle.add_batch_to_pool(&[unfunded]),
        PeerBatchOutcome::NothingNew,
        "the pool does not take it"
    );
    assert_eq!(
        handle.add_batch_to_pool(&[first.clone(), second]),
        PeerBatchOutcome::Added(second_new.clone())
    );
    let garbage = Bytes::from_static(&[2, 0xc0]);
    assert_eq!(
        handle.add_batch_to_pool(&[first, garbage]),
        PeerBatchOutcome::Malformed
    );

    // Relayed only while it waits for a block.
    assert!(handle.is_any_in_pool(&first_new) && handle.is_any_in_pool(&second_new));
    let next = |_| SenderState {
        nonce: 1,
        ..SenderState::default()
    };
    txpool.on_block(&calls[..1], &next, 0);
    assert!(!handle.is_any_in_pool(&first_new) && handle.is_any_in_pool(&second_new));
}

#[test]
fn the_interval_between_gossip_batches_grows_with_the_load() {
    let ms = Duration::from_millis;
    for (count, gathered, expected) in [
        // One client, idle or waiting for each receipt.
        (1, 5_000, 10),
        (1, 10, 10),
        (1, 0, 10),
        // A burst on an idle node.
        (300, 5_000, 10),
        // 200, 400 and 17,000 a second.
        (4, 20, 15),
        (12, 30, 30),
        (MAX_BATCH_TRANSACTIONS, 30, 30),
    ] {
        let interval = batch_interval(count, ms(gathered));
        assert_eq!(interval, ms(expected), "{count} in {gathered} ms");
    }
}

#[test]
fn after_a_restart_saved_transactions_return_to_the_pool_only_once_they_are_valid() {
    let directory = tempfile::tempdir().unwrap();
    let chain = open(directory.path(), StorageOptions::default());
    append(&chain, vec![call(0, 0).sign()], Vec::new());
    chain.publish().unwrap();
    let txpool = TxPool::new(Arc::clone(chain.spec()), TxPoolLimits::default());

    let [mined, ahead, good, heavy] =
        [call(0, 0), call(1, 1), call(2, 0), call(3, 0)].map(Call::sign);
    // Nobody has funded account 20, and the floor of fees is above 1 wei.
    let unfunded = call(20, 0).sign();
    let cheap = Call {
        fee_cap: 1,
        tip: 1,
        ..call(4, 0)
    }
    .sign();
    let replaced = call(5, 0).sign();
    let dearer = Call {
        fee_cap: 200_000_000_000,
        tip: 2_000_000_000,
        ..call(5, 0)
    }
    .sign();
    let aside = call(6, 0).sign();
    let sender = sender_state(
        &chain.next_params(),
        &*chain.state(chain.head().height()).unwrap(),
        aside.sender(),
    );
    txpool
        .add(Arc::clone(&aside), TxOrigin::Peer, sender)
        .unwrap();
    assert!(txpool.set_aside(&aside.hash()));

    let kept = [
        &mined, &ahead, &good, &heavy, &unfunded, &cheap, &replaced, &dearer, &aside,
    ];
    let recovered = RecoveredJournal {
        transactions: kept.map(Arc::clone).to_vec(),
        ..RecoveredJournal::default()
    };
    let mut readmission = TxJournalReadmission::begin(&chain, &txpool, recovered);
    let in_pool = |tx: &Tx| txpool.contains(&tx.hash());
    assert!(in_pool(&good) && in_pool(&heavy) && in_pool(&dearer) && in_pool(&ahead));
    assert!(!in_pool(&mined) && !in_pool(&cheap) && !in_pool(&replaced) && !in_pool(&aside));
    let content = txpool.content();
    let queued: Vec<B256> = content
        .iter()
        .flat_map(|s| &s.queued)
        .map(|tx| tx.hash())
        .collect();
    assert_eq!(queued, [ahead.hash()], "behind a gap it waits");
    assert_eq!(readmission.refused_count, 3);
    assert_eq!(readmission.awaiting_newer_head, [Arc::clone(&unfunded)]);

    // The blocks that this node missed bring the account its balance.
    let funds = Call {
        value: 1_000_000_000_000_000_000,
        to: unfunded.sender(),
        ..call(0, 1)
    };
    append(&chain, vec![funds.sign()], Vec::new());
    chain.publish().unwrap();
    readmission.admit_deferred(&chain, &txpool);
    assert!(in_pool(&unfunded) && readmission.awaiting_newer_head.is_empty());
}
