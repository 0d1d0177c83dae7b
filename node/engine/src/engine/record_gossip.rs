//! Gossip of epoch records.
//!
//! A gossip message is the borsh form of a copy number and the EIP-7685 request as a block carries
//! it. The copy number makes it possible to send the same record again: gossip relays equal bytes
//! only once.

use axolotl_common::SignedRecord;
use axolotl_ledger::block::{PARAMS_REQUEST_TYPE, decode_record, encode_record};
use axolotl_network::limits::MAX_RECORD_BYTES;

/// Types of requests with records of newer releases; other types are garbage. An owned chain's records all share the first of
/// these types, whatever their kind.
const NEWER_TYPES: std::ops::RangeInclusive<u8> = PARAMS_REQUEST_TYPE + 1..=0xaf;

#[derive(Clone, Debug, PartialEq, Eq, borsh::BorshSerialize, borsh::BorshDeserialize)]
struct RecordMessage {
    copy: u64,
    request: Vec<u8>,
}

/// Encodes a gossip message.
pub fn encode_message(copy: u64, record: &SignedRecord) -> Vec<u8> {
    let message = RecordMessage {
        copy,
        request: encode_record(record).to_vec(),
    };
    borsh::to_vec(&message).expect("writing to a Vec does not fail")
}

/// Returns the record in a gossip message; `None` when the bytes are none.
pub fn decode_message(bytes: &[u8]) -> Option<SignedRecord> {
    let message: RecordMessage = borsh::from_slice(bytes).ok()?;
    let request = Some(message.request).filter(|request| request.len() <= MAX_RECORD_BYTES)?;
    decode_record(&request)
}

/// Whether a gossip message carries a record of a newer release: its sender is at no fault.
pub fn is_of_newer_release(bytes: &[u8]) -> bool {
    let message: Option<RecordMessage> = borsh::from_slice(bytes).ok();
    let kind = message.and_then(|message| message.request.first().copied());
    kind.is_some_and(|kind| NEWER_TYPES.contains(&kind))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_chain::{authority, spec};

    #[test]
    fn a_message_carries_a_record_and_garbage_none() {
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
            borsh::to_vec(&RecordMessage { copy: 1, request }).unwrap()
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
