//! The gossip message that carries an epoch record.
//!
//! A message is the Borsh encoding of a copy number and of the record, in the form of the EIP-7685
//! request that a block would carry. Gossip relays the same bytes only once, so a node that repeats
//! a record changes the copy number.

use axolotl_common::SignedRecord;
use axolotl_ledger::block::{PARAMS_REQUEST_TYPE, decode_record, encode_record};
use axolotl_network::limits::MAX_RECORD_BYTES;

/// The request types that are reserved for the records of newer releases. Any other unknown type is
/// garbage. On a chain with owners, records of every kind use the first of these types.
const NEWER_RELEASE_REQUEST_TYPES: std::ops::RangeInclusive<u8> = PARAMS_REQUEST_TYPE + 1..=0xaf;

#[derive(Clone, Debug, PartialEq, Eq, borsh::BorshSerialize, borsh::BorshDeserialize)]
struct GossipedRecordMessage {
    gossip_dedup_nonce: u64,
    encoded_request: Vec<u8>,
}

/// Encodes a gossip message.
pub fn encode_message(copy: u64, record: &SignedRecord) -> Vec<u8> {
    let message = GossipedRecordMessage {
        gossip_dedup_nonce: copy,
        encoded_request: encode_record(record).to_vec(),
    };
    borsh::to_vec(&message).expect("writing to a Vec does not fail")
}

/// Returns the record in a gossip message, or `None` if the bytes hold no record that this release
/// can decode.
pub fn decode_message(bytes: &[u8]) -> Option<SignedRecord> {
    let message: GossipedRecordMessage = borsh::from_slice(bytes).ok()?;
    if message.encoded_request.len() > MAX_RECORD_BYTES {
        return None;
    }
    decode_record(&message.encoded_request)
}

/// Returns whether a gossip message carries a record of a newer release. The sender of such a
/// message is not at fault, although this release cannot decode the record.
pub fn is_of_newer_release(bytes: &[u8]) -> bool {
    let message: Option<GossipedRecordMessage> = borsh::from_slice(bytes).ok();
    let request_type = message.and_then(|message| message.encoded_request.first().copied());
    request_type.is_some_and(|request_type| NEWER_RELEASE_REQUEST_TYPES.contains(&request_type))
}

#[cfg(test)]
mod tests {
    use axolotl_test_chain::{authority, spec};

    use super::*;

    #[test]
    fn a_gossiped_epoch_record_round_trips_and_malformed_or_newer_formats_do_not_decode() {
        let (spec, _) = spec(1_000);
        let record = spec
            .genesis
            .first_epoch_record()
            .sign(&spec.chain, &authority());

        let (one, two) = (encode_message(1, &record), encode_message(2, &record));
        assert_ne!(one, two, "a copy must differ to be passed on again");
        assert_eq!(decode_message(&one), Some(record.clone()));
        assert_eq!(decode_message(&two), Some(record));

        assert_eq!(decode_message(&one[..one.len() - 1]), None);
        assert_eq!(decode_message(&[one, vec![0]].concat()), None);
        assert_eq!(decode_message(&[]), None);

        let with = |request: &[u8]| {
            let request = request.to_vec();
            borsh::to_vec(&GossipedRecordMessage {
                gossip_dedup_nonce: 1,
                encoded_request: request,
            })
            .unwrap()
        };
        let table: [(&[u8], bool); 5] = [
            (b"request", false),
            (&[0xa1, 1], false),
            (&[0xa2, 1], false),
            (&[0xa3, 1], false),
            (&[0xaf], true),
        ];
        for (request, is_newer) in table {
            let message = with(request);
            assert_eq!(decode_message(&message), None, "{request:?}");
            assert_eq!(is_of_newer_release(&message), is_newer, "{request:?}");
        }
    }
}
