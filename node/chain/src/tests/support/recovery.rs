//! A chain of four validators that loses some of them: drafts, acknowledgements, records.

use std::path::Path;

use alloy_primitives::Bytes;
use axolotl_common::{
    CommitCertificate, Epoch, EpochRecord, Hash, Height, KeyPair, PublicKey, Round, Signature,
    SignedRecord, VoteKind,
    certificate::vote_sign_bytes,
    ids::MAX_HEIGHT,
    membership::RecordKind,
    recovery::{
        Ballot, DraftAcknowledgement, EpochHandover, RegistryStart, SealStatement,
        SealStatementLock, SignedSealStatement, StartId,
    },
    votes::PolkaCertificate,
};
use axolotl_ledger::{BlockAttributes, ExecutedBlock, NoTimeLimit, Tx};

use super::*;

pub fn key(seed: u8) -> KeyPair {
    KeyPair::from_seed(&[seed; 32])
}

pub fn ballot(attempt: u64) -> Ballot {
    let start = RegistryStart {
        start_number: 1,
        id: StartId([1; 16]),
    };
    Ballot {
        opening_registry_run: start,
        attempt_number: attempt,
    }
}

/// Opens a chain of validators 1 to 4.
pub fn open_four(dir: &Path, options: StorageOptions) -> Chain {
    let (spec, diff) = spec_of(1_000, &[1, 2, 3, 4]);
    Chain::open(dir, spec, diff, options, &mut |_: ReplayProgress| {}).unwrap()
}

fn signed_votes(
    chain: &Chain,
    epoch: Epoch,
    height: Height,
    kind: VoteKind,
    block: Hash,
    voters: &[u8],
) -> Vec<(PublicKey, Signature)> {
    let chain = &chain.spec().chain;
    let message = vote_sign_bytes(chain, epoch, height, Round(0), kind, Some(block));
    let vote = |seed: &u8| (key(*seed).public(), key(*seed).sign(&message));
    voters.iter().map(vote).collect()
}

/// The certificate of a block on the tip.
pub fn decided(chain: &Chain, block: &ExecutedBlock, voters: &[u8]) -> CommitCertificate {
    let (epoch, height) = (
        chain.tip().next_block_validators.epoch(),
        chain.tip().height().next(),
    );
    let hash = Hash(block.hash.0);
    CommitCertificate {
        epoch,
        height,
        round: Round(0),
        block_hash: hash,
        signatures: signed_votes(chain, epoch, height, VoteKind::Precommit, hash, voters),
    }
}

/// Builds a block on the tip.
pub fn built(chain: &Chain, txs: Vec<Tx>, requests: Vec<Bytes>) -> ExecutedBlock {
    let attributes = BlockAttributes {
        timestamp_secs: 1_000 + chain.tip().header.number,
        builder_key: validator(),
        requests,
    };
    chain
        .build(attributes, &mut List(txs.into()), &NoTimeLimit)
        .unwrap()
}

/// Decides blocks up to a height by these votes.
pub fn grow_by(chain: &Chain, to: u64, voters: &[u8]) {
    for height in chain.tip().header.number + 1..=to {
        let txs = block_txs(chain.origin().blocks_up_to(Height(height)));
        let block = built(chain, txs, Vec::new());
        let certificate = decided(chain, &block, voters);
        chain.append(block, certificate).unwrap();
        chain.publish().unwrap();
    }
}

/// A lock of validators 1 to 3 on a block above the head.
pub fn lock_on(chain: &Chain, block: Hash, carries: Option<Epoch>) -> SealStatementLock {
    let (epoch, height) = (
        chain.head().next_block_validators.epoch(),
        chain.head().height().next(),
    );
    SealStatementLock {
        proof_of_lock: PolkaCertificate {
            epoch,
            height,
            round: Round(0),
            block_hash: block,
            signatures: signed_votes(chain, epoch, height, VoteKind::Prevote, block, &[1, 2, 3]),
        },
        locked_block_record_epoch: carries,
    }
}

/// What a validator says that stands where this chain does and is sealed in every epoch.
pub fn statement(chain: &Chain, seed: u8, lock: Option<SealStatementLock>) -> SignedSealStatement {
    let head = chain.head();
    let statement = SealStatement {
        author: key(seed).public(),
        volume_id: member(seed).volume_id,
        sealed_epoch: Epoch(MAX_HEIGHT),
        ballot: ballot(1),
        head_height: head.height(),
        head_hash: Hash(head.hash.0),
        head_certificate: head.certificate.clone(),
        epoch_of_next_block: head.next_block_validators.epoch(),
        lock,
        last_vote: None,
        highest_peer_votes: Vec::new(),
    };
    statement.sign(&chain.spec().chain, &key(seed))
}

/// The draft of an epoch by two survivors of the epoch in force, which adopts the block of the lock.
/// `succeeds` is the epoch in force, or that of the planned record in the block.
pub fn draft(
    chain: &Chain,
    number: u64,
    succeeds: Hash,
    survivors: &[u8],
    members: &[u8],
    lock: Option<SealStatementLock>,
) -> EpochRecord {
    let head = chain.head();
    let (base_height, base) = match &lock {
        Some(lock) => (lock.proof_of_lock.height, lock.block()),
        None => (head.height(), Hash(head.hash.0)),
    };
    EpochRecord {
        number: Epoch(number),
        kind: RecordKind::Recovery,
        predecessor_hash: succeeds,
        members: members.iter().map(|seed| member(*seed)).collect(),
        starts_after_height: base_height,
        expiry_height: None,
        lost_epoch_handover: Some(Box::new(EpochHandover {
            ballot: ballot(1),
            seal_statements: survivors
                .iter()
                .map(|seed| statement(chain, *seed, lock.clone()))
                .collect(),
            base_block_hash: base,
            finalizes_locked_base_block: lock.is_some(),
        })),
        ownership: None,
    }
}

/// The draft of epoch `number` in which 1 and 2 survive epoch 0, with 5 and 6 in the place of 3 and 4.
pub fn two_survive(chain: &Chain, number: u64, lock: Option<SealStatementLock>) -> EpochRecord {
    let succeeds = chain.head().next_block_validators.record_hash();
    draft(chain, number, succeeds, &[1, 2], &[1, 2, 5, 6], lock)
}

/// Signs a draft, acknowledged by these.
pub fn sign(chain: &Chain, draft: EpochRecord, by: &[u8]) -> SignedRecord {
    let chain = &chain.spec().chain;
    let hash = draft.hash(chain);
    let mut signed = draft.sign(chain, &authority());
    signed.draft_acknowledgements = by
        .iter()
        .map(|seed| DraftAcknowledgement::new(chain, ballot(1), &hash, &key(*seed)))
        .collect();
    signed
}

/// Returns a planned record for the next block.
pub fn planned_record(chain: &Chain, number: u64, members: [u8; 4]) -> EpochRecord {
    let head = chain.head();
    EpochRecord {
        number: Epoch(number),
        kind: RecordKind::Planned,
        predecessor_hash: head.next_block_validators.record_hash(),
        members: members.map(member).to_vec(),
        starts_after_height: head.height(),
        expiry_height: None,
        lost_epoch_handover: None,
        ownership: None,
    }
}
