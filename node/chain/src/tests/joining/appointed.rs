//! Which authority was appointed last is known from the records of the chain, however a node came by them.

use axolotl_common::{Appointment, Approval, OfflineKeys};

use super::*;

/// Opens a chain of validators 1 to 4 whose genesis names offline keys.
fn open_guarded(dir: &Path) -> Chain {
    let (mut spec, diff) = spec_of(1_000, &[1, 2, 3, 4]);
    Arc::get_mut(&mut spec).unwrap().authorities.offline_keys = Some(OfflineKeys {
        keys: [91, 92, 93].map(|seed| key(seed).public()).into(),
        threshold: 2,
    });
    Chain::open(dir, spec, diff, options(NEVER), &mut |_: ReplayProgress| {}).unwrap()
}

/// Signs a record as an authority that the offline keys have appointed.
pub(super) fn by_successor(chain: &Chain, generation: u64, record: EpochRecord) -> SignedRecord {
    let (chain, successor) = (&chain.spec().chain, key(98));
    let mut appointment = Appointment {
        authority_generation: generation,
        authority_key: successor.public(),
        approvals: Vec::new(),
    };
    let decision = appointment.decision();
    let approve = |seed| Approval::new(chain, &decision, &key(seed));
    appointment.approvals = [91, 93].map(approve).into();
    SignedRecord {
        authority_appointment: Some(Box::new(appointment)),
        ..record.sign(chain, &successor)
    }
}

#[test]
fn the_newest_epoch_signing_authority_is_remembered_after_replay_checkpoint_and_state_sync() {
    let (peer_dir, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let generation = |chain: &Chain| chain.head().highest_authority_generation;
    let peer = open_guarded(peer_dir.path());
    grow_by(&peer, 2, &[1, 2, 3]);
    plan(&peer, 1, [1, 2, 3, 8], &[1, 2, 3]);
    assert_eq!(generation(&peer), 0);
    let record = by_successor(&peer, 1, planned(&peer, 2, [1, 2, 3, 9]));
    carry(&peer, &record, &[1, 2, 3]);
    assert_eq!(generation(&peer), 1, "by a planned record");
    grow_by(&peer, 6, &[1, 2, 3]);

    let succeeds = peer.head().next_block_validators.record_hash();
    let draft = draft(&peer, 5, succeeds, &[1, 2], &[1, 2, 5, 6], None);
    let record = SignedRecord {
        draft_acknowledgements: sign(&peer, draft.clone(), &[1, 2, 5]).draft_acknowledgements,
        ..by_successor(&peer, 2, draft)
    };
    peer.recovery().activate(&record, None).unwrap();
    assert_eq!(generation(&peer), 2, "by a record between blocks");
    grow_by(&peer, 9, &[1, 2, 5]);
    drop(peer);
    let peer = open_guarded(peer_dir.path());
    assert_eq!(generation(&peer), 2, "after a replay");
    peer.close().unwrap();
    drop(peer);
    let peer = open_guarded(peer_dir.path());
    assert_eq!(generation(&peer), 2, "from the checkpoint");

    let chain = open_guarded(dir.path());
    assert_eq!(generation(&chain), 0);
    join(&chain, &peer);
    assert_eq!(generation(&chain), 2, "with a copied state");
    drop(chain);
    assert_eq!(generation(&open_guarded(dir.path())), 2, "and durably");
}
