//! Entry points for fuzzing the decoders of what peers send. Only `tests/decoders` uses them.
//!
//! Each decoder takes the bytes of one message, and returns the message encoded again, or `None` if
//! the bytes are refused. The `encode_*` functions build valid samples.

use alloy_primitives::Bytes;
use axolotl_common::PublicKey;
use futures::FutureExt;
use libp2p::{StreamProtocol, request_response::Codec};

use super::{
    book::Book,
    codec::{
        InboundRequest, LimitedCodec, PeerStatus, SyncBlock, SyncRequest, SyncResponse,
        TransactionsRequest, TransactionsResponse, WireStatus, decode_transactions,
        encode_transactions,
    },
    limits::{
        MAX_STATUS_BYTES, MAX_SYNC_REQUEST_BYTES, MAX_SYNC_RESPONSE_BYTES,
        MAX_TRANSACTIONS_MESSAGE_BYTES, MAX_TRANSACTIONS_PER_MESSAGE,
    },
};

static PROTOCOL: StreamProtocol = StreamProtocol::new("/fuzzing");

/// Decodes a request, passes it through `check`, and encodes the result.
fn round_trip_request<Request, Response>(
    max_bytes: usize,
    mut bytes: &[u8],
    check: impl FnOnce(Request) -> Option<Request>,
) -> Option<Vec<u8>>
where
    LimitedCodec<Request, Response>:
        Codec<Protocol = StreamProtocol, Request = InboundRequest<Request>, Response = Response>,
{
    let mut codec = LimitedCodec::<Request, Response>::new(max_bytes, max_bytes);

    // I/O on memory never waits, so the codec's futures are ready at once.
    let decoded = codec.read_request(&PROTOCOL, &mut bytes).now_or_never()?;
    let Ok(InboundRequest::Good(request)) = decoded else {
        return None;
    };
    let request = InboundRequest::Good(check(request)?);

    let mut encoded = Vec::new();
    codec
        .write_request(&PROTOCOL, &mut encoded, request)
        .now_or_never()?
        .ok()?;
    Some(encoded)
}

/// Decodes a response, passes it through `check`, and encodes the result.
fn round_trip_response<Request, Response>(
    max_bytes: usize,
    mut bytes: &[u8],
    check: impl FnOnce(Response) -> Option<Response>,
) -> Option<Vec<u8>>
where
    LimitedCodec<Request, Response>:
        Codec<Protocol = StreamProtocol, Request = InboundRequest<Request>, Response = Response>,
{
    let mut codec = LimitedCodec::<Request, Response>::new(max_bytes, max_bytes);

    let decoded = codec.read_response(&PROTOCOL, &mut bytes).now_or_never()?;
    let response = check(decoded.ok()?)?;

    let mut encoded = Vec::new();
    codec
        .write_response(&PROTOCOL, &mut encoded, response)
        .now_or_never()?
        .ok()?;
    Some(encoded)
}

/// Round-trips a status.
pub fn status(bytes: &[u8]) -> Option<Vec<u8>> {
    round_trip_request::<WireStatus, WireStatus>(MAX_STATUS_BYTES, bytes, |wire| {
        Some(PeerStatus::try_from(wire).ok()?.into())
    })
}

/// Encodes a sample status.
pub fn encode_status(status: PeerStatus) -> Vec<u8> {
    encode::<WireStatus, WireStatus>(status.into())
}

/// Round-trips a request for blocks, or for one item.
pub fn sync_request(bytes: &[u8]) -> Option<Vec<u8>> {
    round_trip_request::<SyncRequest, SyncResponse>(MAX_SYNC_REQUEST_BYTES, bytes, Some)
}

/// Encodes a sample request for blocks.
pub fn encode_sync_request(from: axolotl_common::Height, count: u32) -> Vec<u8> {
    encode::<SyncRequest, SyncResponse>(SyncRequest::blocks(from, count))
}

/// Round-trips a response that holds blocks with their proofs.
pub fn sync_response(bytes: &[u8]) -> Option<Vec<u8>> {
    round_trip_response::<SyncRequest, SyncResponse>(MAX_SYNC_RESPONSE_BYTES, bytes, |wire| {
        Some(Vec::<SyncBlock>::try_from(wire).ok()?.into())
    })
}

/// Encodes a sample response with blocks.
pub fn encode_sync_response(blocks: Vec<SyncBlock>) -> Vec<u8> {
    encode::<SyncResponse, SyncResponse>(blocks.into())
}

/// Round-trips a request that sends transactions to one peer.
pub fn transactions_request(bytes: &[u8]) -> Option<Vec<u8>> {
    let max_bytes = MAX_TRANSACTIONS_MESSAGE_BYTES;
    round_trip_request::<TransactionsRequest, TransactionsResponse>(max_bytes, bytes, Some)
}

/// Round-trips the response to a request with transactions.
pub fn transactions_response(bytes: &[u8]) -> Option<Vec<u8>> {
    round_trip_response::<TransactionsRequest, TransactionsResponse>(64, bytes, Some)
}

/// Round-trips a gossip message with transactions.
pub fn gossiped_transactions(bytes: &[u8]) -> Option<Vec<u8>> {
    let transactions = decode_transactions(
        bytes,
        MAX_TRANSACTIONS_MESSAGE_BYTES,
        MAX_TRANSACTIONS_PER_MESSAGE,
    )
    .ok()?;
    Some(encode_gossiped_transactions(&transactions))
}

/// Encodes a sample gossip message with transactions.
pub fn encode_gossiped_transactions(transactions: &[Bytes]) -> Vec<u8> {
    let messages = encode_transactions(
        transactions,
        MAX_TRANSACTIONS_MESSAGE_BYTES,
        MAX_TRANSACTIONS_PER_MESSAGE,
    );

    // An empty list yields no message, so encode it here: a count of zero.
    messages.into_iter().next().unwrap_or_else(|| vec![0; 4])
}

/// Round-trips the peer book, the file with the addresses of peers.
pub fn peer_book(bytes: &[u8]) -> Option<Vec<u8>> {
    serde_json::to_vec(&Book::parse(bytes).ok()?).ok()
}

/// Encodes a sample peer book.
pub fn encode_peer_book(key: PublicKey, address: &str) -> Vec<u8> {
    let peer = super::book::BookPeer {
        public_key: key,
        addresses: vec![address.to_owned()],
        last_connected_unix_s: 1,
    };
    serde_json::to_vec(&Book::new(vec![peer])).unwrap_or_default()
}

fn encode<Request, Response>(request: Request) -> Vec<u8>
where
    LimitedCodec<Request, Response>:
        Codec<Protocol = StreamProtocol, Request = InboundRequest<Request>, Response = Response>,
{
    // The size limits apply only to reading.
    let mut codec = LimitedCodec::<Request, Response>::new(0, 0);

    let mut encoded = Vec::new();
    codec
        .write_request(&PROTOCOL, &mut encoded, InboundRequest::Good(request))
        .now_or_never()
        .and_then(Result::ok)
        .unwrap_or_default();
    encoded
}
