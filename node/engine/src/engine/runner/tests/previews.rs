//! Honest and faulty previews, on the real runner and worker.

use std::time::{Duration, Instant};

use alloy_primitives::{Address, B256};
use axolotl_common::{Hash, PublicKey, Round};
use axolotl_consensus::{ExecutionVerdict, MAX_PREVIEW_PARTS};
use axolotl_ledger::{Block, BlockAttributes, ExecutedBlock, NoTimeLimit, Tx};
use axolotl_test_chain::{Call, List};
use bytes::Bytes;
use proptest::{prelude::*, sample::Index};

use super::bench::{Bench, key};
use crate::engine::{
    previews::encode_part,
    worker::{BlockCheckTimeLimit, WorkerJob, WorkerOutput, unix_now_s},
};

const TRANSACTIONS: usize = 8;

/// What happens to the parts of an honest preview. The index selects a part.
#[derive(Clone, Copy, Debug)]
enum Fault {
    Lost(Index),
    Repeated(Index),
    /// The part trades places with the first one.
    Reordered(Index),
    /// The part has a valid transaction that the block lacks.
    Extended(Index),
    /// The part has a transaction whose nonce is wrong.
    Invalid(Index),
    /// The header of the part has another timestamp.
    Redated(Index),
    /// The part claims to be the last one.
    EndsEarly(Index),
    /// Empty parts follow, and none is the last one.
    Endless,
    FromStranger(Index),
}

fn fault() -> impl Strategy<Value = Fault> {
    (0..9, any::<Index>()).prop_map(|(kind, part)| match kind {
        0 => Fault::Lost(part),
        1 => Fault::Repeated(part),
        2 => Fault::Reordered(part),
        3 => Fault::Extended(part),
        4 => Fault::Invalid(part),
        5 => Fault::Redated(part),
        6 => Fault::EndsEarly(part),
        7 => Fault::Endless,
        _ => Fault::FromStranger(part),
    })
}

/// A part before it is encoded.
#[derive(Clone)]
struct Part {
    from: PublicKey,
    index: usize,
    is_last: bool,
    block: Block,
}

fn leader() -> PublicKey {
    key(2).public()
}

fn transfer(from: u8, nonce: u64) -> Tx {
    Call::transfer(from, nonce, Address::repeat_byte(7), 1).sign()
}

fn build(bench: &Bench) -> ExecutedBlock {
    let attributes = BlockAttributes {
        timestamp_secs: unix_now_s(),
        builder_key: leader(),
        requests: Vec::new(),
    };
    // Every transaction depends on the ones before it, by its nonce and by the slot that it sets.
    let calls = (0..TRANSACTIONS as u64).map(|nonce| Call::store(0, nonce, nonce % 3, nonce));
    let mut source = List(calls.map(Call::sign).collect());
    let chain = &bench.runner.chain;
    chain.build(attributes, &mut source, &NoTimeLimit).unwrap()
}

/// Returns the honest parts of a block, and ends with an empty one as a leader may.
fn split(block: &Block, transactions_per_part: usize) -> Vec<Part> {
    let mut header = block.header.clone();
    header.state_root = B256::ZERO;

    let chunks = block.transactions.chunks(transactions_per_part);
    let parts = chunks.chain([&[][..]]).enumerate();
    parts
        .map(|(index, transactions)| Part {
            from: leader(),
            index,
            is_last: transactions.is_empty(),
            block: Block::new(header.clone(), transactions.to_vec(), Vec::new()),
        })
        .collect()
}

fn apply(fault: Fault, parts: &mut Vec<Part>) {
    let count = parts.len();
    match fault {
        Fault::Lost(part) => drop(parts.remove(part.index(count))),
        Fault::Repeated(part) => parts.insert(part.index(count), part.get(parts).clone()),
        Fault::Reordered(part) => parts.swap(0, part.index(count)),
        Fault::Extended(part) => part.get_mut(parts).block.transactions.push(transfer(1, 0)),
        Fault::Invalid(part) => part.get_mut(parts).block.transactions.push(transfer(1, 9)),
        Fault::Redated(part) => part.get_mut(parts).block.header.timestamp += 1,
        Fault::EndsEarly(part) => part.get_mut(parts).is_last = true,
        Fault::FromStranger(part) => part.get_mut(parts).from = key(3).public(),
        Fault::Endless => {
            let mut empty = parts.pop().unwrap();
            empty.is_last = false;
            empty.block.transactions.clear();
            parts.extend((count - 1..2 * MAX_PREVIEW_PARTS).map(|index| Part {
                index,
                ..empty.clone()
            }));
        }
    }
}

async fn deliver(bench: &mut Bench, parts: &[Part]) {
    for part in parts {
        let message = encode_part(part.index as u8, part.is_last, &part.block).into();
        let delivered = bench.runner.on_preview(part.from, &message);
        delivered.await.unwrap();
    }
}

/// Returns the verdict on a proposal, whose own execution may take `time_limit`.
async fn check(bench: &mut Bench, block: &Block, time_limit: Duration) -> ExecutionVerdict {
    let job = WorkerJob::Check {
        height: bench.runner.height(),
        round: Round(0),
        block: Hash(block.hash().0),
        bytes: Bytes::from(block.encode()),
        limit: BlockCheckTimeLimit {
            control: Default::default(),
            deadline: Some(Instant::now() + time_limit),
        },
    };
    bench.runner.submit_job(job).await.unwrap();

    match bench.next_worker_output().await {
        WorkerOutput::Checked { verdict, .. } => verdict,
        _ => panic!("a preview has caused an output"),
    }
}

#[tokio::test]
async fn a_block_streamed_completely_before_its_proposal_is_validated_without_executing_it_again() {
    for has_last_part in [true, false] {
        let mut bench = Bench::following(2).await;
        let block = build(&bench).block;
        let mut parts = split(&block, 3);
        parts.truncate(parts.len() - usize::from(!has_last_part));
        deliver(&mut bench, &parts).await;

        // Without any time, only a cached result can be valid.
        let verdict = check(&mut bench, &block, Duration::ZERO).await;
        assert_eq!(verdict == ExecutionVerdict::Valid, has_last_part);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn faulty_block_chunks_streamed_before_a_proposal_do_not_change_whether_it_is_found_valid(
        transactions_per_part in 1..=TRANSACTIONS / 2,
        faults in prop::collection::vec(fault(), 0..3),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let mut bench = Bench::following(2).await;
            let valid = build(&bench).block;
            let mut parts = split(&valid, transactions_per_part);
            faults.into_iter().for_each(|fault| apply(fault, &mut parts));
            deliver(&mut bench, &parts).await;

            // The faulty leader may propose what its parts held, under the honest block's header.
            let transactions = parts.iter().flat_map(|part| part.block.transactions.clone());
            let previewed = Block::new(valid.header.clone(), transactions.collect(), Vec::new());
            let mut wrong_root = valid.header.clone();
            wrong_root.state_root = B256::ZERO;
            let wrong_root = Block::new(wrong_root, valid.transactions.clone(), Vec::new());

            for block in [&previewed, &wrong_root, &valid] {
                let expected = if *block == valid {
                    ExecutionVerdict::Valid
                } else {
                    ExecutionVerdict::Invalid
                };
                assert_eq!(check(&mut bench, block, Duration::from_mins(1)).await, expected);
            }
        });
    }
}
