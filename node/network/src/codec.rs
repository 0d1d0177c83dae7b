//! Wire formats, and the one place where bytes of peers are decoded.
//!
//! | protocol | request | response |
//! |---|---|---|
//! | `/axolotl/status/1` | status | status |
//! | `/axolotl/sync/1` | `{from, count}`, or also `{locked}`, `{receipts}`, `{snapshot}` or `{pool}` | `{blocks: [{records: [bytes], block, proof}]}` |
//! | `/axolotl/tx/1` | `{transactions: [bytes]}` | `{taken}` |
//!
//! All are CBOR maps with text keys, one message per stream and direction, ended by the end of the
//! stream. `block` is the encoded block, `proof` the borsh form of a block proof: a byte for its
//! kind (0: commit certificate, 1: record that adopted the block) and the proof. `records`, left out
//! where there are none, are the recovery and forced records that took force between the block before
//! and this one, each in its borsh form. `locked` is the hash of a block that is not final: the answer
//! holds that one block without a proof, or none. In the same way one item answers `snapshot`, whose bytes and answer
//! `node/chain` defines, and `pool`, which `node/engine` defines.
//! `receipts` is answered with an item for each block from `from` on; the answer may end early, and a
//! `count` of 0 means 1. Gossip with transactions is the borsh form of a list
//! of byte strings. Lengths are checked before anything is decoded, counts while it is; heights and epochs
//! near overflow do not decode.

mod bounded;

use std::{io, marker::PhantomData};

use alloy_primitives::Bytes;
use axolotl_common::{ChainId, ChainRef, Epoch, FinalityProof, Hash, Height, SignedRecord};
use futures::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use libp2p::{StreamProtocol, request_response};
use serde::{Deserialize, Serialize, de};
use serde_bytes::{ByteArray, ByteBuf};

use self::bounded::{bounded_list, cbor_bytes};
use super::limits::{
    MAX_CBOR_DEPTH, MAX_PROOF_BYTES, MAX_RECORD_BYTES, MAX_SEAL_BYTES, MAX_SYNC_BLOCKS,
    MAX_SYNC_RECORDS, MAX_TRANSACTIONS_PER_MESSAGE, MAX_VERSION_LEN, MAX_VOTE_BYTES,
};

/// The status that a node reports in the status exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerStatus {
    /// Its chain. A peer of another chain is disconnected.
    pub chain: ChainRef,
    /// Height of its last durable block.
    pub height: Height,
    /// Hash of that block.
    pub head: Hash,
    /// Lowest height from which on it holds every block.
    pub oldest: Height,
    /// Epoch that governs its next block.
    pub epoch: Epoch,
    /// The epoch in which the node is sealed; it is sealed in all earlier ones too.
    pub sealed: Option<Epoch>,
    /// Whether it may not vote with its volume.
    pub unfit: bool,
    /// Version of its program, at most [`MAX_VERSION_LEN`] bytes.
    pub version: String,
    /// The receiver's highest vote that the sender holds, for the amnesia check; opaque here.
    pub highest_vote_of_you: Option<Bytes>,
    /// The receiver's signed note that it is sealed, if the sender holds one; opaque here.
    pub seal_of_you: Option<Bytes>,
}

/// A block with the proof that it is final.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncBlock {
    /// The recovery and forced records that took force between the block before and this one, in order.
    pub records: Vec<SignedRecord>,
    /// The encoded block.
    pub block: Bytes,
    /// Proof that the block is final.
    pub proof: FinalityProof,
}

impl SyncBlock {
    /// Height of the block, by its proof.
    pub fn height(&self) -> Height {
        self.proof.height()
    }

    /// Returns the approximate size, bytes.
    pub fn size(&self) -> usize {
        let records: usize = self.records.iter().map(SignedRecord::size).sum();
        self.block.len() + self.proof.size() + records
    }
}

/// Why bytes of a peer are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The bytes do not decode.
    #[error("malformed: {what}: {detail}")]
    Malformed {
        /// The value that was expected.
        what: &'static str,
        /// Error of the decoder.
        detail: String,
    },
    /// The bytes end too early.
    #[error("malformed: {0} truncated")]
    CutOff(&'static str),
    /// There are bytes after the end.
    #[error("malformed: trailing bytes")]
    TrailingBytes,
    /// The value is longer, or has more elements, than allowed.
    #[error("{what} is {found}, at most {max} is allowed")]
    TooLarge {
        /// Name of the value.
        what: &'static str,
        /// Its size.
        found: usize,
        /// The largest size that is allowed.
        max: usize,
    },
}

fn bounded(what: &'static str, found: usize, max: usize) -> Result<(), WireError> {
    if found > max {
        return Err(WireError::TooLarge { what, found, max });
    }
    Ok(())
}

/// Status on the wire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireStatus {
    chain_id: u64,
    genesis: ByteArray<32>,
    height: Height,
    oldest: Height,
    head: ByteArray<32>,
    epoch: Epoch,
    sealed: Option<Epoch>,
    unfit: bool,
    version: String,
    vote: Option<ByteBuf>,
    seal: Option<ByteBuf>,
    /// The sender starts an exchange when its status changes, and has no other connection to the receiver's key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) pushes: bool,
}

impl From<PeerStatus> for WireStatus {
    fn from(status: PeerStatus) -> Self {
        let mut version = status.version;
        let end = (0..=MAX_VERSION_LEN)
            .rev()
            .find(|end| version.is_char_boundary(*end))
            .unwrap_or(0);
        version.truncate(end);
        Self {
            chain_id: status.chain.id.0,
            genesis: ByteArray::new(status.chain.genesis_hash.0),
            height: status.height,
            oldest: status.oldest,
            head: ByteArray::new(status.head.0),
            epoch: status.epoch,
            sealed: status.sealed,
            unfit: status.unfit,
            version,
            vote: status
                .highest_vote_of_you
                .map(|vote| ByteBuf::from(vote.to_vec())),
            seal: status.seal_of_you.map(|seal| ByteBuf::from(seal.to_vec())),
            pushes: false,
        }
    }
}

impl TryFrom<WireStatus> for PeerStatus {
    type Error = WireError;

    fn try_from(wire: WireStatus) -> Result<Self, WireError> {
        bounded("version", wire.version.len(), MAX_VERSION_LEN)?;
        if let Some(vote) = &wire.vote {
            bounded("vote", vote.len(), MAX_VOTE_BYTES)?;
        }
        if let Some(seal) = &wire.seal {
            bounded("seal", seal.len(), MAX_SEAL_BYTES)?;
        }
        Ok(Self {
            chain: ChainRef {
                id: ChainId(wire.chain_id),
                genesis_hash: Hash(wire.genesis.into_array()),
            },
            height: wire.height,
            oldest: wire.oldest,
            head: Hash(wire.head.into_array()),
            epoch: wire.epoch,
            sealed: wire.sealed,
            unfit: wire.unfit,
            version: wire.version,
            highest_vote_of_you: wire.vote.map(|vote| Bytes::from(vote.into_vec())),
            seal_of_you: wire.seal.map(|seal| Bytes::from(seal.into_vec())),
        })
    }
}

/// Asks for `count` blocks from height `from` on; or, with `locked`, for the one block of that hash which
/// is not final; or, with `receipts`, for the receipts of those blocks; or, with `snapshot`, for a part of the state; or, with
/// `pool`, for a page of the transaction pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SyncRequest {
    pub(crate) from: Height,
    pub(crate) count: u32,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) locked: Option<ByteArray<32>>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) receipts: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) snapshot: Option<ByteBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pool: Option<ByteBuf>,
    /// The peer need not verify the certificates first. Earlier releases hold only verified ones, and ignore this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) unverified: bool,
}

impl SyncRequest {
    /// Asks for blocks of the chain.
    pub(crate) fn blocks(from: Height, count: u32) -> Self {
        Self {
            from,
            count,
            locked: None,
            receipts: false,
            snapshot: None,
            pool: None,
            unverified: false,
        }
    }

    /// Asks for the receipts of blocks.
    pub(crate) fn receipts(from: Height, count: u32) -> Self {
        Self {
            receipts: true,
            ..Self::blocks(from, count)
        }
    }

    /// Asks for a part of the state.
    pub(crate) fn snapshot(request: &[u8]) -> Self {
        Self {
            snapshot: Some(ByteBuf::from(request)),
            ..Self::blocks(Height(0), 0)
        }
    }

    /// Asks for a page of the transaction pool. To earlier releases this is a request for no blocks.
    pub(crate) fn pool(request: &[u8]) -> Self {
        Self {
            pool: Some(ByteBuf::from(request)),
            ..Self::blocks(Height(0), 0)
        }
    }

    /// Asks for a block that is not final.
    pub(crate) fn locked(block: Hash) -> Self {
        Self {
            locked: Some(ByteArray::new(block.0)),
            ..Self::blocks(Height(0), 0)
        }
    }

    /// Returns how many items a request for `locked`, `receipts` or `snapshot` asks for.
    pub(crate) fn items(&self) -> u32 {
        self.count.max(1)
    }
}

/// Blocks in order from the height that was asked for; fewer than asked for when there are no more
/// or they would be too large together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SyncResponse {
    #[serde(deserialize_with = "bounded_list::<_, _, MAX_SYNC_BLOCKS>")]
    pub(crate) blocks: Vec<WireBlock>,
}

/// One block on the wire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireBlock {
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "bounded_list::<_, _, MAX_SYNC_RECORDS>"
    )]
    records: Vec<WireBytes>,
    #[serde(with = "cbor_bytes")]
    block: Bytes,
    #[serde(with = "cbor_bytes")]
    proof: Bytes,
}

fn borsh_bytes<T: borsh::BorshSerialize>(value: &T) -> Bytes {
    let bytes = borsh::to_vec(value).expect("writing to a Vec does not fail");
    bytes.into()
}

/// Reads a borsh value of bounded length.
fn borsh_value<T: borsh::BorshDeserialize>(
    what: &'static str,
    bytes: &[u8],
    max: usize,
) -> Result<T, WireError> {
    bounded(what, bytes.len(), max)?;
    borsh::from_slice(bytes).map_err(|error| WireError::Malformed {
        what,
        detail: error.to_string(),
    })
}

impl SyncResponse {
    /// Answers [`SyncRequest::locked`], [`SyncRequest::receipts`] and [`SyncRequest::snapshot`], which ask for items without proofs.
    pub(crate) fn items(items: impl Iterator<Item = Bytes>) -> Self {
        let wire = |block| WireBlock {
            records: Vec::new(),
            block,
            proof: Bytes::new(),
        };
        let blocks = items.map(wire).collect();
        Self { blocks }
    }

    /// Returns the items, of which `most` were asked for. The whole answer took `transferred_bytes`.
    pub(crate) fn into_items(
        self,
        most: usize,
        transferred_bytes: usize,
    ) -> Result<Vec<Bytes>, WireError> {
        bounded("count of blocks", self.blocks.len(), most)?;
        let items: Vec<Bytes> = self.blocks.into_iter().map(|wire| wire.block).collect();

        let content_bytes = items.iter().map(|item| item.len()).sum();
        let max_bytes = super::speed::max_transferred_bytes(content_bytes);
        bounded("size with padding", transferred_bytes, max_bytes)?;
        Ok(items)
    }
}

impl From<Vec<SyncBlock>> for SyncResponse {
    fn from(blocks: Vec<SyncBlock>) -> Self {
        let blocks = blocks
            .into_iter()
            .map(|block| WireBlock {
                records: block
                    .records
                    .iter()
                    .map(|record| WireBytes(borsh_bytes(record)))
                    .collect(),
                block: block.block,
                proof: borsh_bytes(&block.proof),
            })
            .collect();
        Self { blocks }
    }
}

impl TryFrom<SyncResponse> for Vec<SyncBlock> {
    type Error = WireError;

    fn try_from(response: SyncResponse) -> Result<Self, WireError> {
        let record = |bytes: &WireBytes| borsh_value("record", &bytes.0, MAX_RECORD_BYTES);
        let decode = |wire: WireBlock| {
            Ok(SyncBlock {
                records: wire.records.iter().map(record).collect::<Result<_, _>>()?,
                proof: borsh_value("proof", &wire.proof, MAX_PROOF_BYTES)?,
                block: wire.block,
            })
        };
        response.blocks.into_iter().map(decode).collect()
    }
}

/// Transactions sent straight to one peer, EIP-2718 encoded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransactionsRequest {
    #[serde(deserialize_with = "bounded_list::<_, _, MAX_TRANSACTIONS_PER_MESSAGE>")]
    pub(crate) transactions: Vec<WireBytes>,
}

/// The number of transactions that were accepted for checking.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransactionsResponse {
    pub(crate) taken: u32,
}

/// A byte string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireBytes(#[serde(with = "cbor_bytes")] pub(crate) Bytes);

/// Splits transactions into gossip messages of bounded size and count. A transaction too long for a
/// message is left out.
pub(crate) fn encode_transactions(
    transactions: &[Bytes],
    max_bytes: usize,
    max_count: usize,
) -> Vec<Vec<u8>> {
    let mut messages = Vec::new();
    for batch in split_transactions(transactions, max_bytes, max_count) {
        let mut message =
            Vec::with_capacity(4 + batch.iter().map(|tx| 4 + tx.len()).sum::<usize>());
        message.extend_from_slice(&(batch.len() as u32).to_le_bytes());
        for transaction in batch {
            message.extend_from_slice(&(transaction.len() as u32).to_le_bytes());
            message.extend_from_slice(transaction);
        }
        messages.push(message);
    }
    messages
}

/// Groups transactions so that each group fits a message.
pub(crate) fn split_transactions(
    transactions: &[Bytes],
    max_bytes: usize,
    max_count: usize,
) -> Vec<Vec<&Bytes>> {
    let (mut batches, mut batch, mut size) = (Vec::new(), Vec::new(), 4);
    for transaction in transactions {
        let length = 4 + transaction.len();
        if 4 + length > max_bytes {
            continue;
        }
        if size + length > max_bytes || batch.len() == max_count {
            batches.push(std::mem::take(&mut batch));
            size = 4;
        }
        size += length;
        batch.push(transaction);
    }
    if !batch.is_empty() {
        batches.push(batch);
    }
    batches
}

/// Reads a gossip message with transactions.
pub(crate) fn decode_transactions(
    message: &[u8],
    max_bytes: usize,
    max_count: usize,
) -> Result<Vec<Bytes>, WireError> {
    fn length(rest: &mut &[u8]) -> Result<usize, WireError> {
        let (head, tail) = rest
            .split_first_chunk::<4>()
            .ok_or(WireError::CutOff("length"))?;
        *rest = tail;
        Ok(u32::from_le_bytes(*head) as usize)
    }

    bounded("message", message.len(), max_bytes)?;
    let mut rest = message;
    let count = length(&mut rest)?;
    bounded("count of transactions", count, max_count)?;
    let mut transactions = Vec::with_capacity(count.min(message.len() / 4));
    for _ in 0..count {
        let size = length(&mut rest)?;
        let (transaction, tail) = rest
            .split_at_checked(size)
            .ok_or(WireError::CutOff("transaction"))?;
        transactions.push(Bytes::copy_from_slice(transaction));
        rest = tail;
    }
    if !rest.is_empty() {
        return Err(WireError::TrailingBytes);
    }
    Ok(transactions)
}

/// A request as it was read. The library reports no unreadable requests, so their senders could not
/// be charged. They are therefore delivered as requests too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Incoming<T> {
    Good(T),
    Bad(WireError),
}

/// CBOR with our limits. A malformed request is returned as [`Incoming::Bad`], a malformed answer
/// as [`io::ErrorKind::InvalidData`], which distinguishes it from a broken connection.
pub(crate) struct LimitedCodec<Request, Response> {
    messages: PhantomData<(Request, Response)>,
    max_request_bytes: usize,
    max_response_bytes: usize,
}

impl<Request, Response> LimitedCodec<Request, Response> {
    pub(crate) fn new(max_request_bytes: usize, max_response_bytes: usize) -> Self {
        Self {
            messages: PhantomData,
            max_request_bytes,
            max_response_bytes,
        }
    }
}

impl<Request, Response> Clone for LimitedCodec<Request, Response> {
    fn clone(&self) -> Self {
        Self { ..*self }
    }
}

/// Reads everything that the other side sends; the inner error is the peer's fault.
async fn read_limited<T>(io: &mut T, max: usize) -> io::Result<Result<Vec<u8>, WireError>>
where
    T: AsyncRead + Unpin + Send,
{
    let mut bytes = Vec::new();
    io.take(max as u64 + 1).read_to_end(&mut bytes).await?;
    if bytes.is_empty() {
        // The other side declined to answer, or went away before it wrote anything.
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if bytes.len() > max {
        return Ok(Err(WireError::TooLarge {
            what: "message",
            found: bytes.len(),
            max,
        }));
    }
    Ok(Ok(bytes))
}

fn encode(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    ciborium::into_writer(message, &mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

/// Memory grows with the bytes that are read, never with a length that the message claims.
fn decode<T: de::DeserializeOwned>(bytes: &[u8]) -> Result<T, WireError> {
    let decoded = ciborium::de::from_reader_with_recursion_limit(bytes, MAX_CBOR_DEPTH);
    decoded.map_err(|error| match error {
        // Reading from a slice fails only at its end.
        ciborium::de::Error::Io(_) => WireError::CutOff("message"),
        error => WireError::Malformed {
            what: "message",
            detail: error.to_string(),
        },
    })
}

impl<Request, Response> request_response::Codec for LimitedCodec<Request, Response>
where
    Request: Send + Serialize + de::DeserializeOwned,
    Response: Send + Serialize + de::DeserializeOwned,
{
    type Protocol = StreamProtocol;
    type Request = Incoming<Request>;
    type Response = Response;

    async fn read_request<T>(
        &mut self,
        _: &StreamProtocol,
        io: &mut T,
    ) -> io::Result<Incoming<Request>>
    where
        T: AsyncRead + Unpin + Send,
    {
        let bytes = match read_limited(io, self.max_request_bytes).await? {
            Ok(bytes) => bytes,
            Err(error) => return Ok(Incoming::Bad(error)),
        };
        Ok(decode(&bytes).map_or_else(Incoming::Bad, Incoming::Good))
    }

    async fn read_response<T>(&mut self, _: &StreamProtocol, io: &mut T) -> io::Result<Response>
    where
        T: AsyncRead + Unpin + Send,
    {
        let invalid = |error: WireError| io::Error::new(io::ErrorKind::InvalidData, error);
        let bytes = read_limited(io, self.max_response_bytes)
            .await?
            .map_err(invalid)?;
        decode(&bytes).map_err(invalid)
    }

    async fn write_request<T>(
        &mut self,
        _: &StreamProtocol,
        io: &mut T,
        request: Incoming<Request>,
    ) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        match request {
            Incoming::Good(request) => io.write_all(&encode(&request)?).await,
            Incoming::Bad(error) => Err(io::Error::other(error)),
        }
    }

    async fn write_response<T>(
        &mut self,
        _: &StreamProtocol,
        io: &mut T,
        response: Response,
    ) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        io.write_all(&encode(&response)?).await
    }
}

#[cfg(test)]
mod tests;
