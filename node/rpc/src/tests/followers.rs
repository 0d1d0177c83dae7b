//! `axolotl_sync`: what a follower gets, and how many may wait.

use std::{pin::pin, sync::Arc};

use axolotl_common::{Epoch, Height};
use serde_json::{Value, json};

use super::{Fixture, ok};
use crate::{
    RpcLimits, RpcServerState,
    followers::protocol::{Announcement, MAX_NEW_BLOCKS, METHOD, SyncRequest, decode, encode},
};

/// The parameters of a follower that waits for the blocks above this height.
fn above(height: u64) -> Value {
    let request = SyncRequest::Head {
        height: Height(height),
        epoch: Epoch(0),
        wants_blocks: true,
    };
    json!([encode(&request), "follower"])
}

/// Returns the announced head, and the heights of the blocks that come with it.
async fn announced(rpc: &Arc<RpcServerState>, height: u64) -> (u64, Vec<u64>) {
    let answer = ok(rpc, METHOD, above(height)).await;
    let found: Announcement = answer.as_str().and_then(decode).expect("an announcement");
    let heights = found.blocks.iter().map(|block| block.proof.height().0);
    (found.head_height.0, heights.collect())
}

#[tokio::test]
async fn a_follower_is_sent_new_blocks_but_only_the_head_height_if_it_is_far_behind() {
    let fixture = Fixture::new(RpcLimits::default());
    let rpc = fixture.rpc();
    let mut waiting = pin!(announced(&rpc, 0));
    assert!(futures::poll!(&mut waiting).is_pending());
    fixture.mine();
    assert_eq!(waiting.await, (1, vec![1]));

    while fixture.mine() <= MAX_NEW_BLOCKS {}
    let head = MAX_NEW_BLOCKS + 1;
    assert_eq!(announced(&rpc, 1).await, (head, Vec::from_iter(2..=head)));
    assert_eq!(announced(&rpc, 0).await, (head, Vec::new()));
}

#[tokio::test]
async fn waiting_followers_leave_half_of_the_connections_to_clients() {
    let fixture = Fixture::new(RpcLimits {
        max_connections: 2,
        ..RpcLimits::default()
    });
    let rpc = fixture.rpc();
    let mut waiting = pin!(announced(&rpc, 0));
    assert!(futures::poll!(&mut waiting).is_pending());
    // The second one is answered before there is a block, and the first one still waits.
    assert_eq!(announced(&rpc, 0).await, (0, Vec::new()));
    assert!(futures::poll!(&mut waiting).is_pending());

    fixture.mine();
    assert_eq!(waiting.await, (1, vec![1]));
    assert_eq!(announced(&rpc, 0).await, (1, vec![1]));
}
