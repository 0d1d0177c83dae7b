//! A registry that has lost its store asks the validators for each epoch, whichever blocks they hold.

use super::*;

/// Returns the numbers of all epochs, each found as the successor of the one before.
fn numbers(chain: &Chain) -> Vec<u64> {
    let next = |epoch: &Epoch| {
        let change = chain.epochs().successor(*epoch).unwrap()?;
        assert_eq!(change.predecessor_record.number, *epoch);
        Some(change.signed_record.record.number)
    };
    let epochs = std::iter::successors(Some(Epoch(0)), next);
    epochs.map(|epoch| epoch.0).collect()
}

#[test]
fn a_node_finds_every_epoch_record_after_state_sync_without_fetching_older_blocks() {
    let (theirs, dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let peer = many_epochs(theirs.path());
    let newest = peer.head().next_block_validators.epoch().0;
    assert_eq!(numbers(&peer), [0, 3, 5, 8, newest]);
    let chain = open_four(dir.path(), options(NEVER));
    join(&chain, &peer);
    assert_eq!(chain.oldest_block(), Height(SERVED));
    assert_eq!(numbers(&chain), [0, 3, 5, 8, newest]);
}

#[test]
fn epoch_records_are_found_before_a_checkpoint_or_a_block_includes_them() {
    let dir = tempfile::tempdir().unwrap();
    let chain = open_four(dir.path(), options(NEVER));
    grow_by(&chain, 3, &[1, 2, 3]);
    plan(&chain, 3, [1, 2, 3, 8], &[1, 2, 3]);
    assert_eq!(numbers(&chain), [0, 3]);
    grow_by(&chain, 6, &[1, 2, 3]);
    let record = sign(&chain, two_survive(&chain, 5, None), &[1, 2, 6]);
    chain.recovery().activate(&record, None).unwrap();
    assert_eq!(numbers(&chain), [0, 3, 5]);
}
