//! What the client has seen: its receipts, and the hashes of blocks, each with its timeline.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_common::{
    BlockRanges, ChainId, ChainRef, Epoch, Hash, Height, Origin, PublicKey, TimelineAncestry,
    registry_api::PastEpochChange,
};
use axolotl_tests::Acknowledged;
use serde::Deserialize;
use serde_json::json;

/// Blocks that are fetched in one call.
const BATCH: usize = 200;

/// A block's place: the record that began its timeline, and its height.
type BlockId = (Hash, Height);

fn block_id(line: &TimelineAncestry, height: Height) -> BlockId {
    (line.at(height).first_record_hash, height)
}

#[derive(Default)]
pub(super) struct Ledger {
    receipts: Vec<(BlockId, Acknowledged)>,
    hashes: BTreeMap<BlockId, Hash>,
    /// The blocks that were asked for, whether or not they were served.
    requested: BTreeSet<BlockId>,
    /// Every sequence of timelines on which a site has run.
    lines: Vec<TimelineAncestry>,
}

impl Ledger {
    pub(super) fn add_receipt(&mut self, line: &TimelineAncestry, receipt: Acknowledged) {
        let id = block_id(line, Height(receipt.block_number));
        self.receipts.push((id, receipt));
    }

    /// Returns the receipts that belong to the chain on `line`.
    pub(super) fn receipts_on(&self, line: &TimelineAncestry) -> Vec<Acknowledged> {
        let receipts = self.receipts.iter();
        receipts
            .filter(|(id, _)| *id == block_id(line, id.1))
            .map(|(_, receipt)| *receipt)
            .collect()
    }

    /// Returns the heights of [`Self::receipts_on`].
    pub(super) fn blocks_with_receipts(&self, line: &TimelineAncestry) -> BlockRanges {
        heights_of(&self.receipts_on(line))
    }

    pub(super) fn hash_on(&self, line: &TimelineAncestry, height: Height) -> Option<Hash> {
        self.hashes.get(&block_id(line, height)).copied()
    }

    pub(super) fn add_line(&mut self, line: &TimelineAncestry) {
        for length in 0..=line.0.len() {
            let ancestor = TimelineAncestry(line.0[..length].to_vec());
            if !self.lines.contains(&ancestor) {
                self.lines.push(ancestor);
            }
        }
    }

    /// Returns the line that ends with a timeline, which is given as in the names of an archive.
    pub(super) fn line_named(&self, name: &str) -> Option<&TimelineAncestry> {
        self.lines.iter().find(|line| timeline_name(line) == name)
    }

    /// Fetches the hashes of new blocks up to a head.
    pub(super) async fn fetch_hashes(
        &self,
        gateway: &JsonRpcClient,
        line: &TimelineAncestry,
        head: &NodeHead,
    ) -> anyhow::Result<Vec<(Height, Option<Hash>)>> {
        let first = head.origin.first_block();
        let mut heights = Vec::from_iter((first.0..=head.height.0).map(Height));
        heights.retain(|height| !self.requested.contains(&block_id(line, *height)));

        let mut found = Vec::new();
        for heights in heights.chunks(BATCH) {
            let calls = heights
                .iter()
                .map(|at| json!([format!("{:#x}", at.0), false]));
            let blocks = gateway
                .batch("eth_getBlockByNumber", &Vec::from_iter(calls))
                .await?;
            let hashes = blocks
                .into_iter()
                .map(|block| block.ok()?["hash"].as_str()?.parse().ok());
            found.extend(heights.iter().copied().zip(hashes));
        }
        Ok(found)
    }

    /// Takes the result of [`Self::fetch_hashes`], once the line is known not to have changed.
    pub(super) fn add_hashes(
        &mut self,
        line: &TimelineAncestry,
        hashes: Vec<(Height, Option<Hash>)>,
    ) {
        for (height, hash) in hashes {
            let id = block_id(line, height);
            self.requested.insert(id);
            self.hashes.extend(hash.map(|hash| (id, hash)));
        }
    }
}

pub(super) fn heights_of(receipts: &[Acknowledged]) -> BlockRanges {
    let heights = receipts.iter().map(|receipt| Height(receipt.block_number));
    heights.collect()
}

/// Returns the name that the newest timeline of a line has in an archive.
pub(super) fn timeline_name(line: &TimelineAncestry) -> String {
    let timeline = line.current();
    format!(
        "{:08}-{}",
        timeline.first_epoch.0,
        hex::encode(&timeline.first_record_hash.0[..8])
    )
}

/// What the epoch records of a chain say about its past.
pub(super) struct Lineage {
    pub(super) line: TimelineAncestry,
    /// The blocks above which it was restarted or recovered. No node may serve them yet.
    pub(super) bases: Vec<(Height, Hash)>,
    /// The validators of the newest record; none in the epoch of the genesis.
    pub(super) validators: Vec<PublicKey>,
}

/// The part of `axolotl_status` that says where a node stands.
#[derive(Deserialize)]
pub(super) struct NodeHead {
    chain_id: u64,
    genesis_hash: Hash,
    #[serde(default)]
    origin: Origin,
    pub(super) epoch: Epoch,
    pub(super) height: Height,
    pub(super) head: Hash,
}

impl NodeHead {
    pub(super) async fn of(node: &JsonRpcClient) -> anyhow::Result<Self> {
        Ok(node.get("axolotl_status", json!([])).await?)
    }

    /// Reads the timelines of the chain from its epoch records. A run has fewer than a page of them.
    pub(super) async fn lineage(&self, node: &JsonRpcClient) -> anyhow::Result<Lineage> {
        let changes: Vec<PastEpochChange> = node.get("axolotl_getEpochRecords", json!([0])).await?;
        let newest = changes.last().map_or(Epoch(0), |change| change.epoch);
        ensure!(newest == self.epoch, "the epoch is changing");

        let chain = ChainRef {
            id: ChainId(self.chain_id),
            genesis_hash: self.genesis_hash,
        };
        let mut line = TimelineAncestry::default();
        let mut bases = Vec::new();
        for record in changes.iter().map(|change| &change.signed_record.record) {
            line.note_record(&chain, record);
            bases.extend(
                record
                    .lost_epoch_handover
                    .as_ref()
                    .map(|handover| (record.starts_after_height, handover.base_block_hash)),
            );
        }

        let newest = changes.last().into_iter();
        let members = newest.flat_map(|change| &change.signed_record.record.members);
        Ok(Lineage {
            line,
            bases,
            validators: members.map(|member| member.public_key).collect(),
        })
    }
}
