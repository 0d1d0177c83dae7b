//! Drafts and records that have a place on a chain, and each reason for a refusal.

use std::{convert::Infallible, sync::Arc};

use super::*;
use crate::{
    authority::{ApprovableDecision, Approval, GenesisAuthorities, OfflineKeys},
    membership::{MAX_DRAFT_BYTES, SignedRecord},
    owners::{Endorsement, FoundingOwner, SeatEntitlement},
};

/// A block is the byte of which its hash consists. A block is valid when another byte follows.
struct Ledger;

impl DraftSignatureChecks for Ledger {}

impl AdoptedBlockExecution for Ledger {
    type Executed = ();
    type Error = Infallible;

    fn hash(&self, block: &[u8]) -> Result<Hash, AdoptedBlockFault> {
        let detail = || "no block".to_owned();
        let first = block.first().map(|byte| Hash([*byte; 32]));
        first.ok_or_else(|| AdoptedBlockFault::Undecodable { detail: detail() })
    }

    fn execute(
        &self,
        block: &[u8],
    ) -> Result<ExecutedAdoptedBlock<()>, RecordValidationError<Infallible>> {
        if block.len() < 2 {
            let detail = "not valid".to_owned();
            return Err(AdoptedBlockFault::Invalid { detail }.into());
        }
        Ok(ExecutedAdoptedBlock {
            execution_result: (),
            validators_of_record_in_block: None,
        })
    }
}

/// A chain of epoch 0 with its head at this height, which has block HEAD at H and B at all others.
fn authorities() -> GenesisAuthorities {
    GenesisAuthorities {
        first_authority_key: Some(key(100).public()),
        offline_keys: None,
    }
}

fn with<T>(head: Height, then: impl FnOnce(&ChainView<'_>) -> T) -> T {
    with_block((H, HEAD), head, then)
}

/// A chain of epoch 0 with its head at this height, which has this block at one height and B at all others.
fn with_block<T>(
    (place, block): (Height, Hash),
    head: Height,
    then: impl FnOnce(&ChainView<'_>) -> T,
) -> T {
    let sets: ValidatorSets = [(Epoch(0), sets(4)[&Epoch(0)].clone())].into();
    let hash = |height: Height| if height == place { block } else { B };
    then(&ChainView {
        chain: &CHAIN,
        authorities: &authorities(),
        head_height: head,
        head_hash: hash(head),
        validators: &Arc::new(sets[&Epoch(0)].clone()),
        previous_validators: None,
        recent_validator_sets: &sets,
        block_hash_at: &|height| Some(hash(height)),
    })
}

fn sign(draft: EpochRecord, by: &[u8]) -> SignedRecord {
    let hash = draft.hash(&CHAIN);
    let mut signed = draft.sign(&CHAIN, &key(100));
    let acknowledged = by
        .iter()
        .map(|seed| DraftAcknowledgement::new(&CHAIN, ballot(1), &hash, &key(*seed)));
    signed.draft_acknowledgements = acknowledged.collect();
    signed
}

fn code<T>(placed: Result<T, RecordValidationError<Infallible>>) -> Option<&'static str> {
    match placed {
        Ok(_) => None,
        Err(RecordValidationError::Rejected(why)) => Some(why.code()),
        Err(RecordValidationError::Storage(never)) => match never {},
    }
}

/// Code with which the draft is refused, and code with which the record is refused.
fn refused(
    head: Height,
    draft: &EpochRecord,
    block: Option<&[u8]>,
) -> (Option<&'static str>, Option<&'static str>) {
    let ballots = (ballot(1), None);
    let signed = sign(draft.clone(), &[1, 2, 5]);
    with(head, |view| {
        (
            code(validate_draft(view, ballots, draft, block, &Ledger)),
            code(validate_record(view, &signed, block, &Ledger)),
        )
    })
}

#[test]
fn a_recovery_draft_or_record_that_follows_from_the_survivors_statements_is_accepted() {
    let plain = draft(&[1, 2, 5, 6], None);
    assert_eq!(refused(H, &plain, None), (None, None));
    let adopting = draft(&[1, 2, 5, 6], Some(lock(0, 0, A, &[1, 2, 3])));
    let block = [0xa, 1];
    assert_eq!(refused(H, &adopting, Some(&block)), (None, None));
    let placed = with(H, |view| {
        let placed = validate_record(view, &sign(adopting, &[1, 2, 5]), Some(&block), &Ledger);
        placed.unwrap().unwrap()
    });
    assert!(placed.executed_adopted_block.is_some());
    assert_eq!(placed.preceding_validator_set.epoch(), Epoch(0));
}

#[test]
fn each_fault_in_a_draft_or_record_is_rejected_with_its_error_code() {
    type Change = fn(&mut EpochRecord);
    let table: [(&str, Change); 10] = [
        ("number", |draft| draft.number = Epoch(0)),
        ("number_jump", |draft| draft.number = Epoch(1_025)),
        ("number_jump", |draft| draft.number = Epoch(u64::MAX)),
        ("expiry", |draft| draft.expiry_height = Some(Height(20))),
        ("members", |draft| draft.members[3] = member(5)),
        ("members", |draft| draft.members.clear()),
        ("predecessor", |draft| draft.predecessor_hash = HEAD),
        // A member of the old set that has not sealed.
        ("statements", |draft| draft.members[3] = member(3)),
        ("behind", |draft| draft.starts_after_height = Height(12)),
        // Its statements hand over another base: no reason to stop, although this chain has another block there.
        ("statements", |draft| draft.starts_after_height = Height(8)),
    ];
    for (expected, change) in table {
        let mut changed = draft(&[1, 2, 5, 6], None);
        change(&mut changed);
        let found = refused(H, &changed, None);
        assert_eq!(found, (Some(expected), Some(expected)), "{changed:?}");
    }
    let good = draft(&[1, 2, 5, 6], None);
    let above = (Some("conflict_above"), Some("conflict_above"));
    assert_eq!(refused(H.next(), &good, None), above);
    let planned = EpochRecord {
        kind: RecordKind::Planned,
        ..good.clone()
    };
    let kind = (Some("kind"), Some("record_kind"));
    assert_eq!(refused(H, &planned, None), kind);
}

/// The authority's signature alone, which may be a thief's, stops nobody: only a record with everything else in order
/// is a conflict.
#[test]
fn a_conflict_with_the_chain_is_reported_only_for_an_otherwise_valid_record() {
    let good = draft(&[1, 2, 5, 6], None);
    let alone = |change: fn(&mut EpochRecord)| {
        let mut draft = good.clone();
        change(&mut draft);
        draft
    };
    let unfounded = alone(|draft| {
        draft
            .lost_epoch_handover
            .as_mut()
            .unwrap()
            .seal_statements
            .clear();
    });
    let elsewhere = alone(|draft| draft.predecessor_hash = A);
    for (head, own, conflict) in [(H, A, "conflict_fork"), (H.next(), HEAD, "conflict_above")] {
        let place = |record: &SignedRecord| {
            with_block((H, own), head, |view| {
                code(validate_record(view, record, None, &Ledger))
            })
        };
        assert_eq!(place(&sign(good.clone(), &[1, 2, 5])), Some(conflict));
        assert_eq!(
            place(&sign(good.clone(), &[1, 2])),
            Some("acknowledgements")
        );
        for (draft, expected) in [(&unfounded, "statements"), (&elsewhere, "predecessor")] {
            assert_eq!(place(&sign(draft.clone(), &[1, 2, 5])), Some(expected));
        }
    }
}

/// Anybody can copy the prevotes for a block, and claim that it carries a planned record which this chain lacks.
#[test]
fn a_recovery_whose_locked_block_starts_an_unknown_epoch_is_rejected_without_stopping_the_node() {
    let mut carrying = lock(0, 0, A, &[1, 2, 3]);
    carrying.locked_block_record_epoch = Some(Epoch(1));
    let mut adopting = draft(&[1, 2, 5, 6], Some(carrying));
    adopting.predecessor_hash = sets(4)[&Epoch(1)].record_hash();
    let record = sign(adopting, &[]);
    let placed = with(H.next(), |view| {
        code(validate_record(view, &record, None, &Ledger))
    });
    assert_eq!(placed, Some("predecessor"));
}

#[test]
fn a_record_without_the_authority_signature_or_enough_acknowledgements_is_rejected() {
    let good = || draft(&[1, 2, 5, 6], None);
    let mut stranger = sign(good(), &[1, 2, 5]);
    stranger.record.members[3] = member(9);
    let resigned = SignedRecord {
        draft_acknowledgements: stranger.draft_acknowledgements.clone(),
        ..stranger.record.clone().sign(&CHAIN, &key(100))
    };
    for (expected, record) in [
        ("record_signature", stranger),
        ("record_signature", good().sign(&CHAIN, &key(9))),
        // The authority signed it, but nobody staged it.
        ("acknowledgements", resigned),
        ("acknowledgements", sign(good(), &[1, 2])),
    ] {
        let placed = with(H, |view| validate_record(view, &record, None, &Ledger));
        assert_eq!(code(placed), Some(expected));
    }
}

#[test]
fn a_recovery_record_is_rejected_if_the_block_it_finalises_is_missing_different_or_invalid() {
    let mut adopting = draft(&[1, 2, 5, 6], Some(lock(0, 0, A, &[1, 2, 3])));
    for (expected, block) in [
        ("behind", None),
        ("block_undecodable", Some(&[][..])),
        ("block_hash", Some(&[0xb, 1])),
        ("block_invalid", Some(&[0xa])),
    ] {
        let found = refused(H, &adopting, block);
        assert_eq!(found, (Some(expected), Some(expected)));
    }
    // The statement names a planned record that is not in the block.
    let handover = adopting.lost_epoch_handover.as_mut().unwrap();
    let lock = handover.seal_statements[0].statement.lock.as_mut().unwrap();
    lock.locked_block_record_epoch = Some(Epoch(1));
    let carries = (Some("block_record"), Some("block_record"));
    assert_eq!(refused(H, &adopting, Some(&[0xa, 1])), carries);
}

#[test]
fn a_recovery_draft_is_rejected_if_too_large_or_if_the_node_has_stored_one_of_a_higher_ballot() {
    let mut good = draft(&[1, 2, 5, 6], None);
    let staged = |draft: &EpochRecord, ballots| {
        let placed = with(H, |view| {
            validate_draft(view, ballots, draft, None, &Ledger)
        });
        code(placed)
    };
    for (before, expected) in [(0, None), (1, None), (2, Some("ballot"))] {
        let ballots = (ballot(1), Some(ballot(before)));
        assert_eq!(staged(&good, ballots), expected);
    }
    let statements = &mut good.lost_epoch_handover.as_mut().unwrap().seal_statements;
    let one = statements[0].clone();
    statements.resize(MAX_DRAFT_BYTES / 100, one);
    assert_eq!(staged(&good, (ballot(1), None)), Some("draft_size"));
}

#[test]
fn a_forced_recovery_needs_the_owners_to_accept_data_loss_and_to_endorse_its_validators() {
    let founder = |seed: u8| FoundingOwner {
        name: format!("org{seed}").parse().unwrap(),
        key: key(110 + seed).public(),
        validators: vec![key(seed).public()],
    };
    let mut first = record(0, &[1, 2, 3, 4]);
    let mut ownership =
        FoundingOwner::ownership(&[1, 2, 3, 4].map(founder), &first.members).unwrap();
    first.ownership = Some(Box::new(ownership.clone()));
    let lost = ValidatorSet::new(&CHAIN, &first, QuorumRule::Byzantine);
    let endorsed = |node: u8, owner: u8| {
        SeatEntitlement::Endorsed(
            Endorsement::new(&CHAIN, &member(node), &key(110 + owner)).signature,
        )
    };
    ownership.seats[2].entitlement = endorsed(5, 3);
    // The owner who endorses node 6 for the seat of org4, and those who accept the loss.
    let place = |head: Height, endorser: u8, owners: &[u8]| {
        let mut ownership = ownership.clone();
        ownership.seats[3].entitlement = endorsed(6, endorser);
        let forced = EpochRecord {
            kind: RecordKind::Forced,
            predecessor_hash: lost.record_hash(),
            ownership: Some(Box::new(ownership)),
            ..draft(&[1, 2, 5, 6], None)
        };
        let mut signed = sign(forced, &[1, 5, 6]);
        let decision = ApprovableDecision::DataLoss {
            lost_epoch: Epoch(0),
        };
        let accept = |owner: &u8| Approval::new(&CHAIN, &decision, &key(110 + *owner));
        signed.approvals = owners.iter().map(accept).collect();
        with(head, |view| {
            let view = ChainView {
                validators: &Arc::new(lost.clone()),
                recent_validator_sets: &ValidatorSets::from([(Epoch(0), lost.clone())]),
                ..*view
            };
            code(validate_record(&view, &signed, None, &Ledger))
        })
    };
    assert_eq!(place(H, 4, &[1, 2, 3]), None);
    assert_eq!(place(H, 1, &[1, 2, 3]), Some("owners"));
    // Without the consent it neither takes force nor stops a node whose chain goes on.
    for head in [H, H.next()] {
        assert_eq!(place(head, 4, &[1, 1, 2]), Some("loss_not_accepted"));
    }
    assert_eq!(place(H.next(), 4, &[1, 2, 3]), Some("conflict_above"));
}

/// The record with which 5 to 8 continue the chain above H, changed before it is signed.
fn restart(change: impl FnOnce(&mut EpochRecord)) -> SignedRecord {
    let old = &sets(4)[&Epoch(0)];
    let mut record = restart_record(old, (H, HEAD), [5, 6, 7, 8].map(member).into());
    change(&mut record);
    record.sign(&CHAIN, &key(100))
}

/// A chain of epoch 0 whose genesis names three offline keys, two of which decide.
fn place_with_offline_keys(head: Height, signed: &SignedRecord) -> Option<&'static str> {
    let authorities = GenesisAuthorities {
        offline_keys: Some(OfflineKeys {
            keys: [101, 102, 103].map(|seed| key(seed).public()).into(),
            threshold: 2,
        }),
        ..authorities()
    };
    with(head, |view| {
        let view = ChainView {
            authorities: &authorities,
            ..*view
        };
        code(validate_record(&view, signed, None, &Ledger))
    })
}

#[test]
fn a_chain_restart_record_is_accepted_only_at_the_head_and_with_all_new_validators() {
    let place = |head, signed: &SignedRecord| {
        with(head, |view| {
            code(validate_record(view, signed, None, &Ledger))
        })
    };
    assert_eq!(place(H, &restart(|_| {})), None);
    type Change = fn(&mut EpochRecord);
    let table: [(&str, Change); 7] = [
        ("restart_old_validator", |r| r.members[3] = member(4)),
        ("restart_old_validator", |r| {
            r.members[3].volume_id = member(4).volume_id;
        }),
        ("restart_old_validator", |r| {
            r.members[3].public_key = key(4).public();
        }),
        ("restart_handover", |r| {
            r.lost_epoch_handover
                .as_mut()
                .unwrap()
                .finalizes_locked_base_block = true;
        }),
        ("predecessor", |r| r.predecessor_hash = A),
        ("behind", |r| r.starts_after_height = H.next()),
        ("number", |r| r.number = Epoch(0)),
    ];
    for (expected, change) in table {
        assert_eq!(place(H, &restart(change)), Some(expected));
    }
    // The authority alone stops no node whose chain goes on, and nobody stages a restart.
    let goes_on = Some("restart_chain_goes_on");
    assert_eq!(place(H.next(), &restart(|_| {})), goes_on);
    let draft = restart(|_| {}).record;
    let staged = with(H, |view| {
        code(validate_draft(
            view,
            (ballot(1), None),
            &draft,
            None,
            &Ledger,
        ))
    });
    assert_eq!(staged, Some("kind"));
}

#[test]
fn a_chain_restart_below_the_head_counts_as_a_conflict_only_if_the_offline_keys_approved_it() {
    let mut signed = restart(|_| {});
    let hash = signed.record.hash(&CHAIN);
    let approval = |seed| Approval::new(&CHAIN, &ApprovableDecision::Record { hash }, &key(seed));
    for seed in [101, 9] {
        signed.approvals.push(approval(seed));
        let refused = place_with_offline_keys(H, &signed);
        assert_eq!(refused, Some("restart_not_approved"));
    }
    signed.approvals.push(approval(103));
    assert_eq!(place_with_offline_keys(H, &signed), None);
    // Now the nodes of a chain that goes on stop.
    let conflict = place_with_offline_keys(H.next(), &signed);
    assert_eq!(conflict, Some("conflict_above"));
}
