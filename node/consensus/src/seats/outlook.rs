//! What a validator last saw of its chain and its peers, for judging a change between two notices.

use std::collections::BTreeSet;

use axolotl_common::{PublicKey, ValidatorSet};

use crate::{agent::Situation, driver::Driver, input::Now};

/// A newcomer at most this far behind has caught up: its status may be two seconds old, at a hundred blocks a second.
const CAUGHT_UP_BLOCKS: u64 = 200;

/// The part of a [`Situation`] on which the vote for a change depends.
#[derive(Debug, Default)]
pub(crate) struct Outlook {
    /// Generation of the authority that this node obeys.
    pub(crate) generation: u64,
    /// See [`Situation::fixed_administrators`].
    pub(crate) fixed_administrators: bool,
    /// Whether the chain has adopted the short form of signatures.
    pub(crate) short_signatures: bool,
    /// Connected peers that could vote.
    caught_up: BTreeSet<PublicKey>,
    /// Peers that closed their connection, or must not vote.
    down: BTreeSet<PublicKey>,
}

impl From<&Situation> for Outlook {
    fn from(situation: &Situation) -> Self {
        let (epoch, head) = (situation.validators.epoch(), situation.head.height.0);
        let peers = situation.peers.iter();
        let unfit = peers.clone().filter(|peer| peer.unfit).map(|peer| peer.key);
        let caught_up = peers.filter(|peer| {
            peer.epoch == epoch && head.saturating_sub(peer.height.0) <= CAUGHT_UP_BLOCKS
        });
        Self {
            generation: situation.obeyed_generation(),
            fixed_administrators: situation.fixed_administrators,
            short_signatures: situation.params.newest().short_signatures,
            caught_up: caught_up.map(|peer| peer.key).collect(),
            down: situation
                .closed
                .iter()
                .map(|(key, _)| *key)
                .chain(unfit)
                .collect(),
        }
    }
}

impl Outlook {
    /// Returns whether a node would vote in the epoch after that of `validators`.
    pub(crate) fn is_live(
        &self,
        driver: &Driver,
        now: Now,
        validators: &ValidatorSet,
        key: &PublicKey,
    ) -> bool {
        if self.down.contains(key) || validators.is_vacant(key) {
            false
        } else if validators.contains(key) {
            driver.is_voting(now, key)
        } else {
            self.caught_up.contains(key)
        }
    }
}
