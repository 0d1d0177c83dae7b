use axolotl_consensus::Message;

use super::{Actor, Cast, Outgoing};

/// Works with a thief of the authority's key. Its messages follow the protocol, but its blocks and its answers to the
/// registry carry the thief's records: see `World::planted`.
#[derive(Debug)]
pub(crate) struct Accomplice;

impl Actor for Accomplice {
    fn says(&mut self, cast: &mut Cast<'_>, message: Message) -> Outgoing {
        vec![(cast.peers.clone(), message)]
    }
}
