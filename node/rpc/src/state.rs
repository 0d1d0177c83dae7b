//! Resolves block parameters to blocks, headers and state.

use std::sync::Arc;

use alloy_consensus::Header;
use alloy_primitives::{Address, B256};
use axolotl_chain::{
    BlockReader, Chain, StateUnavailable, StorageError, StoredBlock, TransactionLookup,
};
use axolotl_common::{CommitCertificate, Height};
use axolotl_jsonrpc::reasons::{BLOCK_NOT_HELD, STATE_NOT_HELD};
use axolotl_ledger::{Account, FlatState, StateError, state::account_key};

use super::{Rpc, error::RpcError, params::BlockParam};

/// geth's message while it does not know all transactions yet. web3.py goes on waiting for a receipt when it reads this.
const INDEXING: &str = "transaction indexing is in progress";

/// The state after one block.
pub(super) struct View {
    /// Height of the block.
    pub(super) height: u64,
    /// The block's header, or what a client wants in its place.
    pub(super) header: Header,
    /// State after it.
    pub(super) state: Arc<dyn FlatState>,
}

/// An account in a state; `None` when it does not exist.
pub(super) fn account_in(
    state: &dyn FlatState,
    address: &Address,
) -> Result<Option<Account>, RpcError> {
    let account = state.account(&account_key(address));
    account.map_err(RpcError::internal)
}

/// Returns the error for a block that could not be read.
pub(super) fn unreadable(error: StorageError) -> RpcError {
    match error {
        StorageError::Damaged { height, .. } => RpcError::server(format!(
            "block {height} is damaged on this node and is being fetched from its peers: try again in a few \
             seconds, or ask another node"
        )),
        error => RpcError::internal(error),
    }
}

impl Rpc {
    /// Height of the head: nothing above it is visible.
    pub(super) fn head_height(&self) -> u64 {
        self.chain().head().header.number
    }

    /// Height of the genesis block: no node has anything below it.
    pub(super) fn origin_height(&self) -> u64 {
        self.chain().origin().height().0
    }

    /// Refuses a height of the chain that this one continues.
    pub(super) fn check_origin(&self, height: u64) -> Result<(), RpcError> {
        let origin = self.origin_height();
        if height >= origin {
            return Ok(());
        }
        let message = format!(
            "block {height} is not available: this chain begins at block {origin}; a gateway with HISTORY_URL serves older blocks"
        );
        Err(RpcError::server(message).because(BLOCK_NOT_HELD))
    }

    /// Height of a block; `None` when there is no such block, or none yet.
    pub(super) fn height(&self, block: BlockParam) -> Result<Option<u64>, RpcError> {
        let head = self.head_height();
        let height = match block {
            BlockParam::Latest | BlockParam::Pending => Some(head),
            BlockParam::Number(number) => {
                self.check_origin(number)?;
                Some(number)
            }
            BlockParam::Hash(hash) => self.height_of(&hash)?,
        };
        Ok(height.filter(|height| *height <= head))
    }

    /// Height of the block with this hash.
    ///
    /// # Errors
    /// When the hash is unknown, and may be that of a block which this node still fetches.
    fn height_of(&self, hash: &B256) -> Result<Option<u64>, RpcError> {
        // Read before the lookup: the last of the older blocks may arrive meanwhile.
        let lacks_history = self.context.node.lacks_history();
        let found = self.chain().height_of(hash).map_err(RpcError::internal)?;
        if found.is_none() && lacks_history {
            let message = format!(
                "block {hash} is not known: this node is still backfilling the blocks before {}; ask another node, or retry later",
                self.chain().oldest_block()
            );
            return Err(RpcError::server(message).because(BLOCK_NOT_HELD));
        }
        Ok(found.map(|height| height.0))
    }

    /// A visible block by height.
    pub(super) fn block_at(&self, height: u64) -> Result<Option<Arc<StoredBlock>>, RpcError> {
        self.held(height, Chain::block)
    }

    /// As [`Self::block_at`], for a call that needs only parts of the block.
    pub(super) fn reader_at(&self, height: u64) -> Result<Option<BlockReader>, RpcError> {
        self.held(height, BlockReader::new)
    }

    /// As [`Self::block_at`], for the verified certificate of the block.
    pub(super) fn certificate_at(
        &self,
        height: u64,
    ) -> Result<Option<CommitCertificate>, RpcError> {
        let read = |chain: &Chain, height| match BlockReader::new(chain, height)? {
            Some(_) => chain.certificate(height).map(Some),
            None => Ok(None),
        };
        Ok(self.held(height, read)?.flatten())
    }

    /// Reads a visible block; one that is damaged or was pruned is an error.
    fn held<T>(
        &self,
        height: u64,
        read: impl FnOnce(&Chain, Height) -> Result<Option<T>, StorageError>,
    ) -> Result<Option<T>, RpcError> {
        if height > self.head_height() {
            return Ok(None);
        }
        self.check_origin(height)?;
        let block = read(self.chain(), Height(height)).map_err(unreadable)?;
        if block.is_none() && height < self.chain().oldest_block().0 {
            return Err(self.not_held(height));
        }
        Ok(block)
    }

    /// A block that is known to be at or below the head.
    pub(super) fn final_block(&self, height: u64) -> Result<Arc<StoredBlock>, RpcError> {
        self.block_at(height)?
            .ok_or_else(|| RpcError::internal("a final block is missing"))
    }

    /// The error for a block that is older than those that this node has.
    pub(super) fn not_held(&self, height: u64) -> RpcError {
        let message = format!(
            "block {height} is not available: this node has blocks {} to {}; older ones were pruned, or are being backfilled: \
             ask another node, or retry later",
            self.chain().oldest_block(),
            self.head_height()
        );
        RpcError::server(message).because(BLOCK_NOT_HELD)
    }

    /// geth's error for an unknown hash.
    pub(super) fn not_found(&self, message: String) -> RpcError {
        self.maybe_pruned(RpcError::server(message))
    }

    /// Marks the error for an unknown hash where this node has dropped older blocks: another one may know it.
    pub(super) fn maybe_pruned(&self, error: RpcError) -> RpcError {
        match self
            .chain()
            .origin()
            .is_history_complete(self.chain().oldest_block())
        {
            true => error,
            false => error.because(BLOCK_NOT_HELD),
        }
    }

    /// A visible block.
    pub(super) fn block(&self, block: BlockParam) -> Result<Option<Arc<StoredBlock>>, RpcError> {
        match self.height(block)? {
            Some(height) => self.block_at(height),
            None => Ok(None),
        }
    }

    /// Returns the heights and indexes at which a final transaction may be, without reading a block.
    pub(super) fn possible_positions(&self, hash: &B256) -> Result<Vec<(Height, usize)>, RpcError> {
        let mut places = self
            .chain()
            .indexes()
            .possible_positions(hash)
            .map_err(RpcError::internal)?;
        let head = self.head_height();
        places.retain(|(height, _)| height.0 <= head);
        Ok(places)
    }

    /// Returns the block of a final transaction, and its index there.
    ///
    /// # Errors
    /// When it may be in a block that is damaged or was pruned.
    pub(super) fn final_transaction(
        &self,
        hash: &B256,
    ) -> Result<Option<(BlockReader, usize)>, RpcError> {
        match self
            .chain()
            .indexes()
            .transaction(hash)
            .map_err(unreadable)?
        {
            TransactionLookup::Found(block, index) => {
                Ok((block.header().number <= self.head_height()).then_some((block, index)))
            }
            TransactionLookup::NotHeld(height) => Err(self.not_held(height.0)),
            TransactionLookup::Unknown => Ok(None),
        }
    }

    /// As [`Self::final_transaction`], for a client that looks a transaction up. `None` means that it waits, or that there is
    /// none.
    pub(super) fn read_transaction(
        &self,
        hash: &B256,
    ) -> Result<Option<(BlockReader, usize)>, RpcError> {
        self.unless_indexing(hash, || self.final_transaction(hash))
    }

    /// As [`Self::read_transaction`], with the height in place of the block.
    pub(super) fn find_transaction(&self, hash: &B256) -> Result<Option<(u64, usize)>, RpcError> {
        let found = self.read_transaction(hash)?;
        Ok(found.map(|(block, index)| (block.header().number, index)))
    }

    /// Runs the lookup of a transaction.
    ///
    /// # Errors
    /// When the hash is unknown, and may be that of a transaction in a block which this node still fetches. The pool is asked
    /// first, so that a client that polls for a transaction which it sent here never gets this error.
    pub(super) fn unless_indexing<T>(
        &self,
        hash: &B256,
        look_up: impl FnOnce() -> Result<Option<T>, RpcError>,
    ) -> Result<Option<T>, RpcError> {
        // Both read before the lookup: a transaction leaves the pool after its block is there.
        let is_new = || match &self.forwarder {
            Some(forwarder) => forwarder.has_sent(hash),
            None => self.context.txpool.knows(hash),
        };
        let may_be_missing = self.context.node.lacks_history() && !is_new();
        match look_up()? {
            None if may_be_missing => {
                Err(RpcError::server(INDEXING.to_owned()).because(BLOCK_NOT_HELD))
            }
            found => Ok(found),
        }
    }

    /// The state after a block that must exist and be recent. Unlike [`Self::view`] this reads no block, which would hold
    /// up the other clients of the same thread.
    pub(super) fn state(&self, block: BlockParam) -> Result<Arc<dyn FlatState>, RpcError> {
        let height = self.height(block)?.ok_or_else(|| unknown_block(block))?;
        let is_held = height == self.origin_height() || height >= self.chain().oldest_block().0;
        let state = self.chain().state(Height(height));
        state.map_err(|why| match is_held {
            true => no_state(why),
            false => self.not_held(height),
        })
    }

    /// Header and state of a block that must exist and be recent.
    pub(super) fn view(&self, block: BlockParam) -> Result<View, RpcError> {
        let head = self.chain().head();
        let height = self.height(block)?.ok_or_else(|| unknown_block(block))?;
        // The head's header is at hand: most calls are about it, and need no block read.
        let header = if height == head.header.number {
            head.header.clone()
        } else {
            let stored = self.block_at(height)?;
            stored
                .ok_or_else(|| unknown_block(block))?
                .block
                .header
                .clone()
        };
        let state = self.chain().state(Height(height)).map_err(no_state)?;
        Ok(View {
            height,
            header,
            state,
        })
    }

    /// The error for a state that could not be read: it may have been dropped while a call was reading it.
    pub(super) fn state_failed(&self, view: &View, cause: StateError) -> RpcError {
        match self.chain().state(Height(view.height)) {
            Err(why) => no_state(why),
            Ok(_) => RpcError::internal(cause),
        }
    }
}

/// Returns the error for a state that is not kept any more.
pub(super) fn no_state(why: StateUnavailable) -> RpcError {
    RpcError::server(format!("historical state not available: {why}")).because(STATE_NOT_HELD)
}

/// Returns geth's message for an unknown block.
pub(super) fn unknown_block(block: BlockParam) -> RpcError {
    RpcError::server(match block {
        BlockParam::Hash(_) => "header for hash not found".into(),
        _ => "header not found".into(),
    })
}
