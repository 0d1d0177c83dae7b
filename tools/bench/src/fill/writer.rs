//! Writes blocks into a data directory as a node would, without running one.

use std::{path::Path, sync::Arc, vec};

use alloy_primitives::B256;
use anyhow::{bail, ensure};
use axolotl_chain::{Chain, GenesisState, StorageOptions};
use axolotl_common::{
    CommitCertificate, Epoch, EpochRecord, Hash, Height, KeyPair, Round, SignedRecord, VoteKind,
    certificate::vote_sign_bytes, genesis::GenesisDocument, membership::RecordKind,
};
use axolotl_ledger::{BlockAttributes, ChainSpec, NoTimeLimit, SenderSkipReason, Tx, TxSource};
use axolotl_storage::{DataDir, genesis_file::GenesisHead};

/// Appends blocks to the chain in a data directory. The blocks are certified directly with the
/// validators' keys, without running consensus.
pub struct BlockWriter {
    chain: Chain,
}

impl BlockWriter {
    /// Opens or creates the chain of a genesis in a directory that no node uses.
    ///
    /// # Errors
    /// When the genesis is invalid, or the directory cannot be used.
    pub fn open(directory: &Path, genesis: GenesisDocument) -> anyhow::Result<Self> {
        let (spec, state) = ChainSpec::from_document(genesis)?;
        Self::open_with_spec(directory, spec, state.into(), StorageOptions::default())
    }

    /// Opens or creates the chain of the genesis file in a data directory. The genesis may have
    /// more accounts than fit in memory.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_data(
        data: &DataDir,
        genesis: GenesisHead,
        options: StorageOptions,
    ) -> anyhow::Result<Self> {
        let spec = ChainSpec::with_state_root(genesis.document, genesis.state_root)?;
        Self::open_with_spec(
            data.path(),
            spec,
            GenesisState::File(data.genesis_path()),
            options,
        )
    }

    fn open_with_spec(
        directory: &Path,
        spec: Arc<ChainSpec>,
        state: GenesisState,
        options: StorageOptions,
    ) -> anyhow::Result<Self> {
        let chain = Chain::open(directory, spec, state, options, &mut |_| {})?;
        Ok(Self { chain })
    }

    /// Returns the chain, to be read.
    pub fn chain(&self) -> &Chain {
        &self.chain
    }

    /// Returns the record of a next epoch with the same validators, for the block above the tip.
    pub(super) fn next_record(&self, authority: &KeyPair) -> SignedRecord {
        let tip = self.chain.tip();
        let record = EpochRecord {
            number: Epoch(tip.next_block_validators.epoch().0 + 1),
            kind: RecordKind::Planned,
            predecessor_hash: tip.next_block_validators.record_hash(),
            members: tip.next_block_validators.members().to_vec(),
            starts_after_height: tip.height(),
            expiry_height: None,
            lost_epoch_handover: None,
            ownership: None,
        };
        record.sign(&self.chain.spec().chain, authority)
    }

    /// Appends a block with `transactions` in the given order, certified by `signers` in `round`.
    /// The block is neither durable nor visible before [`Self::publish`].
    ///
    /// # Errors
    /// When the block cannot hold a transaction, or cannot be written.
    pub fn append(
        &self,
        attributes: BlockAttributes,
        transactions: Vec<Tx>,
        round: Round,
        signers: &[KeyPair],
    ) -> anyhow::Result<()> {
        let mut transactions = OrderedTxSource {
            remaining: transactions.into_iter(),
            first_skipped_transaction: None,
        };
        let block = self
            .chain
            .build(attributes, &mut transactions, &NoTimeLimit)?;
        let height = Height(block.block.header.number);

        if let Some((hash, why)) = transactions.first_skipped_transaction {
            bail!("block {height} cannot hold transaction {hash}: {why}");
        }
        ensure!(
            transactions.remaining.as_slice().is_empty(),
            "block {height} is full before its last transaction"
        );

        let chain = &self.chain.spec().chain;
        let hash = Hash(block.hash.0);
        let epoch = self.chain.tip().next_block_validators.epoch();
        let vote = vote_sign_bytes(chain, epoch, height, round, VoteKind::Precommit, Some(hash));
        let sign = |signer: &KeyPair| (signer.public(), signer.sign(&vote));
        let certificate = CommitCertificate {
            epoch,
            height,
            round,
            block_hash: hash,
            signatures: signers.iter().map(sign).collect(),
        };
        Ok(self.chain.append(block, certificate)?)
    }

    /// Makes everything appended so far durable, then visible.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn publish(&self) -> anyhow::Result<()> {
        Ok(self.chain.publish()?)
    }

    /// Publishes, and writes what makes the next start of a node fast.
    ///
    /// # Errors
    /// When it cannot be written.
    pub fn close(self) -> anyhow::Result<()> {
        Ok(self.chain.close()?)
    }
}

/// A source of transactions that must all be in the block, in order. It stops at the first
/// transaction that is left out.
struct OrderedTxSource {
    remaining: vec::IntoIter<Tx>,
    first_skipped_transaction: Option<(B256, SenderSkipReason)>,
}

impl TxSource for OrderedTxSource {
    fn next(&mut self) -> Option<Tx> {
        match self.first_skipped_transaction {
            None => self.remaining.next(),
            Some(_) => None,
        }
    }

    fn skip_sender(&mut self, tx: &Tx, why: &SenderSkipReason) {
        self.first_skipped_transaction = Some((tx.hash(), why.clone()));
    }

    fn interrupted(&mut self, tx: &Tx) {
        self.first_skipped_transaction = Some((tx.hash(), SenderSkipReason::Time));
    }
}
