use super::*;
use crate::{ParamsChange, membership::follow_owners};

const NOW: u64 = 1_800_000_000;
const APPROVERS: [u8; 3] = [1, 2, 3];

fn with_motions() -> EpochRecord {
    let mut record = genesis();
    owned(&mut record).charter = Some(OwnersCharter::default());
    owned(&mut record).governance = Some(GovernanceLink::Renews);
    record
}

/// Returns a successor that carries no motion.
fn successor(old: &EpochRecord, kind: RecordKind) -> EpochRecord {
    let mut record = EpochRecord { kind, ..next(old) };
    record.link_to_governance_of(&set(old));
    record
}

/// Returns a successor in which owner 2 has moved its seat to another node.
fn swapped(old: &EpochRecord, node: u8) -> EpochRecord {
    let mut record = successor(old, RecordKind::Planned);
    seat(&mut record, 1, node, 2);
    record
}

fn motion_of(old: &EpochRecord) -> Motion {
    Motion::new(&set(old), NOW, Vec::new()).unwrap()
}

/// Returns a successor whose motion gives owner 4 the key of `new_key`.
fn rekeyed(old: &EpochRecord, motion: &Motion, new_key: u8) -> EpochRecord {
    let mut record = next(old);
    owned(&mut record).owners[3].key = owner_key(new_key).public();
    owned(&mut record).governance = Some(GovernanceLink::Amends(motion.clone()));
    complete_charter(&mut record, old.ownership.as_deref(), None);
    record
}

/// Signs `record`, and adds the approvals that the owners gave for `reviewed`.
fn with_approvals_of(reviewed: &EpochRecord, record: &EpochRecord) -> SignedRecord {
    SignedRecord {
        approvals: approvals(&reviewed.decision_of_people(&CHAIN), &APPROVERS),
        ..record.clone().sign(&CHAIN, &key(99))
    }
}

fn verdict(old: &EpochRecord, signed: &SignedRecord) -> Result<(), PlannedRecordFault> {
    check_planned(&CHAIN, &authorities(), &set(old), Height(1), signed)
}

#[test]
fn approvals_of_a_governance_change_survive_a_validator_replacement_but_not_a_withdrawal() {
    let old = with_motions();
    let motion = motion_of(&old);
    let reviewed = rekeyed(&old, &motion, 5);

    let withdrawn = successor(&old, RecordKind::Params(ParamsChange::Withdraw));
    for (between, expected) in [
        (swapped(&old, 7), Ok(())),
        (withdrawn, Err(OwnerFault::Governance.into())),
    ] {
        assert_eq!(verdict(&old, &approved(&between, &[])), Ok(()));
        let carried = with_approvals_of(&reviewed, &rekeyed(&between, &motion, 5));
        assert_eq!(verdict(&between, &carried), expected);
    }
}

#[test]
fn approvals_of_one_governance_change_are_invalid_for_any_other_change() {
    let old = with_motions();
    let motion = motion_of(&old);
    let reviewed = rekeyed(&old, &motion, 5);

    let later_expiry = Motion {
        expires_at_unix_s: motion.expires_at_unix_s + 1,
        ..motion.clone()
    };
    let with_parameters = EpochRecord {
        kind: RecordKind::Params(ParamsChange::Cancel),
        ..reviewed.clone()
    };
    let not_approved = OwnerFault::NotApproved {
        approving_seats: 0,
        required_seats: 3,
    };
    let mut with_swap = reviewed.clone();
    seat(&mut with_swap, 1, 7, 2);

    for (record, fault) in [
        (rekeyed(&old, &motion, 6), not_approved.clone()),
        (rekeyed(&old, &later_expiry, 5), not_approved),
        (with_parameters, OwnerFault::Shares),
        (with_swap, OwnerFault::MotionSeats),
    ] {
        let signed = with_approvals_of(&reviewed, &record);
        assert_eq!(verdict(&old, &signed), Err(fault.into()));
    }
}

#[test]
fn once_governance_motions_are_enabled_approving_an_epoch_record_without_a_motion_is_refused() {
    let old = with_motions();
    let mut record = rekeyed(&old, &motion_of(&old), 5);
    record.link_to_governance_of(&set(&old));
    assert_eq!(
        judged(&old, &record, &[1, 2, 3, 4]),
        Err(OwnerFault::Governance)
    );
}

#[test]
fn a_proposed_governance_change_expires_after_thirty_days() {
    let old = with_motions();
    let record = rekeyed(&old, &motion_of(&old), 5);
    let end = NOW + 30 * 24 * 3_600;
    assert_eq!(check_motion_expiry(&record, end - 1), Ok(()));
    assert_eq!(
        check_motion_expiry(&record, end),
        Err(OwnerFault::MotionExpired)
    );
}

#[test]
fn a_verifier_that_skips_epochs_accepts_approved_owner_changes_but_not_a_replayed_change() {
    let old = with_motions();
    let first_motion = motion_of(&old);
    let first = rekeyed(&swapped(&old, 7), &first_motion, 5);
    // The second motion undoes the first, so the owners are again those that approved the first.
    let second = rekeyed(&swapped(&first, 8), &motion_of(&first), 4);
    let replayed = rekeyed(&second, &first_motion, 5);

    let changes = [&first, &second, &replayed].map(|record| with_approvals_of(record, record));
    assert_eq!(changes[0].approvals, changes[2].approvals);
    let followed_count = follow_owners(&CHAIN, &authorities(), &set(&old), &changes).len();
    assert_eq!(followed_count, 2);
}
