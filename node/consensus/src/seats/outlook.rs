//! What a validator last saw of its chain and its peers.
//!
//! Only the agent's inputs carry that view, but a change of the validators is also judged between
//! them, whenever a block is built or checked. So the validator keeps the parts that it needs.

use std::collections::BTreeSet;

use axolotl_common::{OldestRelease, PublicKey, ValidatorSet};

use crate::{agent::LocalView, driver::Driver, input::Now};

/// How far a peer may be behind this node and still count as caught up. The peer's status may be
/// two seconds old, and the chain may produce a hundred blocks a second.
const MAX_CAUGHT_UP_LAG_BLOCKS: u64 = 200;

/// The parts of a [`LocalView`] that decide whether this node votes for a change of the validators.
#[derive(Debug, Default)]
pub(crate) struct PeerLivenessView {
    /// The generation of the authority that this node obeys.
    pub(crate) obeyed_authority_generation: u64,
    /// See [`LocalView::is_admin_replacement_forbidden`].
    pub(crate) is_admin_replacement_forbidden: bool,
    /// Whether the chain has adopted the short form of signatures.
    pub(crate) authority_signs_short_form: bool,
    /// Whether the chain's oldest release allows motions.
    pub(crate) allows_motions: bool,
    /// The wall clock in seconds since 1970, and the monotonic time at which it was read.
    unix_seconds_and_read_time: (u64, Now),
    /// The connected peers that are in this node's epoch, and not far behind its head.
    caught_up_peers: BTreeSet<PublicKey>,
    /// The peers that have closed their connection, or are unfit.
    down_peers: BTreeSet<PublicKey>,
}

impl PeerLivenessView {
    /// Extracts what is needed to judge a change of seats from the node's view at `now`.
    pub(crate) fn new(node_view: &LocalView, now: Now) -> Self {
        let own_epoch = node_view.next_block_validators.epoch();
        let own_height = node_view.head.height;

        let mut caught_up_peers = BTreeSet::new();
        let mut down_peers: BTreeSet<_> = node_view
            .time_since_close_by_peer
            .iter()
            .map(|(key, _)| *key)
            .collect();
        for peer in &node_view.connected_peers {
            let lag_blocks = own_height.0.saturating_sub(peer.head_height.0);
            if peer.epoch == own_epoch && lag_blocks <= MAX_CAUGHT_UP_LAG_BLOCKS {
                caught_up_peers.insert(peer.key);
            }
            if peer.is_unfit_to_vote {
                down_peers.insert(peer.key);
            }
        }

        Self {
            obeyed_authority_generation: node_view.obeyed_generation(),
            is_admin_replacement_forbidden: node_view.is_admin_replacement_forbidden,
            authority_signs_short_form: node_view.params.newest().authority_signs_short_form,
            allows_motions: OldestRelease::has_motions(
                node_view.params.newest().oldest_allowed_release,
            ),
            unix_seconds_and_read_time: (node_view.wall_clock_unix_seconds, now),
            caught_up_peers,
            down_peers,
        }
    }

    /// Returns the time of the wall clock at `now`, in seconds since 1970.
    pub(crate) fn wall_clock_s(&self, now: Now) -> u64 {
        let (seconds, read_at) = self.unix_seconds_and_read_time;
        seconds.saturating_add(now.saturating_sub(read_at).as_secs())
    }

    /// Returns whether the node with this key can be expected to vote if it has a seat in the epoch
    /// that follows `validators`.
    pub(crate) fn is_live(
        &self,
        driver: &Driver,
        now: Now,
        validators: &ValidatorSet,
        key: &PublicKey,
    ) -> bool {
        if self.down_peers.contains(key) || validators.is_vacant(key) {
            return false;
        }

        // A current validator shows by its votes that it is live. A newcomer cannot vote yet, so
        // its reported status has to suffice.
        if validators.contains(key) {
            driver.is_voting(now, key)
        } else {
            self.caught_up_peers.contains(key)
        }
    }
}
