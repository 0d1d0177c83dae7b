//! Restores blocks that no running node holds. They come from *readers*: processes that serve the
//! blocks in the retained data of a removed node.

use axolotl_common::{
    BlockRanges, NodeId,
    registry_api::{Notice, OldBlocksOffer, OldBlocksOfferResponse},
};

use super::RegistryCore;
use crate::{
    Now,
    features::history::restoration,
    types::{
        call::CallError,
        effect::{ClockReadings, InputOutcome},
    },
};

/// The inputs that restore missing blocks. [`RegistryCore::history`] returns this handle.
#[derive(Debug)]
pub struct HistoryInputs<'a> {
    pub(super) core: &'a mut RegistryCore,
}

impl HistoryInputs<'_> {
    /// Returns the nodes whose data the runtime should read, for blocks that no running node holds.
    pub fn wanted_readers(&mut self, now: Now) -> Vec<NodeId> {
        let is_shut_down = self.core.cluster.kernel.managed_nodes.is_shut_down();
        if !self.core.may_act(now) || is_shut_down {
            return Vec::new();
        }
        restoration::wanted_readers(&mut self.core.cluster, now)
    }

    /// Returns whether some blocks are missing, and no reader offers any.
    pub fn lacks_reader(&self, now: Now) -> bool {
        restoration::lacks_reader(&self.core.cluster, now)
    }

    /// Records that the runtime could not start the reader of a node's data.
    pub fn reader_failed(&mut self, now: Now, node: NodeId, fault: Notice) {
        self.core
            .cluster
            .block_restoration
            .reader_failed(node, fault, now);
    }

    /// `POST /history/offers`. `is_managed` says whether the runtime started the reader, rather
    /// than an operator. Returns `None` while the registry cannot tell what is missing.
    pub fn offer(
        &mut self,
        now: Now,
        offer: OldBlocksOffer,
        is_managed: bool,
    ) -> Option<OldBlocksOfferResponse> {
        restoration::offer(&mut self.core.cluster, offer, is_managed, now)
    }

    /// `POST /history/loss`.
    pub fn accept_loss(
        &mut self,
        at: ClockReadings,
        blocks: &BlockRanges,
    ) -> InputOutcome<Result<Notice, CallError>> {
        self.core.turn(at, |core, out| {
            Ok(restoration::accept_loss(&mut core.cluster, blocks, out)?)
        })
    }
}
