use super::*;
use crate::tests::timeline::Timeline;

/// Verifies block 9 of a timeline against the genesis hash of [`Timeline::with_past`].
fn certify(timeline: &Timeline) -> Result<CertifiedHead, HeadProofFault> {
    let genesis_hash = Timeline::with_past().genesis_hash();
    let mut epochs = ProvenEpochs::of_genesis(genesis_hash, Some(&timeline.excerpt()))?;
    for signed in &timeline.records {
        epochs.follow(signed)?;
    }
    epochs.certify(&timeline.certificate(9))
}

#[test]
fn a_head_is_certified_only_by_validators_that_follow_from_the_genesis_hash() {
    let chain = Timeline::with_past();
    let mark = certify(&chain).unwrap().mark;
    assert_eq!((mark.epoch(), mark.height()), (Epoch(5), 9));

    assert_eq!(certify(&Timeline::new(66)), Err(HeadProofFault::Genesis));
    let broken = BrokenRecordChain(Epoch(6));
    assert_eq!(certify(&chain.usurped(66)), Err(broken.into()));
    assert!(matches!(
        certify(&chain.forged(66)),
        Err(HeadProofFault::Certificate(
            CertificateError::UnknownSigner(_)
        ))
    ));
}

#[test]
fn only_a_restart_that_is_not_known_to_be_earlier_may_abandon_a_head() {
    let backup = Timeline::with_past();
    let restored = backup.restarted(3, 10);
    let restored_twice = restored.restarted(3, 11);
    let restored_again = backup.restarted(3, 12);
    let restored_from_older = Timeline::new(1).restarted(3, 13);

    for (case, ours, theirs, may_abandon) in [
        ("same timeline", &restored.swapped(20), &restored, false),
        ("before the restart", &restored, &backup, false),
        ("an earlier restart", &restored_twice, &restored, false),
        (
            "an earlier sibling",
            &restored_twice,
            &restored_again,
            false,
        ),
        ("a first restart", &backup, &restored, true),
        ("the same number", &restored, &restored_again, true),
        ("an older backup", &restored, &restored_from_older, true),
    ] {
        let (ours, theirs) = (certify(ours).unwrap(), certify(theirs).unwrap());
        assert_eq!(ours.may_be_abandoned_by(&theirs), may_abandon, "{case}");
    }
}
