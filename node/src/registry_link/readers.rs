//! Makes readers of [stored history](axolotl_chain::stored) usable as sources of chain data. A
//! reader is a process that serves a backup or a node's data. The registry relays its answers, so
//! it needs no port and no key.

use std::{fmt, sync::Arc};

use alloy_primitives::Bytes;
use axolotl_chain::{ServedBlock, SnapshotAnswer, SnapshotRequest, stored::StoredHistoryRequest};
use axolotl_common::{Height, NodeId, ProcessId, registry_api::OldBlocksOffer};
use axolotl_engine::sync::{ChainDataSource, SourceError, SourceFuture, SourceWithBlocks};
use axolotl_network::SyncBlock;
use borsh::BorshDeserialize;

use super::{RegistryCallError, RegistryClient};

/// Returns a source for each reader in a heartbeat's answer that offers blocks.
pub(super) fn offers(
    client: &RegistryClient,
    readers: Vec<OldBlocksOffer>,
) -> Vec<SourceWithBlocks> {
    let to_source = |offer: OldBlocksOffer| {
        Some(SourceWithBlocks {
            held_blocks: offer.offered_blocks?,
            source: Arc::new(HistoryReaderLink {
                client: client.clone(),
                process_id: offer.serving_process_id,
                data_source_node: offer.data_source_node,
            }),
        })
    };
    readers.into_iter().filter_map(to_source).collect()
}

struct HistoryReaderLink {
    client: RegistryClient,
    process_id: ProcessId,
    /// The node whose data the reader serves, or `None` if it serves a backup.
    data_source_node: Option<NodeId>,
}

impl fmt::Display for HistoryReaderLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.data_source_node {
            Some(node) => write!(f, "the data of {node} ({})", self.process_id),
            None => write!(f, "a backup ({})", self.process_id),
        }
    }
}

fn source_error(error: RegistryCallError) -> SourceError {
    SourceError::Other(Arc::new(error))
}

fn decode<T: BorshDeserialize>(bytes: &[u8]) -> Result<T, SourceError> {
    T::try_from_slice(bytes).map_err(|error| source_error(RegistryCallError::unreadable(&error)))
}

impl HistoryReaderLink {
    async fn ask<T: BorshDeserialize>(
        &self,
        request: StoredHistoryRequest,
    ) -> Result<T, SourceError> {
        let request = borsh::to_vec(&request).expect("writing to a Vec does not fail");
        let answer = self
            .client
            .ask_reader(self.process_id, &request)
            .await
            .map_err(source_error)?;
        decode(&answer)
    }
}

impl ChainDataSource for HistoryReaderLink {
    fn blocks(&self, first: Height, count: u32) -> SourceFuture<'_, Vec<SyncBlock>> {
        Box::pin(async move {
            let blocks: Vec<ServedBlock> =
                self.ask(StoredHistoryRequest::Blocks(first, count)).await?;
            let to_sync_block = |served: ServedBlock| SyncBlock {
                records: served.epoch_records,
                encoded_block: served.encoded_block.into(),
                finality_proof: served.proof,
            };
            Ok(blocks
                .into_iter()
                .take(count as usize)
                .map(to_sync_block)
                .collect())
        })
    }

    fn receipts(&self, first: Height, count: u32) -> SourceFuture<'_, Vec<Bytes>> {
        Box::pin(async move {
            let receipts: Vec<Vec<u8>> = self
                .ask(StoredHistoryRequest::Receipts(first, count))
                .await?;
            Ok(receipts
                .into_iter()
                .take(count as usize)
                .map(Bytes::from)
                .collect())
        })
    }

    fn state(&self, request: Bytes) -> SourceFuture<'_, Option<Bytes>> {
        Box::pin(async move {
            let request = StoredHistoryRequest::State(decode::<SnapshotRequest>(&request)?);
            let answer: Option<SnapshotAnswer> = self.ask(request).await?;
            let encode = |answer| borsh::to_vec(&answer).expect("writing to a Vec does not fail");
            Ok(answer.map(encode).map(Bytes::from))
        })
    }
}
