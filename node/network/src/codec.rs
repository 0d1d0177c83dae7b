//! Wire formats, and the one place where bytes of peers are decoded.
//!
//! | protocol | request | response |
//! |---|---|---|
//! | `/axolotl/status/1` | status | status |
//! | `/axolotl/sync/1` | `{from, count}`, or also `{locked}`, `{receipts}`, `{snapshot}` or `{pool}` | `{blocks: [{records: [bytes], block, proof}]}` |
//! | `/axolotl/tx/1` | `{transactions: [bytes]}` | `{taken}` |
//!
//! All of these messages are CBOR maps with text keys. A stream carries one message in each
//! direction, and the end of the stream ends the message.
//!
//! Each item of a sync response has these fields:
//!
//! - `block`: the encoded block.
//! - `proof`: the borsh form of the block's finality proof. That is a byte for its kind (0: commit
//!   certificate, 1: record that adopted the block), followed by the proof itself.
//! - `records`: the recovery and forced records that took force between the previous block and this
//!   block, each in its borsh form. The field is omitted if there are none.
//!
//! A sync request may ask for something other than final blocks. Those items have no proof:
//!
//! - `locked` is the hash of a block that is not final. The response holds that block, or nothing.
//! - `snapshot` and `pool` are also answered with at most one item. `node/chain` defines the
//!   request and response bytes of `snapshot`, and `node/engine` those of `pool`.
//! - `receipts` is answered with one item per block, starting at `from`. The response may end
//!   early, and a `count` of 0 means 1.
//!
//! A gossip message with transactions is the borsh form of a list of byte strings.
//!
//! Lengths are checked before anything is decoded, and element counts during decoding. Heights and
//! epochs that are close to overflowing fail to decode.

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
    /// The node's chain. A peer of another chain is disconnected.
    pub chain: ChainRef,
    /// Height of its last durable block.
    pub height: Height,
    /// Hash of that block.
    pub head_hash: Hash,
    /// The node holds every block from this height up.
    pub oldest_held_height: Height,
    /// Epoch that governs the node's next block.
    pub epoch: Epoch,
    /// The epoch in which the node is sealed, that is, has promised to stop voting. The node is
    /// sealed in all earlier epochs too.
    pub sealed_epoch: Option<Epoch>,
    /// Whether the node must not vote from its data volume.
    pub is_unfit_to_vote: bool,
    /// The node's software version, at most [`MAX_VERSION_LEN`] bytes.
    pub software_version: String,
    /// The receiver's highest vote that the sender holds. The receiver checks with it whether it
    /// has lost votes (the amnesia check). This crate does not decode the bytes.
    pub receiver_highest_vote: Option<Bytes>,
    /// The receiver's signed note that it is sealed, if the sender holds one. This crate does not
    /// decode the bytes.
    pub receiver_sealed_note: Option<Bytes>,
}

/// A block with the proof that it is final.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SyncBlock {
    /// The recovery and forced records that took force between the previous block and this block,
    /// in order.
    pub records: Vec<SignedRecord>,
    pub encoded_block: Bytes,
    /// Proof that the block is final.
    pub finality_proof: FinalityProof,
}

impl SyncBlock {
    /// Returns the height of the block, according to its proof.
    pub fn height(&self) -> Height {
        self.finality_proof.height()
    }

    /// Returns the approximate size in bytes.
    pub fn size(&self) -> usize {
        let record_bytes: usize = self.records.iter().map(SignedRecord::size).sum();
        self.encoded_block.len() + self.finality_proof.size() + record_bytes
    }
}

/// Why the bytes that a peer sent are refused.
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

/// Checks that the size or count `found` of the value named `what` does not exceed `max`.
fn check_limit(what: &'static str, found: usize, max: usize) -> Result<(), WireError> {
    if found > max {
        return Err(WireError::TooLarge { what, found, max });
    }
    Ok(())
}

/// Status on the wire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireStatus {
    chain_id: u64,
    #[serde(rename = "genesis")]
    genesis_hash: ByteArray<32>,
    height: Height,
    #[serde(rename = "oldest")]
    oldest_held_height: Height,
    #[serde(rename = "head")]
    head_hash: ByteArray<32>,
    epoch: Epoch,
    #[serde(rename = "sealed")]
    sealed_epoch: Option<Epoch>,
    #[serde(rename = "unfit")]
    is_unfit_to_vote: bool,
    #[serde(rename = "version")]
    software_version: String,
    #[serde(rename = "vote")]
    receiver_highest_vote: Option<ByteBuf>,
    #[serde(rename = "seal")]
    receiver_sealed_note: Option<ByteBuf>,
    /// Whether the sender promises to start an exchange whenever its status changes. It does so
    /// only if it has no other connection to the receiver's key.
    #[serde(rename = "pushes", default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) promises_to_push_changes: bool,
}

impl From<PeerStatus> for WireStatus {
    fn from(status: PeerStatus) -> Self {
        // Truncate the version at a character boundary: the receiver refuses one that is too long.
        let mut version = status.software_version;
        version.truncate(version.floor_char_boundary(MAX_VERSION_LEN));

        Self {
            chain_id: status.chain.id.0,
            genesis_hash: ByteArray::new(status.chain.genesis_hash.0),
            height: status.height,
            oldest_held_height: status.oldest_held_height,
            head_hash: ByteArray::new(status.head_hash.0),
            epoch: status.epoch,
            sealed_epoch: status.sealed_epoch,
            is_unfit_to_vote: status.is_unfit_to_vote,
            software_version: version,
            receiver_highest_vote: status
                .receiver_highest_vote
                .map(|vote| ByteBuf::from(vote.to_vec())),
            receiver_sealed_note: status
                .receiver_sealed_note
                .map(|seal| ByteBuf::from(seal.to_vec())),
            promises_to_push_changes: false,
        }
    }
}

impl TryFrom<WireStatus> for PeerStatus {
    type Error = WireError;

    fn try_from(wire: WireStatus) -> Result<Self, WireError> {
        check_limit("version", wire.software_version.len(), MAX_VERSION_LEN)?;
        if let Some(vote) = &wire.receiver_highest_vote {
            check_limit("vote", vote.len(), MAX_VOTE_BYTES)?;
        }
        if let Some(seal) = &wire.receiver_sealed_note {
            check_limit("seal", seal.len(), MAX_SEAL_BYTES)?;
        }

        Ok(Self {
            chain: ChainRef {
                id: ChainId(wire.chain_id),
                genesis_hash: Hash(wire.genesis_hash.into_array()),
            },
            height: wire.height,
            oldest_held_height: wire.oldest_held_height,
            head_hash: Hash(wire.head_hash.into_array()),
            epoch: wire.epoch,
            sealed_epoch: wire.sealed_epoch,
            is_unfit_to_vote: wire.is_unfit_to_vote,
            software_version: wire.software_version,
            receiver_highest_vote: wire
                .receiver_highest_vote
                .map(|vote| Bytes::from(vote.into_vec())),
            receiver_sealed_note: wire
                .receiver_sealed_note
                .map(|seal| Bytes::from(seal.into_vec())),
        })
    }
}

/// A request for `count` blocks, starting at height `from`. Four fields ask for something else:
///
/// - `locked`: the block with that hash, which is not final.
/// - `receipts`: the receipts of the blocks.
/// - `snapshot`: a part of the state.
/// - `pool`: a page of the transaction pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SyncRequest {
    #[serde(rename = "from")]
    pub(crate) first_height: Height,
    #[serde(rename = "count")]
    pub(crate) block_count: u32,
    #[serde(rename = "locked", default, skip_serializing_if = "Option::is_none")]
    pub(crate) locked_block_hash: Option<ByteArray<32>>,
    #[serde(
        rename = "receipts",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub(crate) wants_receipts: bool,
    #[serde(rename = "snapshot", default, skip_serializing_if = "Option::is_none")]
    pub(crate) state_part_request: Option<ByteBuf>,
    #[serde(rename = "pool", default, skip_serializing_if = "Option::is_none")]
    pub(crate) txpool_page_request: Option<ByteBuf>,
    /// Whether the serving peer may send certificates that it has not verified.
    #[serde(
        rename = "unverified",
        default,
        skip_serializing_if = "std::ops::Not::not"
    )]
    pub(crate) accepts_unverified_certificates: bool,
}

impl SyncRequest {
    /// Asks for blocks of the chain.
    pub(crate) fn blocks(from: Height, count: u32) -> Self {
        Self {
            first_height: from,
            block_count: count,
            locked_block_hash: None,
            wants_receipts: false,
            state_part_request: None,
            txpool_page_request: None,
            accepts_unverified_certificates: false,
        }
    }

    /// Asks for the receipts of blocks.
    pub(crate) fn receipts(from: Height, count: u32) -> Self {
        Self {
            wants_receipts: true,
            ..Self::blocks(from, count)
        }
    }

    /// Asks for a part of the state.
    pub(crate) fn snapshot(request: &[u8]) -> Self {
        Self {
            state_part_request: Some(ByteBuf::from(request)),
            ..Self::blocks(Height(0), 0)
        }
    }

    /// Asks for a page of the transaction pool.
    pub(crate) fn pool(request: &[u8]) -> Self {
        Self {
            txpool_page_request: Some(ByteBuf::from(request)),
            ..Self::blocks(Height(0), 0)
        }
    }

    /// Asks for a block that is not final.
    pub(crate) fn locked(block: Hash) -> Self {
        Self {
            locked_block_hash: Some(ByteArray::new(block.0)),
            ..Self::blocks(Height(0), 0)
        }
    }

    /// Returns how many items a request for `locked`, `receipts` or `snapshot` asks for. A request
    /// for a single item has a count of 0.
    pub(crate) fn items(&self) -> u32 {
        self.block_count.max(1)
    }
}

/// Blocks in order, starting at the requested height. There are fewer than requested if the peer
/// has no more, or if the response would be too large.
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
    #[serde(rename = "records")]
    encoded_epoch_records: Vec<WireBytes>,
    #[serde(rename = "block", with = "cbor_bytes")]
    encoded_block: Bytes,
    #[serde(rename = "proof", with = "cbor_bytes")]
    encoded_finality_proof: Bytes,
}

fn borsh_bytes<T: borsh::BorshSerialize>(value: &T) -> Bytes {
    let bytes = borsh::to_vec(value).expect("writing to a Vec does not fail");
    bytes.into()
}

/// Reads a borsh value of bounded length.
fn borsh_value<T: borsh::BorshDeserialize>(
    what: &'static str,
    bytes: &[u8],
    max_bytes: usize,
) -> Result<T, WireError> {
    check_limit(what, bytes.len(), max_bytes)?;
    borsh::from_slice(bytes).map_err(|error| WireError::Malformed {
        what,
        detail: error.to_string(),
    })
}

impl SyncResponse {
    /// Builds the response to [`SyncRequest::locked_block_hash`], [`SyncRequest::wants_receipts`] or
    /// [`SyncRequest::state_part_request`], which ask for items without proofs.
    pub(crate) fn items(items: impl Iterator<Item = Bytes>) -> Self {
        let without_proof = |block| WireBlock {
            encoded_epoch_records: Vec::new(),
            encoded_block: block,
            encoded_finality_proof: Bytes::new(),
        };
        let blocks = items.map(without_proof).collect();
        Self { blocks }
    }

    /// Returns the items. Fails if there are more than `max_items`, or if `transferred_bytes`, the
    /// size of the whole response on the wire, is more than the items account for.
    pub(crate) fn into_items(
        self,
        max_items: usize,
        transferred_bytes: usize,
    ) -> Result<Vec<Bytes>, WireError> {
        check_limit("count of blocks", self.blocks.len(), max_items)?;
        let items: Vec<Bytes> = self
            .blocks
            .into_iter()
            .map(|wire| wire.encoded_block)
            .collect();

        let content_bytes = items.iter().map(|item| item.len()).sum();
        let max_bytes = super::speed::max_transferred_bytes(content_bytes);
        check_limit("size with padding", transferred_bytes, max_bytes)?;
        Ok(items)
    }
}

impl From<Vec<SyncBlock>> for SyncResponse {
    fn from(blocks: Vec<SyncBlock>) -> Self {
        let blocks = blocks
            .into_iter()
            .map(|block| WireBlock {
                encoded_epoch_records: block
                    .records
                    .iter()
                    .map(|record| WireBytes(borsh_bytes(record)))
                    .collect(),
                encoded_block: block.encoded_block,
                encoded_finality_proof: borsh_bytes(&block.finality_proof),
            })
            .collect();
        Self { blocks }
    }
}

impl TryFrom<SyncResponse> for Vec<SyncBlock> {
    type Error = WireError;

    fn try_from(response: SyncResponse) -> Result<Self, WireError> {
        let decode_record = |bytes: &WireBytes| borsh_value("record", &bytes.0, MAX_RECORD_BYTES);
        let decode_block = |wire: WireBlock| {
            Ok(SyncBlock {
                records: wire
                    .encoded_epoch_records
                    .iter()
                    .map(decode_record)
                    .collect::<Result<_, _>>()?,
                finality_proof: borsh_value(
                    "proof",
                    &wire.encoded_finality_proof,
                    MAX_PROOF_BYTES,
                )?,
                encoded_block: wire.encoded_block,
            })
        };

        response.blocks.into_iter().map(decode_block).collect()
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
    #[serde(rename = "taken")]
    pub(crate) accepted_for_checking_count: u32,
}

/// A byte string.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireBytes(#[serde(with = "cbor_bytes")] pub(crate) Bytes);

/// The size of the little-endian `u32` that borsh writes before a list or a byte string.
const LENGTH_PREFIX_BYTES: usize = 4;

/// Splits transactions into gossip messages of bounded size and count. A transaction too long for a
/// message is left out.
pub(crate) fn encode_transactions(
    transactions: &[Bytes],
    max_bytes: usize,
    max_count: usize,
) -> Vec<Vec<u8>> {
    let mut messages = Vec::new();
    for batch in split_transactions(transactions, max_bytes, max_count) {
        let body_bytes: usize = batch.iter().map(|tx| LENGTH_PREFIX_BYTES + tx.len()).sum();
        let mut message = Vec::with_capacity(LENGTH_PREFIX_BYTES + body_bytes);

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
    let mut batches = Vec::new();
    let mut batch = Vec::new();
    let mut batch_bytes = LENGTH_PREFIX_BYTES;

    for transaction in transactions {
        let transaction_bytes = LENGTH_PREFIX_BYTES + transaction.len();
        let exceeds_any_message = LENGTH_PREFIX_BYTES + transaction_bytes > max_bytes;
        if exceeds_any_message {
            continue;
        }

        let is_batch_full = batch_bytes + transaction_bytes > max_bytes || batch.len() == max_count;
        if is_batch_full {
            batches.push(std::mem::take(&mut batch));
            batch_bytes = LENGTH_PREFIX_BYTES;
        }

        batch_bytes += transaction_bytes;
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
    fn read_length(rest: &mut &[u8]) -> Result<usize, WireError> {
        let (head, tail) = rest
            .split_first_chunk::<LENGTH_PREFIX_BYTES>()
            .ok_or(WireError::CutOff("length"))?;
        *rest = tail;
        Ok(u32::from_le_bytes(*head) as usize)
    }

    check_limit("message", message.len(), max_bytes)?;
    let mut rest = message;
    let count = read_length(&mut rest)?;
    check_limit("count of transactions", count, max_count)?;

    // The count comes from the peer, so reserve no more entries than the message can hold.
    let mut transactions = Vec::with_capacity(count.min(message.len() / LENGTH_PREFIX_BYTES));
    for _ in 0..count {
        let size = read_length(&mut rest)?;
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

/// The result of decoding an inbound request. libp2p does not report requests that fail to decode,
/// so they are delivered as `Bad` requests. Otherwise their senders could not be penalised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InboundRequest<T> {
    Good(T),
    Bad(WireError),
}

/// A CBOR codec with size limits. It returns a malformed request as [`InboundRequest::Bad`], and a
/// malformed response as [`io::ErrorKind::InvalidData`], so that neither looks like a broken
/// connection.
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

/// Reads a stream to its end. The inner error is the peer's fault: it sent more than `max_bytes`.
async fn read_limited<T>(io: &mut T, max_bytes: usize) -> io::Result<Result<Vec<u8>, WireError>>
where
    T: AsyncRead + Unpin + Send,
{
    // Read one byte past the limit, to detect a message that is too large.
    let mut bytes = Vec::new();
    io.take(max_bytes as u64 + 1)
        .read_to_end(&mut bytes)
        .await?;

    if bytes.is_empty() {
        // The other side declined to answer, or went away before it wrote anything.
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    if bytes.len() > max_bytes {
        return Ok(Err(WireError::TooLarge {
            what: "message",
            found: bytes.len(),
            max: max_bytes,
        }));
    }
    Ok(Ok(bytes))
}

fn encode(message: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    ciborium::into_writer(message, &mut bytes).map_err(io::Error::other)?;
    Ok(bytes)
}

/// Decodes a CBOR message. Memory use grows with the bytes that are read, never with a length that
/// the message claims.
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
    type Request = InboundRequest<Request>;
    type Response = Response;

    async fn read_request<T>(
        &mut self,
        _: &StreamProtocol,
        io: &mut T,
    ) -> io::Result<InboundRequest<Request>>
    where
        T: AsyncRead + Unpin + Send,
    {
        let bytes = match read_limited(io, self.max_request_bytes).await? {
            Ok(bytes) => bytes,
            Err(error) => return Ok(InboundRequest::Bad(error)),
        };
        Ok(decode(&bytes).map_or_else(InboundRequest::Bad, InboundRequest::Good))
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
        request: InboundRequest<Request>,
    ) -> io::Result<()>
    where
        T: AsyncWrite + Unpin + Send,
    {
        match request {
            InboundRequest::Good(request) => io.write_all(&encode(&request)?).await,
            InboundRequest::Bad(error) => Err(io::Error::other(error)),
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
