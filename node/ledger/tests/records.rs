//! The records that blocks may carry, or must.

use std::assert_matches;

use alloy_primitives::{Address, Bytes, TxKind};
use axolotl_common::{
    ApprovableDecision, Approval, Epoch, EpochRecord, Hash, Height, KeyPair, SignedRecord,
    ValidatorSet,
    membership::RecordKind,
    owners::FoundingOwner,
    recovery::{Ballot, DraftAcknowledgement, EpochHandover, RegistryStart, StartId},
};
use axolotl_ledger::{
    Block, BlockAttributes,
    block::{BlockError, encode_record},
    read_header,
};
use axolotl_test_ledger::*;

const HERE: TxKind = TxKind::Call(Address::repeat_byte(0x11));

fn record(chain: &TestChain) -> EpochRecord {
    EpochRecord {
        number: Epoch(3),
        kind: RecordKind::Planned,
        predecessor_hash: chain.validators.record_hash(),
        members: (2..=5).map(member).collect(),
        starts_after_height: Height(0),
        expiry_height: Some(Height(2)),
        lost_epoch_handover: None,
        ownership: chain.validators.ownership().cloned().map(Box::new),
    }
}

#[test]
fn a_block_carries_at_most_one_record_for_the_next_epoch() {
    let chain = TestChain::new(&[]);
    let signed = record(&chain).sign(&chain.spec.chain, &authority());
    let attributes = BlockAttributes {
        requests: vec![encode_record(&signed), encode_record(&signed)],
        ..chain.attributes()
    };
    let built = chain.build_with(attributes, &mut Queue::default()).unwrap();
    assert_eq!(built.block.requests.len(), 1);
    assert_eq!(built.block.record(), Some(signed));
    let received = Block::decode(&built.encoded_block, chain.spec.chain.id, &|_| None).unwrap();
    assert_same(&built, &chain.execute(received).unwrap());
    // Two are refused when another puts them in.
    let mut requests = built.block.requests.clone();
    requests.push(requests[0].clone());
    let mut header = built.block.header.clone();
    header.requests_hash = Some(axolotl_ledger::block::requests_hash(&requests));
    let error = chain
        .execute(Block::new(header, Vec::new(), requests))
        .unwrap_err();
    assert!(error.to_string().contains("2 requests"), "{error}");
}

#[test]
fn an_invalid_or_inapplicable_record_is_refused() {
    let chain = TestChain::new(&[]);
    let spec = &chain.spec;
    let change = |f: &dyn Fn(&mut EpochRecord)| {
        let mut record = record(&chain);
        f(&mut record);
        encode_record(&record.sign(&spec.chain, &authority()))
    };
    let by_another =
        record(&chain).sign(&spec.chain, &axolotl_common::KeyPair::from_seed(&[1; 32]));
    let cases: [(Bytes, &str); 10] = [
        (change(&|r| r.kind = RecordKind::Recovery), "only planned"),
        (change(&|r| r.predecessor_hash = Hash([1; 32])), "succeeds"),
        (change(&|r| r.number = Epoch(0)), "does not come after"),
        (change(&|r| r.number = Epoch(5_000)), "more than 1024"),
        (change(&|r| r.expiry_height = Some(Height(1))), "expired"),
        (change(&|r| r.members.clear()), "0 members"),
        (change(&|r| r.members[1] = r.members[0].clone()), "shares"),
        (encode_record(&by_another), "not signed by the authority"),
        (Bytes::from_static(&[0xa1]), "not an epoch record"),
        (Bytes::from_static(&[0x00, 1, 2]), "not an epoch record"),
    ];
    for (request, why) in cases {
        // The builder leaves it out ...
        let attributes = BlockAttributes {
            requests: vec![request.clone()],
            ..chain.attributes()
        };
        let built = chain.build_with(attributes, &mut Queue::default()).unwrap();
        assert_eq!(built.block.requests, Vec::<Bytes>::new(), "{why}");
        // ... and a validator refuses a block with it.
        let mut header = built.block.header.clone();
        let requests = vec![request];
        header.requests_hash = Some(axolotl_ledger::block::requests_hash(&requests));
        let error = chain
            .execute(Block::new(header, Vec::new(), requests))
            .unwrap_err();
        assert!(error.to_string().contains(why), "{why}: {error}");
    }
}

/// A record by which epoch 5 of members 1, 2, 5 and 6 succeeds this chain's; with acknowledgements.
fn recovery(chain: &TestChain, kind: RecordKind, by: &[u8]) -> SignedRecord {
    let ballot = Ballot {
        opening_registry_run: RegistryStart {
            start_number: 1,
            id: StartId([1; 16]),
        },
        attempt_number: 1,
    };
    let record = EpochRecord {
        number: Epoch(5),
        kind,
        members: [1, 2, 5, 6].map(member).to_vec(),
        expiry_height: None,
        lost_epoch_handover: Some(Box::new(EpochHandover {
            ballot,
            seal_statements: Vec::new(),
            base_block_hash: Hash(chain.hash.0),
            finalizes_locked_base_block: false,
        })),
        ..record(chain)
    };
    let name = &chain.spec.chain;
    let draft = record.hash(name);
    let mut signed = record.sign(name, &authority());
    let acknowledge = |i: &u8| {
        let key = axolotl_common::KeyPair::from_seed(&[*i; 32]);
        DraftAcknowledgement::new(name, ballot, &draft, &key)
    };
    signed.draft_acknowledgements = by.iter().map(acknowledge).collect();
    signed
}

/// The chain when this record has taken force.
fn under(mut chain: TestChain, signed: SignedRecord) -> TestChain {
    let set = ValidatorSet::new(&chain.spec.chain, &signed.record, chain.validators.rule());
    let succeeded = std::mem::replace(&mut chain.validators, set);
    chain.due = Some((signed, succeeded));
    chain
}

#[test]
fn the_first_block_of_a_recovery_epoch_carries_its_record() {
    for kind in [RecordKind::Recovery, RecordKind::Forced] {
        let chain = TestChain::new(&[]);
        let planned = record(&chain).sign(&chain.spec.chain, &authority());
        let good = recovery(&chain, kind.clone(), &[1, 2, 5]);
        let chain = under(chain, good.clone());
        // Whatever its builder offers.
        let attributes = BlockAttributes {
            requests: vec![encode_record(&planned)],
            ..chain.attributes()
        };
        let built = chain.build_with(attributes, &mut Queue::default()).unwrap();
        assert_eq!(built.block.record(), Some(good.clone()));
        let received = Block::decode(&built.encoded_block, chain.spec.chain.id, &|_| None).unwrap();
        assert_same(&built, &chain.execute(received).unwrap());

        let with = |requests: Vec<Bytes>| {
            let mut header = built.block.header.clone();
            header.requests_hash = Some(axolotl_ledger::block::requests_hash(&requests));
            chain.execute(Block::new(header, Vec::new(), requests))
        };
        // Another node may know it with other acknowledgements, if they are enough.
        let elsewhere = TestChain::new(&[]);
        let others = |by: &[u8]| encode_record(&recovery(&elsewhere, kind.clone(), by));
        with(vec![others(&[1, 2, 6])]).unwrap();
        let mut another = good.clone();
        another.record.number = Epoch(6);
        let forged = {
            let mut forged = good.clone();
            forged.authority_signature = planned.authority_signature;
            forged
        };
        // After an operator accepted a loss one old member is enough.
        let too_few = match kind {
            RecordKind::Forced => [5, 6, 7],
            _ => [1, 5, 6],
        };
        let cases = [
            (Vec::new(), "lacks its record"),
            (vec![others(&too_few)], "staged by"),
            (vec![encode_record(&planned)], "another record"),
            (vec![encode_record(&another)], "another record"),
            (vec![encode_record(&forged)], "not signed by the authority"),
            (vec![Bytes::from_static(&[0xa1, 7])], "not an epoch record"),
            (
                vec![encode_record(&good), encode_record(&planned)],
                "2 requests",
            ),
        ];
        for (requests, why) in cases {
            let error = with(requests).unwrap_err();
            assert!(error.to_string().contains(why), "{why}: {error}");
        }
    }
}

#[test]
fn the_first_block_of_a_forced_or_restarted_epoch_keeps_the_owners_consent() {
    let owner = |i: u8| KeyPair::from_seed(&[100 + i; 32]);
    let founder = |i: u8| FoundingOwner {
        name: format!("org{i}").parse().unwrap(),
        key: owner(i).public(),
        validators: vec![member(i).public_key],
    };
    let mut document = genesis(&[]);
    document["axolotl"]["owners"] = serde_json::to_value([1, 2, 3, 4].map(founder)).unwrap();
    for (kind, why) in [
        (RecordKind::Forced, "too few owners accepted"),
        (RecordKind::Restart, "the owners of 3 seats must approve"),
    ] {
        let chain = TestChain::of(document.clone());
        let name = chain.spec.chain;
        let mut signed = recovery(&chain, kind, &[1, 2, 5]);
        let decision = match signed.record.kind {
            RecordKind::Forced => ApprovableDecision::DataLoss {
                lost_epoch: Epoch(0),
            },
            _ => ApprovableDecision::Record {
                hash: signed.record.hash(&name),
            },
        };
        let approve = |i: u8| Approval::new(&name, &decision, &owner(i));
        signed.approvals = [1, 2, 3].map(approve).to_vec();
        let chain = under(chain, signed.clone());
        let built = chain.build(&mut Queue::default());
        let with = |owners: [u8; 3]| {
            let requests = vec![encode_record(&SignedRecord {
                approvals: owners.map(approve).to_vec(),
                ..signed.clone()
            })];
            let mut header = built.block.header.clone();
            header.requests_hash = Some(axolotl_ledger::block::requests_hash(&requests));
            chain.execute(Block::new(header, Vec::new(), requests))
        };
        // Other owners than those whom this node knows will do.
        with([2, 3, 4]).unwrap();
        let error = with([1, 1, 2]).unwrap_err();
        assert!(error.to_string().contains(why), "{why}: {error}");
    }
}

#[test]
fn a_record_takes_no_room_from_transactions() {
    let mut chain = TestChain::of({
        let mut document = genesis(&[]);
        document["axolotl"]["maxBlockBytes"] = (64 << 10).into();
        document
    });
    let txs: Vec<_> = (0..6)
        .map(|_| chain.tx(0, HERE, 0, Bytes::from(vec![1; 9_000]), 400_000))
        .collect();
    let plain = chain.build(&mut Queue::new(txs.clone()));
    let mut large = recovery(&chain, RecordKind::Forced, &[1, 2, 5]);
    // 100,000 bytes of acknowledgements: more than the block's limit.
    let again = large.draft_acknowledgements[0].clone();
    large.draft_acknowledgements.resize(800, again);
    let chain = under(chain, large.clone());
    let built = chain.build(&mut Queue::new(txs));
    assert_eq!(built.block.transactions, plain.block.transactions);
    assert!(plain.block.transactions.len() > 4);
    let most = axolotl_ledger::params::max_encoded_bytes(chain.spec.initial_params.max_block_bytes);
    assert!(built.encoded_block.len() > 100_000 && built.encoded_block.len() <= most);
    chain.execute(built.block.clone()).unwrap();

    // But the record has a limit of its own.
    large.draft_acknowledgements = vec![large.draft_acknowledgements[0].clone(); 10_000];
    let requests = vec![encode_record(&large)];
    let mut header = built.block.header.clone();
    header.requests_hash = Some(axolotl_ledger::block::requests_hash(&requests));
    let error = chain
        .execute(Block::new(header, built.block.transactions, requests))
        .unwrap_err();
    assert!(error.to_string().contains("at most"), "{error}");
}

#[test]
fn a_request_that_the_header_does_not_commit_to_is_refused() {
    let chain = TestChain::new(&[]);
    let built = chain.build_with(chain.attributes(), &mut Queue::default());
    let header = built.unwrap().block.header;
    let read = |requests| read_header(&Block::new(header.clone(), Vec::new(), requests).encode());
    assert_eq!(read(Vec::new()).unwrap(), header);
    for request in [Bytes::new(), Bytes::from_static(&[1])] {
        let refused = read(vec![request]);
        assert_matches!(refused, Err(BlockError::EmptyRequest));
    }
}

#[test]
fn the_legacy_encoding_is_valid_on_legacy_chains_only() {
    let mut legacy = genesis(&[]);
    legacy["config"]
        .as_object_mut()
        .unwrap()
        .remove("osakaTime");
    legacy["axolotl"]
        .as_object_mut()
        .unwrap()
        .remove("maxLogBytes");
    for (chain, is_valid) in [(TestChain::of(legacy), true), (TestChain::new(&[]), false)] {
        let signed = record(&chain).sign(&chain.spec.chain, &authority());
        let request = encode_record(&signed);
        let attributes = BlockAttributes {
            requests: vec![request.slice(..request.len() - 5)],
            ..chain.attributes()
        };
        let built = chain.build_with(attributes, &mut Queue::default()).unwrap();
        assert_eq!(built.block.record(), is_valid.then_some(signed));
    }
}
