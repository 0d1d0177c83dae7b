use std::assert_matches;

use axolotl_common::{
    CommitCertificate, EpochRecord, KeyPair, Member, NodeId, PublicKey, Round, Signature, VolumeId,
    membership::RecordKind,
    recovery::{Ballot, DraftAcknowledgement, EpochHandover, RegistryStart, StartId},
};
use libp2p::request_response::Codec;
use proptest::prelude::*;

use super::{super::limits::*, *};

fn status() -> PeerStatus {
    PeerStatus {
        chain: ChainRef {
            id: ChainId(1337),
            genesis_hash: Hash([1; 32]),
        },
        height: Height(300),
        oldest_held_height: Height(1),
        head_hash: Hash([2; 32]),
        epoch: Epoch(4),
        sealed_epoch: Some(Epoch(3)),
        is_unfit_to_vote: false,
        software_version: "axolotl/0.1.0".to_owned(),
        receiver_highest_vote: Some(Bytes::from_static(&[9, 8])),
        receiver_sealed_note: Some(Bytes::from_static(&[7])),
    }
}

fn block(height: u64) -> SyncBlock {
    let key = KeyPair::from_seed(&[3; 32]);
    SyncBlock {
        records: Vec::new(),
        encoded_block: Bytes::from(vec![5; 3]),
        finality_proof: FinalityProof::Certificate(CommitCertificate {
            epoch: Epoch(1),
            height: Height(height),
            round: Round(2),
            block_hash: Hash([6; 32]),
            signatures: vec![(key.public(), key.sign(b"vote"))],
        }),
    }
}

/// A record that adopts block 7, with everything in it that the registry puts there but statements.
fn record() -> SignedRecord {
    let (authority, member) = (KeyPair::from_seed(&[4; 32]), KeyPair::from_seed(&[5; 32]));
    let ballot = Ballot {
        opening_registry_run: RegistryStart {
            start_number: 3,
            id: StartId([1; 16]),
        },
        attempt_number: 2,
    };
    let record = EpochRecord {
        number: Epoch(9),
        kind: RecordKind::Recovery,
        predecessor_hash: Hash([8; 32]),
        members: vec![Member {
            node_id: NodeId::numbered(5),
            public_key: member.public(),
            volume_id: VolumeId([5; 16]),
        }],
        starts_after_height: Height(7),
        expiry_height: None,
        lost_epoch_handover: Some(Box::new(EpochHandover {
            ballot,
            seal_statements: Vec::new(),
            base_block_hash: Hash([6; 32]),
            finalizes_locked_base_block: true,
        })),
        ownership: None,
    };
    let chain = status().chain;
    let draft = record.hash(&chain);
    let mut signed = record.sign(&chain, &authority);
    signed.draft_acknowledgements =
        vec![DraftAcknowledgement::new(&chain, ballot, &draft, &member)];
    signed
}

/// An adopted block with records ahead of it.
fn adopted() -> SyncBlock {
    SyncBlock {
        records: vec![record(), record()],
        encoded_block: Bytes::from(vec![5; 3]),
        finality_proof: FinalityProof::Record(Box::new(record())),
    }
}

type Statuses = LimitedCodec<WireStatus, WireStatus>;
type Sync = LimitedCodec<SyncRequest, SyncResponse>;

fn name() -> StreamProtocol {
    StreamProtocol::new("/test")
}

fn statuses() -> Statuses {
    LimitedCodec::new(MAX_STATUS_BYTES, MAX_STATUS_BYTES)
}

fn sync() -> Sync {
    LimitedCodec::new(MAX_SYNC_REQUEST_BYTES, MAX_SYNC_RESPONSE_BYTES)
}

#[tokio::test]
async fn a_status_message_matches_its_golden_bytes() {
    let mut bytes = Vec::new();
    let wire = WireStatus::from(status());
    statuses()
        .write_request(&name(), &mut bytes, InboundRequest::Good(wire.clone()))
        .await
        .unwrap();
    let expected = format!(
        "ab68636861696e5f6964190539{}5820{}6668656967687419012c{}01{}5820{}6565706f636804{}{}{}{}420908{}4107",
        "6767656e65736973",
        "01".repeat(32),
        "666f6c64657374",
        "6468656164",
        "02".repeat(32),
        "667365616c656403",
        "65756e666974f4",
        "6776657273696f6e6d61786f6c6f746c2f302e312e30",
        "64766f7465",
        "647365616c",
    );
    assert_eq!(hex::encode(&bytes), expected);
    let read = statuses()
        .read_request(&name(), &mut bytes.as_slice())
        .await
        .unwrap();
    assert_eq!(read, InboundRequest::Good(wire.clone()));
    assert_eq!(PeerStatus::try_from(wire), Ok(status()));
}

#[tokio::test]
async fn sync_requests_and_responses_match_their_golden_bytes() {
    let mut bytes = Vec::new();
    let request = SyncRequest::blocks(Height(300), 128);
    sync()
        .write_request(&name(), &mut bytes, InboundRequest::Good(request.clone()))
        .await
        .unwrap();
    assert_eq!(hex::encode(&bytes), "a26466726f6d19012c65636f756e741880");
    let read = sync()
        .read_request(&name(), &mut bytes.as_slice())
        .await
        .unwrap();
    assert_eq!(read, InboundRequest::Good(request));

    let mut bytes = Vec::new();
    let response = SyncResponse::from(vec![block(7)]);
    sync()
        .write_response(&name(), &mut bytes, response)
        .await
        .unwrap();
    let (key, signature) = block(7).finality_proof.certificate().unwrap().signatures[0];
    let proof = format!(
        "00{}{}{}{}01000000{}{}",
        "0100000000000000",
        "0700000000000000",
        "02000000",
        "06".repeat(32),
        hex::encode(key.0),
        hex::encode(signature.0),
    );
    let expected = format!(
        "a166626c6f636b7381a265626c6f636b43050505{}5899{proof}",
        "6570726f6f66"
    );
    assert_eq!(hex::encode(&bytes), expected);
    let read = sync()
        .read_response(&name(), &mut bytes.as_slice())
        .await
        .unwrap();
    assert_eq!(Vec::try_from(read), Ok(vec![block(7)]));
}

#[tokio::test]
async fn transaction_messages_match_their_golden_bytes() {
    let message = encode_transactions(
        &[Bytes::from_static(&[1, 2]), Bytes::from_static(&[3])],
        MAX_TRANSACTIONS_MESSAGE_BYTES,
        MAX_TRANSACTIONS_PER_MESSAGE,
    );
    assert_eq!(
        hex::encode(&message[0]),
        "02000000020000000102010000 0003".replace(' ', "")
    );
    let mut codec = LimitedCodec::<TransactionsRequest, TransactionsResponse>::new(1_000, 64);
    let request = TransactionsRequest {
        transactions: vec![WireBytes(Bytes::from_static(&[1, 2]))],
    };
    let mut bytes = Vec::new();
    codec
        .write_request(&name(), &mut bytes, InboundRequest::Good(request.clone()))
        .await
        .unwrap();
    assert_eq!(hex::encode(&bytes), "a16c7472616e73616374696f6e7381420102");
    let read = codec
        .read_request(&name(), &mut bytes.as_slice())
        .await
        .unwrap();
    assert_eq!(read, InboundRequest::Good(request));
    let mut bytes = Vec::new();
    codec
        .write_response(
            &name(),
            &mut bytes,
            TransactionsResponse {
                accepted_for_checking_count: 1,
            },
        )
        .await
        .unwrap();
    assert_eq!(hex::encode(&bytes), "a16574616b656e01");
}

#[tokio::test]
async fn too_long_and_malformed_messages_differ_from_broken_streams() {
    use io::ErrorKind::{InvalidData, UnexpectedEof};
    let kind = |result: io::Result<WireStatus>| result.unwrap_err().kind();
    let long = vec![0; MAX_STATUS_BYTES + 1];
    for bad in [long.as_slice(), &[0xff; 40]] {
        let read = statuses().read_request(&name(), &mut &*bad).await.unwrap();
        assert_matches!(read, InboundRequest::Bad(_));
    }
    let read = statuses().read_request(&name(), &mut [].as_slice()).await;
    assert_eq!(read.unwrap_err().kind(), UnexpectedEof);
    let read = statuses()
        .read_response(&name(), &mut long.as_slice())
        .await;
    assert_eq!(kind(read), InvalidData);
    let read = statuses()
        .read_response(&name(), &mut [0xff; 40].as_slice())
        .await;
    assert_eq!(kind(read), InvalidData);
    let read = statuses().read_response(&name(), &mut [].as_slice()).await;
    assert_eq!(kind(read), UnexpectedEof);
}

#[tokio::test]
async fn a_status_or_a_request_near_overflow_does_not_decode() {
    let most = axolotl_common::ids::MAX_HEIGHT;
    let with = |height, epoch, sealed| {
        WireStatus::from(PeerStatus {
            height: Height(height),
            oldest_held_height: Height(1),
            epoch: Epoch(epoch),
            sealed_epoch: Some(Epoch(sealed)),
            ..status()
        })
    };
    for (wire, good) in [
        (with(most, most, most), true),
        (with(most + 1, 0, 0), false),
        (with(u64::MAX, 0, 0), false),
        (with(0, u64::MAX, 0), false),
        (with(0, 0, u64::MAX), false),
    ] {
        let mut bytes = Vec::new();
        statuses()
            .write_request(&name(), &mut bytes, InboundRequest::Good(wire.clone()))
            .await
            .unwrap();
        let read = statuses()
            .read_request(&name(), &mut bytes.as_slice())
            .await
            .unwrap();
        assert_eq!(read == InboundRequest::Good(wire), good, "{read:?}");
        assert_eq!(matches!(&read, InboundRequest::Bad(_)), !good, "{read:?}");
    }
    let mut bytes = Vec::new();
    let request = SyncRequest::blocks(Height(u64::MAX), 1);
    sync()
        .write_request(&name(), &mut bytes, InboundRequest::Good(request))
        .await
        .unwrap();
    let read = sync()
        .read_request(&name(), &mut bytes.as_slice())
        .await
        .unwrap();
    assert_matches!(read, InboundRequest::Bad(_));
}

#[test]
fn unknown_fields_are_skipped_within_bounds() {
    let with_unknown = |value: &[u8]| {
        let message = [b"\xa2\x65taken\x07\x61x", value].concat();
        decode::<TransactionsResponse>(&message)
    };
    let nested = |opening: u8, depth: usize| [vec![opening; depth], vec![0]].concat();
    let (list, tag) = (0x81, 0xc6);
    assert_eq!(
        with_unknown(&nested(list, 100)),
        Ok(TransactionsResponse {
            accepted_for_checking_count: 7
        })
    );
    assert!(with_unknown(&nested(list, MAX_CBOR_DEPTH)).is_err());
    assert!(with_unknown(&nested(tag, 1 << 20)).is_err());
    // Bytes, text, a list and a map that each claim 2^62 elements.
    for major in [0x5b, 0x7b, 0x9b, 0xbb] {
        let claim = [major, 0x40, 0, 0, 0, 0, 0, 0, 0];
        assert!(with_unknown(&claim).is_err());
        assert!(decode::<WireBytes>(&claim).is_err());
    }
}

#[tokio::test]
async fn lists_longer_than_their_bound_are_refused() {
    // 0x9a: a list with a length of four bytes; its elements are one byte each, and no blocks.
    let mut bytes = hex::decode("a166626c6f636b739a00100000").unwrap();
    bytes.extend_from_slice(&[0xa0; 1 << 20]);
    assert!(
        sync()
            .read_response(&name(), &mut bytes.as_slice())
            .await
            .is_err()
    );
    let wire = SyncResponse::from(vec![block(1); MAX_SYNC_BLOCKS + 1]);
    let mut bytes = Vec::new();
    sync()
        .write_response(&name(), &mut bytes, wire)
        .await
        .unwrap();
    let error = sync()
        .read_response(&name(), &mut bytes.as_slice())
        .await
        .unwrap_err();
    assert!(error.to_string().contains("at most 512"), "{error}");
}

#[test]
fn a_long_version_is_cut_by_the_sender_and_refused_by_the_receiver() {
    let long = PeerStatus {
        software_version: "ä".repeat(MAX_VERSION_LEN),
        ..status()
    };
    let mut wire = WireStatus::from(long);
    assert_eq!(wire.software_version.len(), MAX_VERSION_LEN);
    assert!(PeerStatus::try_from(wire.clone()).is_ok());
    wire.software_version.push('x');
    assert_matches!(
        PeerStatus::try_from(wire.clone()),
        Err(WireError::TooLarge { .. })
    );
    wire.software_version.clear();
    wire.receiver_highest_vote = Some(ByteBuf::from(vec![0; MAX_VOTE_BYTES + 1]));
    assert_matches!(PeerStatus::try_from(wire), Err(WireError::TooLarge { .. }));
}

#[test]
fn proofs_and_records_are_bounded_and_checked() {
    let with = |records: Vec<Vec<u8>>, proof: Vec<u8>| {
        let wire = WireBlock {
            encoded_epoch_records: records
                .into_iter()
                .map(|record| WireBytes(record.into()))
                .collect(),
            encoded_block: Bytes::new(),
            encoded_finality_proof: proof.into(),
        };
        Vec::<SyncBlock>::try_from(SyncResponse { blocks: vec![wire] })
    };
    let good = borsh::to_vec(&block(1).finality_proof).unwrap();
    assert!(with(Vec::new(), good.clone()).is_ok());
    for long in [
        with(Vec::new(), vec![0; MAX_PROOF_BYTES + 1]),
        with(vec![vec![0; MAX_RECORD_BYTES + 1]], good.clone()),
    ] {
        assert_matches!(long, Err(WireError::TooLarge { .. }));
    }
    for bad in [vec![], vec![0], vec![1; 200], vec![0xff; 100]] {
        let as_record = with(vec![bad.clone()], good.clone());
        for read in [with(Vec::new(), bad), as_record] {
            assert_matches!(read, Err(WireError::Malformed { .. }));
        }
    }
    let most = CommitCertificate {
        signatures: vec![
            (PublicKey([0; 32]), Signature([0; 64]));
            axolotl_common::membership::MAX_MEMBERS
        ],
        ..block(1).finality_proof.certificate().unwrap().clone()
    };
    let wire = SyncResponse::from(vec![SyncBlock {
        finality_proof: most.into(),
        ..block(1)
    }]);
    assert!(
        Vec::<SyncBlock>::try_from(wire).is_ok(),
        "the largest certificate fits"
    );
}

#[tokio::test]
async fn a_sync_response_with_a_block_finalised_by_a_recovery_matches_its_golden_bytes() {
    let mut bytes = Vec::new();
    sync()
        .write_response(&name(), &mut bytes, SyncResponse::from(vec![adopted()]))
        .await
        .unwrap();
    let record = borsh::to_vec(&record()).unwrap();
    let length = record.len();
    assert!(length > 0xff, "two bytes of length in what follows");
    let record = hex::encode(&record);
    let expected = format!(
        "a166626c6f636b7381a3{}8259{length:04x}{record}59{length:04x}{record}{}43050505{}59{:04x}01{record}",
        "677265636f726473",
        "65626c6f636b",
        "6570726f6f66",
        length + 1,
    );
    assert_eq!(hex::encode(&bytes), expected);
    let read = sync()
        .read_response(&name(), &mut bytes.as_slice())
        .await
        .unwrap();
    assert_eq!(Vec::try_from(read), Ok(vec![adopted()]));
    assert_eq!(adopted().height(), Height(7));
    let wire = SyncResponse::from(vec![SyncBlock {
        records: vec![self::record(); MAX_SYNC_RECORDS + 1],
        ..adopted()
    }]);
    let mut bytes = Vec::new();
    sync()
        .write_response(&name(), &mut bytes, wire)
        .await
        .unwrap();
    let refused = sync().read_response(&name(), &mut bytes.as_slice()).await;
    assert!(refused.is_err(), "too many records");
}

#[test]
fn batches_of_transactions_are_bounded() {
    let sizes = [10usize, 400, 90, 90, 3, 2_000, 1];
    let transactions: Vec<_> = sizes
        .iter()
        .map(|size| Bytes::from(vec![1; *size]))
        .collect();
    let messages = encode_transactions(&transactions, 500, 2);
    let decoded: Vec<_> = messages
        .iter()
        .map(|message| decode_transactions(message, 500, 2).unwrap())
        .map(|batch| batch.iter().map(|tx| tx.len()).collect::<Vec<_>>())
        .collect();
    assert_eq!(
        decoded,
        [vec![10, 400], vec![90, 90], vec![3, 1]],
        "2,000 is left out"
    );
    assert!(encode_transactions(&[], 500, 2).is_empty());
    let error = |bytes: &[u8]| decode_transactions(bytes, 500, 2).unwrap_err();
    assert_matches!(error(&[0; 501]), WireError::TooLarge { .. });
    assert_matches!(error(&[3, 0, 0, 0]), WireError::TooLarge { .. });
    for bad in [
        "",
        "01",
        "01000000",
        "01000000ffffffff",
        "0100000002000000aa",
        "00000000aa",
    ] {
        let bytes = hex::decode(bad).unwrap();
        assert!(
            matches!(
                error(&bytes),
                WireError::CutOff(_) | WireError::TrailingBytes
            ),
            "{bad}"
        );
    }
}

proptest! {
    #[test]
    fn transactions_survive_the_wire(
        list in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..200), 0..50),
        max_bytes in 300..2_000usize,
        max_count in 1..20usize,
    ) {
        let list: Vec<Bytes> = list.into_iter().map(Bytes::from).collect();
        let mut read = Vec::new();
        for message in encode_transactions(&list, max_bytes, max_count) {
            read.extend(decode_transactions(&message, max_bytes, max_count).unwrap());
        }
        prop_assert_eq!(read, list);
    }

    /// A flipped bit is rejected or gives another value, and never causes a panic.
    #[test]
    fn a_damaged_record_never_decodes_to_the_original(at in any::<prop::sample::Index>(), bit in 0..8u8) {
        let proof = FinalityProof::Record(Box::new(record()));
        let mut bytes = borsh::to_vec(&proof).unwrap();
        let at = at.index(bytes.len());
        bytes[at] ^= 1 << bit;
        prop_assert_ne!(borsh::from_slice::<FinalityProof>(&bytes).ok(), Some(proof));
    }

    #[test]
    fn garbage_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
        let _ = decode_transactions(&bytes, 1_000, 100);
        let _ = borsh::from_slice::<FinalityProof>(&bytes);
        let _ = borsh::from_slice::<SignedRecord>(&bytes);
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let _ = statuses().read_request(&name(), &mut bytes.as_slice()).await;
            let _ = sync().read_response(&name(), &mut bytes.as_slice()).await;
            let _ = sync().read_request(&name(), &mut bytes.as_slice()).await;
        });
    }
}
