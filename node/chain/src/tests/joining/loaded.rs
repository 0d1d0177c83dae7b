//! A node that joins right after a load.

use super::*;
use crate::serve::MAX_REPLAYED_GAS;

/// Decides blocks until they have used more than so much gas. Call data is the quickest way to use it.
fn use_gas(chain: &Chain, gas: u64) {
    let mut used = 0;
    while used <= gas {
        let nonce = nonce_of(&*chain.state(chain.head().height()).unwrap(), 2);
        let call = Call {
            input: vec![1; 100_000],
            gas: 5_000_000,
            ..Call::transfer(2, nonce, Address::repeat_byte(9), 1)
        };
        let block = built(chain, vec![call.sign()], Vec::new());
        used += block.block.header.gas_used;
        let certificate = decided(chain, &block, &[1, 2, 3]);
        chain.append(block, certificate).unwrap();
        chain.publish().unwrap();
    }
}

/// Returns the number of blocks that a joiner would execute above the state that it is offered, once the checkpoint that its
/// first request may have started is written: a slow disk outlasts that request.
fn replayed(peer: &Chain, wanted: Option<Height>) -> u64 {
    ask(peer, &SnapshotRequest::Head(wanted));
    peer.shared.checkpointer.lock().join().unwrap();
    match ask(peer, &SnapshotRequest::Head(wanted)) {
        Some(SnapshotAnswer::Head(block)) => peer.head().height().0 - block.proof.height().0,
        other => panic!("{other:?}"),
    }
}

#[test]
fn after_heavy_load_a_joining_node_gets_a_fresh_checkpoint_at_most_once_per_interval() {
    let dir = tempfile::tempdir().unwrap();
    let peer = open_four(dir.path(), options(NEVER));
    grow_by(&peer, 2, &[1, 2, 3]);
    peer.close().unwrap();
    let above = |height: u64| peer.head().height().0 - height;

    use_gas(&peer, MAX_REPLAYED_GAS / 2);
    assert_eq!(replayed(&peer, None), above(2), "a light load is replayed");
    use_gas(&peer, MAX_REPLAYED_GAS / 2);
    assert_eq!(replayed(&peer, Some(Height(2))), above(2), "a copy goes on");
    assert_eq!(peer.stats().checkpoint_height, 2);

    assert_eq!(replayed(&peer, None), 0);
    assert_eq!(peer.shared.layered_state.gas_above_base(), 0);
    let written = peer.head().height().0;
    use_gas(&peer, MAX_REPLAYED_GAS);
    assert_eq!(replayed(&peer, None), above(written), "one in an interval");
}
