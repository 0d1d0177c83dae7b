//! The three parts of an encoded block, before any transaction is decoded.

use alloy_consensus::Header;
use alloy_eips::eip7685::EMPTY_REQUESTS_HASH;
use alloy_primitives::Bytes;
use alloy_rlp::{Decodable, Header as RlpHeader};
use alloy_trie::root::ordered_trie_root_encoded;

use crate::block::{
    BlockError, MAX_ENCODED_BYTES, MAX_REQUESTS, MIN_TRANSACTION_BYTES, requests_hash,
};

/// An encoded block, split into its header, transactions and requests.
pub(crate) struct SplitBlock<'a> {
    pub(crate) header: Header,
    /// EIP-2718 encodings.
    pub(crate) encoded_transactions: Vec<&'a [u8]>,
    /// EIP-7685 requests.
    pub(crate) requests: Vec<Bytes>,
}

impl<'a> SplitBlock<'a> {
    /// Splits bytes that must hold exactly one block.
    pub(crate) fn read(bytes: &'a [u8]) -> Result<Self, BlockError> {
        if bytes.len() > MAX_ENCODED_BYTES {
            return Err(BlockError::TooLong(bytes.len()));
        }

        let mut rest = bytes;
        let mut body = RlpHeader::decode_bytes(&mut rest, true)?;
        if !rest.is_empty() {
            return Err(BlockError::TrailingBytes);
        }

        let header_onwards = body;
        let header = Header::decode(&mut body)?;
        // Require the canonical encoding. Otherwise different bytes could have the same block hash.
        let raw_header = &header_onwards[..header_onwards.len() - body.len()];
        if alloy_rlp::encode(&header) != raw_header {
            return Err(BlockError::HeaderEncoding);
        }

        let mut list = RlpHeader::decode_bytes(&mut body, true)?;
        let mut transactions = Vec::new();
        while !list.is_empty() {
            let raw = RlpHeader::decode_bytes(&mut list, false)?;
            if raw.len() < MIN_TRANSACTION_BYTES {
                return Err(BlockError::ShortTransaction(raw.len()));
            }
            transactions.push(raw);
        }

        let mut list = RlpHeader::decode_bytes(&mut body, true)?;
        let mut requests = Vec::new();
        while !list.is_empty() {
            if requests.len() == MAX_REQUESTS {
                return Err(BlockError::TooManyRequests);
            }
            let request = RlpHeader::decode_bytes(&mut list, false)?;
            if request.len() <= 1 {
                return Err(BlockError::EmptyRequest);
            }
            requests.push(Bytes::copy_from_slice(request));
        }

        if !body.is_empty() {
            return Err(BlockError::TooManyParts);
        }
        Ok(Self {
            header,
            encoded_transactions: transactions,
            requests,
        })
    }
}

/// Reads the header of an encoded block and checks that it commits to the body, without decoding a
/// transaction or executing anything. This shows that bytes which came with a signed hash are that
/// block's, whichever peer relayed them.
///
/// # Errors
/// When the bytes are not exactly one block, or the header commits to another body.
pub fn read_header(bytes: &[u8]) -> Result<Header, BlockError> {
    let parts = SplitBlock::read(bytes)?;
    let commits_to_body = parts.header.transactions_root
        == ordered_trie_root_encoded(&parts.encoded_transactions)
        && parts.header.requests_hash.unwrap_or(EMPTY_REQUESTS_HASH)
            == requests_hash(&parts.requests);
    if commits_to_body {
        Ok(parts.header)
    } else {
        Err(BlockError::OtherBody)
    }
}

/// Reads the header of an encoded block without checking that it commits to the body. Use this for
/// a block that is executed next, since execution compares everything.
///
/// # Errors
/// When the bytes are not exactly one block.
pub fn peek_header(bytes: &[u8]) -> Result<Header, BlockError> {
    Ok(SplitBlock::read(bytes)?.header)
}

/// Returns the planned record that an encoded block carries, without executing the block.
pub fn read_planned_record(bytes: &[u8]) -> Option<axolotl_common::SignedRecord> {
    let parts = SplitBlock::read(bytes).ok()?;
    parts
        .requests
        .iter()
        .filter_map(|request| crate::block::decode_record(request))
        .find(|signed| signed.record.kind.is_planned())
}
