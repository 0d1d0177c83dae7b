use axolotl_chain::StorageOptions;
use axolotl_common::{
    Epoch, FinalityProof, KeyPair, Member, NodeId, Signature, VolumeId, VoteKind,
    certificate::vote_sign_bytes,
    genesis::{AxolotlGenesis, GenesisDocument, dev_genesis},
};
use axolotl_ledger::{Block, ChainSpec};
use axolotl_txpool::TxPoolLimits;
use std::time::Instant;

use super::*;
use crate::engine::previews;

/// A chain of one validator, and a second one in another directory that has `blocks` blocks.
struct World {
    _dir: tempfile::TempDir,
    worker: BlockWorker,
    answers: mpsc::Receiver<WorkerOutput>,
    blocks: Vec<SyncBlock>,
}

fn validator() -> KeyPair {
    KeyPair::from_seed(&[1; 32])
}

fn open(dir: &std::path::Path) -> Chain {
    let member = Member {
        node_id: NodeId::numbered(1),
        public_key: validator().public(),
        volume_id: VolumeId([1; 16]),
    };
    let axolotl: AxolotlGenesis =
        serde_json::from_value(serde_json::json!({ "validators": [member] })).unwrap();
    let document = GenesisDocument::from_value(dev_genesis(&axolotl, 1)).unwrap();
    let (spec, diff) = ChainSpec::from_document(document).unwrap();
    Chain::open(dir, spec, diff, StorageOptions::default(), &mut |_| {}).unwrap()
}

fn certify(chain: &Chain, key: &KeyPair, height: Height, block: Hash) -> CommitCertificate {
    let (epoch, round) = (Epoch(0), Round(0));
    let message = vote_sign_bytes(
        &chain.spec().chain,
        epoch,
        height,
        round,
        VoteKind::Precommit,
        Some(block),
    );
    let signatures = vec![(key.public(), key.sign(&message))];
    CommitCertificate {
        epoch,
        height,
        round,
        block_hash: block,
        signatures,
    }
}

fn grow(chain: &Chain, count: u64, timestamp: u64) -> Vec<SyncBlock> {
    let txpool = TxPool::new(Arc::clone(chain.spec()), TxPoolLimits::default());
    let build = |height| {
        let attributes = BlockAttributes {
            timestamp_secs: timestamp,
            builder_key: validator().public(),
            requests: Vec::new(),
        };
        let built = chain
            .build(
                attributes,
                &mut txpool.best(base_fee_above(chain)),
                &NoTimeLimit,
            )
            .unwrap();
        let certificate = certify(chain, &validator(), Height(height), Hash(built.hash.0));
        let block = SyncBlock {
            records: Vec::new(),
            encoded_block: built.encoded_block.clone(),
            finality_proof: certificate.clone().into(),
        };
        chain.append(built, certificate).unwrap();
        chain.publish().unwrap();
        block
    };
    let first = chain.head().height().next().0;
    (first..first + count).map(build).collect()
}

fn world() -> World {
    world_at(unix_now_s())
}

/// As [`world`], with blocks of another time.
fn world_at(timestamp: u64) -> World {
    let dir = tempfile::tempdir().unwrap();
    let blocks = grow(&open(&dir.path().join("other")), 4, timestamp);
    let chain = open(&dir.path().join("own"));
    let txpool = TxPool::new(Arc::clone(chain.spec()), TxPoolLimits::default());
    let (done, answers) = mpsc::channel(64);
    let worker = BlockWorker::new(chain, txpool, validator().public(), done);
    World {
        _dir: dir,
        worker,
        answers,
        blocks,
    }
}

impl World {
    fn apply(&mut self, blocks: &[SyncBlock]) -> Result<Height, ApplyError> {
        let (reply, answer) = oneshot::channel();
        assert!(
            self.worker.apply_blocks(blocks, reply).is_ok(),
            "nothing of this is fatal"
        );
        answer.blocking_recv().unwrap()
    }

    fn check(&mut self, height: Height, block: Hash, bytes: &[u8]) -> Result<(), EngineError> {
        let limit = BlockCheckTimeLimit {
            control: Arc::default(),
            deadline: Some(Instant::now() + Duration::from_mins(1)),
        };
        self.worker.check((height, Round(0)), block, bytes, &limit)
    }

    fn build(&mut self, height: Height) -> Result<(), EngineError> {
        let budget = Duration::from_millis(150);
        self.worker.build(
            (height, Round(0)),
            (budget, true),
            (None, None),
            &JobControl::default(),
        )
    }

    fn head(&self) -> Height {
        self.worker.chain.head().height()
    }
}

/// The certificate of a block that was decided by votes.
fn certificate(block: &mut SyncBlock) -> &mut CommitCertificate {
    match &mut block.finality_proof {
        FinalityProof::Certificate(certificate) => certificate,
        FinalityProof::Record(_) => panic!("it was adopted"),
    }
}

/// Turns a valid block into an invalid one; the key belongs to no member.
type Spoil = fn(&mut SyncBlock, &Chain, &KeyPair);

#[test]
fn blocks_from_sync_are_applied_up_to_the_first_invalid_one() {
    let stranger = KeyPair::from_seed(&[9; 32]);
    let spoil: [(&str, Spoil); 6] = [
        ("no signature", |block, _, _| {
            certificate(block).signatures.clear();
        }),
        ("a signature that does not hold", |block, _, _| {
            certificate(block).signatures[0].1 = Signature([7; 64]);
        }),
        ("signed by a stranger", |block, chain, stranger| {
            let (height, hash) = (block.height(), certificate(block).block_hash);
            block.finality_proof = certify(chain, stranger, height, hash).into();
        }),
        ("another block's certificate", |block, chain, _| {
            let height = block.height();
            block.finality_proof = certify(chain, &validator(), height, Hash([3; 32])).into();
        }),
        ("garbage under a good certificate", |block, _, _| {
            block.encoded_block = vec![0xc0; 40].into();
        }),
        ("a gap", |block, chain, _| {
            let hash = certificate(block).block_hash;
            block.finality_proof = certify(chain, &validator(), Height(9), hash).into();
        }),
    ];
    for (what, spoil) in spoil {
        let mut world = world();
        let mut blocks = world.blocks.clone();
        spoil(&mut blocks[2], &world.worker.chain, &stranger);
        let refused = world.apply(&blocks).unwrap_err();
        assert!(refused.is_peer_fault(), "{what}: {refused}");
        assert_eq!(refused.tip, Height(2), "{what}: the blocks before it stay");
        assert_eq!(world.head(), Height(2), "{what}");
        let honest = world.blocks.clone();
        assert_eq!(
            world.apply(&honest).ok(),
            Some(Height(4)),
            "{what}: an honest peer goes on"
        );
    }
}

#[test]
fn a_commit_at_a_height_that_sync_has_stored_succeeds_only_for_the_same_block() {
    let mut world = world();
    let blocks = world.blocks.clone();
    assert_eq!(world.apply(&blocks[..2]).ok(), Some(Height(2)));
    let mut again = blocks[1].clone();
    let decided = certificate(&mut again).clone();
    let same = world.worker.commit(decided.clone(), &again.encoded_block);
    assert!(same.is_ok(), "the block is there already");
    let other = CommitCertificate {
        block_hash: Hash([4; 32]),
        ..decided
    };
    assert!(
        world.worker.commit(other, &again.encoded_block).is_err(),
        "two blocks at one height"
    );
    let heads = std::iter::from_fn(|| world.answers.try_recv().ok());
    assert!(matches!(
        heads.last(),
        Some(WorkerOutput::HeadChanged {
            is_decided_by_votes: false,
            ..
        })
    ));
}

#[test]
fn a_proposed_block_is_valid_only_if_it_decodes_and_matches_its_hash() {
    let mut world = world();
    let good = world.blocks[0].clone();
    let hash = good.finality_proof.block().unwrap();
    for (bytes, block, valid) in [
        (good.encoded_block.to_vec(), hash, true),
        (good.encoded_block.to_vec(), Hash([1; 32]), false),
        (vec![1, 2, 3], hash, false),
    ] {
        assert!(world.check(Height(1), block, &bytes).is_ok());
        match world.answers.try_recv() {
            Ok(WorkerOutput::Checked { verdict, .. }) => {
                assert_eq!(verdict == ExecutionVerdict::Valid, valid, "{verdict:?}");
            }
            _ => panic!("no judgement"),
        }
    }
}

#[test]
fn a_block_an_hour_ahead_of_the_clock_is_accepted_only_with_a_quorum() {
    let far = unix_now_s() + 3_600;
    let mut world = world_at(far);
    let blocks = world.blocks.clone();
    let (bytes, hash) = (
        blocks[0].encoded_block.to_vec(),
        blocks[0].finality_proof.block().unwrap(),
    );
    assert!(world.check(Height(1), hash, &bytes).is_ok());
    match world.answers.try_recv() {
        Ok(WorkerOutput::Checked {
            verdict: ExecutionVerdict::NotYet,
            ..
        }) => {}
        _ => panic!("it was not put off"),
    }
    // Once a quorum supports the block (no deadline), its timestamp is not checked.
    assert!(world.answers.try_recv().is_err(), "one answer");
    let unlimited = BlockCheckTimeLimit {
        control: Arc::default(),
        deadline: None,
    };
    let checked = world
        .worker
        .check((Height(1), Round(0)), hash, &bytes, &unlimited);
    assert!(checked.is_ok());
    assert!(matches!(
        world.answers.try_recv(),
        Ok(WorkerOutput::Checked {
            verdict: ExecutionVerdict::Valid,
            ..
        })
    ));
    // Decided blocks are final despite their future timestamps, and the next block builds on them.
    assert_eq!(world.apply(&blocks).ok(), Some(Height(4)));
    assert!(world.build(Height(5)).is_ok());
    let built = std::iter::from_fn(|| world.answers.try_recv().ok()).find_map(|done| match done {
        WorkerOutput::Built {
            block_bytes: bytes, ..
        } => Some(bytes),
        _ => None,
    });
    let block = world
        .worker
        .execute_on_tip(&built.unwrap(), &NoTimeLimit)
        .ok()
        .unwrap();
    assert_eq!(block.block.header.timestamp, far, "time never runs back");
}

#[test]
fn if_the_head_is_dated_in_the_future_the_next_block_may_repeat_but_not_exceed_its_timestamp() {
    let far = unix_now_s() + 3_600;
    let mut world = world_at(far);
    let dir = tempfile::tempdir().unwrap();
    let other = open(dir.path());
    assert_eq!(
        grow(&other, 1, far)[0].encoded_block,
        world.blocks[0].encoded_block
    );
    let later = grow(&other, 1, far + 1).remove(0);
    let blocks = world.blocks.clone();
    assert_eq!(world.apply(&blocks[..1]).ok(), Some(Height(1)));
    for (block, expected) in [
        (&later, ExecutionVerdict::NotYet),
        (&blocks[1], ExecutionVerdict::Valid),
    ] {
        while world.answers.try_recv().is_ok() {}
        let hash = block.finality_proof.block().unwrap();
        assert!(world.check(Height(2), hash, &block.encoded_block).is_ok());
        let answer = world.answers.try_recv();
        assert!(matches!(answer, Ok(WorkerOutput::Checked { verdict, .. }) if verdict == expected));
    }
}

#[test]
fn a_block_an_hour_behind_the_clock_is_valid() {
    let mut world = world_at(unix_now_s() - 3_600);
    let blocks = world.blocks.clone();
    for block in &blocks {
        let (height, hash) = (block.height(), block.finality_proof.block().unwrap());
        let checked = world.check(height, hash, &block.encoded_block);
        assert!(checked.is_ok());
        assert!(matches!(
            world.answers.try_recv(),
            Ok(WorkerOutput::Checked {
                verdict: ExecutionVerdict::Valid,
                ..
            })
        ));
        assert_eq!(world.apply(std::slice::from_ref(block)).ok(), Some(height));
        while world.answers.try_recv().is_ok() {}
    }
}

impl World {
    /// Gives the worker a block of the other chain without its roots.
    fn preview(&mut self, index: usize) {
        let mut header = peek_header(&self.blocks[index].encoded_block).unwrap();
        header.state_root = B256::ZERO;
        let limit = BlockCheckTimeLimit {
            control: Arc::default(),
            deadline: Some(Instant::now() + Duration::from_mins(1)),
        };
        let message = previews::encode_part(0, true, &Block::new(header, Vec::new(), Vec::new()));
        let part = previews::decode(&message.into()).unwrap();
        self.worker.preview(&part, &limit).unwrap();
    }
}

#[test]
fn a_block_sent_ahead_of_its_proposal_is_executed_and_cached_but_not_reported_to_consensus() {
    let mut world = world();
    world.preview(1);
    assert!(world.worker.execution_cache.is_empty(), "not on the tip");
    world.preview(0);
    let kept: Vec<_> = world
        .worker
        .execution_cache
        .values()
        .map(|kept| &kept.executed.encoded_block)
        .collect();
    assert_eq!(kept, [&world.blocks[0].encoded_block]);
    assert!(world.answers.try_recv().is_err());
}

#[test]
fn a_block_sent_before_its_proposal_is_not_executed_if_dated_an_hour_in_the_future() {
    let mut world = world_at(unix_now_s() + 3_600);
    world.preview(0);
    assert!(world.worker.execution_cache.is_empty());
}

#[test]
fn a_block_whose_receipts_are_too_large_to_store_gets_no_prevote_unless_a_quorum_supports_it() {
    let mut world = world();
    let mut old = world.worker.chain.spec().genesis.value().clone();
    old["axolotl"] = serde_json::json!({ "validators": old["axolotl"]["validators"] });
    old["gasLimit"] = 1_000_000_000.into();
    let (spec, diff) =
        ChainSpec::of_existing_chain(GenesisDocument::from_value(old).unwrap()).unwrap();
    let dir = tempfile::tempdir().unwrap();
    world.worker.chain = Chain::open(
        dir.path(),
        spec,
        diff,
        StorageOptions::default(),
        &mut |_| {},
    )
    .unwrap();
    world.build(Height(1)).unwrap();
    let Ok(WorkerOutput::Built {
        block,
        block_bytes: bytes,
        ..
    }) = world.answers.try_recv()
    else {
        panic!("no block was built");
    };
    // The largest log data that fits: the size limit for a block's receipts, minus 96 bytes for the
    // receipt and 32 bytes of overhead for its log.
    let most = 62_914_466 - 96 - 32;
    let limited = Some(Instant::now() + Duration::from_mins(1));
    for (data, deadline, expected) in [
        (most, limited, ExecutionVerdict::Valid),
        (most + 1, limited, ExecutionVerdict::NotYet),
        (most + 1, None, ExecutionVerdict::Valid),
    ] {
        let log =
            alloy_primitives::Log::new_unchecked(Address::ZERO, Vec::new(), vec![0u8; data].into());
        let kept = world.worker.execution_cache.values_mut().next().unwrap();
        kept.executed.receipts = vec![axolotl_ledger::Receipt {
            tx_type: 0u8.try_into().unwrap(),
            success: true,
            gas_used: 0,
            cumulative_gas_used: 0,
            logs: vec![log],
            contract_address: None,
            effective_gas_price: 0,
            failure: None,
        }];
        let limit = BlockCheckTimeLimit {
            control: Arc::default(),
            deadline,
        };
        world
            .worker
            .check((Height(1), Round(0)), block, &bytes, &limit)
            .unwrap();
        let Ok(WorkerOutput::Checked { verdict, .. }) = world.answers.try_recv() else {
            panic!("the block was not checked");
        };
        assert_eq!(verdict, expected, "{data}");
    }
}
