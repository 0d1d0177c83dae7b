//! Receipt proofs, whose verifier follows the epochs as a joining node does.

use std::assert_matches;

use axolotl_common::{
    ApprovableDecision, Approval, genesis::GenesisDocument, owners::FoundingOwner,
    recovery::restart_record,
};
use proptest::{
    prelude::{any, proptest},
    sample::Index,
};
use serde_json::{Value, json};
use tempfile::{TempDir, tempdir};

use super::{appointed::by_successor, origin::ORIGIN, *};
use crate::receipt_proof::{
    MAX_PROOF_BYTES, ProofQuery, ReceiptProof, ReceiptUnprovable, TrustAssumption, VerifiedReceipt,
    prove, verify,
};

const VECTORS: &str = "../../tests/formats/proofs/receipt1.json";

/// Opens a chain of validators 1 to 4 with a changed genesis.
fn open_with(change: impl FnOnce(&mut Value)) -> (TempDir, Chain) {
    let mut document = spec_of(1_000, &[1, 2, 3, 4]).0.genesis.value().clone();
    change(&mut document);
    let (spec, diff) =
        ChainSpec::from_document(GenesisDocument::from_value(document).unwrap()).unwrap();
    let dir = tempdir().unwrap();
    let options = StorageOptions {
        block_log_segment_bytes: 64 << 10,
        ..options(NEVER)
    };
    let chain = Chain::open(dir.path(), spec, diff, options, &mut |_| {}).unwrap();
    (dir, chain)
}

fn restore(chain: &Chain) {
    let head = chain.head();
    let record = restart_record(
        &head.next_block_validators,
        (head.height(), Hash(head.hash.0)),
        [11, 12, 13, 14].map(member).into(),
    );
    chain
        .recovery()
        .activate(&record.sign(&chain.spec().chain, &authority()), None)
        .unwrap();
}

/// Replacements in blocks 2 and 4, a recovery that adopts 6, an accepted loss after 8, a restore to 10; 13 is the head.
fn eventful(name: &str) -> (TempDir, Chain) {
    // This field sorts before the accounts.
    let (dir, chain) = open_with(|genesis| genesis["_name"] = name.into());
    grow_by(&chain, 1, &[1, 2, 3]);
    plan(&chain, 1, [1, 2, 3, 8], &[1, 2, 3]);
    grow_by(&chain, 3, &[1, 2, 8]);
    plan(&chain, 3, [1, 2, 3, 9], &[1, 2, 8]);
    grow_by(&chain, 5, &[1, 3, 9]);
    let block = built(&chain, block_txs(6), Vec::new());
    let lock = lock_on(&chain, Hash(block.hash.0), None);
    let record = sign(&chain, two_survive(&chain, 5, Some(lock)), &[1, 2, 6]);
    chain
        .recovery()
        .activate(&record, Some(&block.encoded_block))
        .unwrap();
    grow_by(&chain, 8, &[1, 2, 5]);
    let succeeds = chain.head().next_block_validators.record_hash();
    let forced = EpochRecord {
        kind: RecordKind::Forced,
        ..draft(&chain, 6, succeeds, &[1], &[1, 21, 22, 23], None)
    };
    chain
        .recovery()
        .activate(&sign(&chain, forced, &[1, 21, 22]), None)
        .unwrap();
    grow_by(&chain, 10, &[1, 21, 22]);
    restore(&chain);
    grow_by(&chain, 13, &[11, 12, 13]);
    (dir, chain)
}

/// An appointed authority signs the record in block 1, and the owner changes in block 2; 3 is the head.
fn governed() -> (TempDir, Chain) {
    let members = [1, 2, 3, 4].map(member);
    let owner = |seed: u8| {
        [FoundingOwner {
            name: "acme".parse().unwrap(),
            key: key(seed).public(),
            validators: members.iter().map(|member| member.public_key).collect(),
        }]
    };
    let holders = [91, 92, 93].map(|seed| key(seed).public());
    let (dir, chain) = open_with(|genesis| {
        genesis["axolotl"]["offlineKeys"] = json!({ "keys": holders, "threshold": 2 });
        genesis["axolotl"]["owners"] = json!(owner(71));
    });
    for (epoch, seed) in [(1, 71), (2, 72)] {
        let ownership = Some(Box::new(
            FoundingOwner::ownership(&owner(seed), &members).unwrap(),
        ));
        let mut signed = by_successor(
            &chain,
            1,
            EpochRecord {
                ownership,
                ..planned(&chain, epoch, [1, 2, 3, 4])
            },
        );
        let hash = signed.record.hash(&chain.spec().chain);
        signed.approvals.push(Approval::new(
            &chain.spec().chain,
            &ApprovableDecision::Record { hash },
            &key(71),
        ));
        carry(&chain, &signed, &[1, 2, 3]);
    }
    grow_by(&chain, 3, &[2, 3, 4]);
    (dir, chain)
}

/// The proof of a block's second transaction.
fn saved(chain: &Chain, height: u64, trusted: Option<u64>) -> Value {
    json!(receipt_proof(chain, (height, 1), trusted))
}

fn genesis_of(chain: &Chain) -> Option<Hash> {
    Some(chain.spec().chain.genesis_hash)
}

fn trust(chain: &Chain, height: u64) -> Option<TrustedBlock> {
    let height = Height(height);
    Some(TrustedBlock {
        height,
        hash: chain.block(height).unwrap().unwrap().hash,
    })
}

fn checked(
    proof: &Value,
    genesis: Option<Hash>,
    trusted: Option<TrustedBlock>,
) -> Result<VerifiedReceipt, &'static str> {
    let proof = ReceiptProof::parse(proof.to_string().as_bytes());
    proof
        .and_then(|proof| verify(&proof, genesis, trusted))
        .map_err(|error| error.code())
}

/// Verifies a receipt against the genesis, and compares the result with the stored block.
fn verified(chain: &Chain, height: u64, index: usize) -> VerifiedReceipt {
    let found = checked(
        &json!(receipt_proof(chain, (height, index), None)),
        genesis_of(chain),
        None,
    )
    .unwrap();
    let stored = chain.block(Height(height)).unwrap().unwrap();
    let (tx, receipt) = (&stored.block.transactions[index], &stored.receipts[index]);
    assert_eq!(
        (found.transaction_hash, found.from, found.value),
        (tx.hash(), tx.sender(), tx.value())
    );
    assert_eq!(
        (found.success, found.gas_used, &found.logs),
        (receipt.success, receipt.gas_used, &receipt.logs)
    );
    assert_eq!(
        (found.block_hash, found.timestamp),
        (stored.hash, stored.block.header.timestamp)
    );
    found
}

fn bytes_of(hex: &Value) -> Vec<u8> {
    hex.as_str().unwrap().parse::<Bytes>().unwrap().to_vec()
}

#[test]
fn receipt_proofs_verify_across_validator_replacements_recoveries_and_a_restore() {
    let (_dir, chain) = eventful("a");
    let all = [
        TrustAssumption::Recovery {
            epoch: Epoch(5),
            last_block_before: Height(6),
        },
        TrustAssumption::AcceptedLoss {
            epoch: Epoch(6),
            last_block_before: Height(8),
        },
        TrustAssumption::Restore {
            epoch: Epoch(70),
            last_block_before: Height(10),
        },
    ];
    for (heights, count) in [(1..=5, 0), (6..=8, 1), (9..=10, 2), (11..=13, 3)] {
        let expected = [&all[..count], &[TrustAssumption::FormerKeys]].concat();
        for (height, index) in heights.flat_map(|height| [(height, 0), (height, 1)]) {
            assert_eq!(verified(&chain, height, index).trust_assumptions, expected);
        }
    }
    for (height, epoch, signers) in [(4, 1, [1, 2, 8]), (5, 3, [1, 3, 9]), (6, 5, [1, 2, 6])] {
        let finality = verified(&chain, height, 0).finality_evidence.unwrap();
        assert_eq!(
            (finality.epoch, finality.was_adopted_by_recovery),
            (Epoch(epoch), height == 6)
        );
        assert_eq!(finality.signers, signers.map(member));
        assert_eq!(
            finality.epoch_changes[0].departed_validators,
            [member(4).node_id]
        );
    }
}

#[test]
fn receipt_proofs_verify_after_the_epoch_signing_authority_and_the_chain_owners_change() {
    let (_dir, chain) = governed();
    assert_eq!(
        verified(&chain, 3, 1)
            .finality_evidence
            .unwrap()
            .epoch_changes
            .len(),
        2
    );
}

#[test]
fn receipt_proofs_verify_on_a_chain_with_a_nonzero_genesis_height() {
    let dir = tempdir().unwrap();
    let chain = origin::peer(dir.path());
    for (height, trusted) in [(ORIGIN + 1, ORIGIN), (ORIGIN + 9, ORIGIN + 4)] {
        let by_block = checked(
            &saved(&chain, height, Some(trusted)),
            None,
            trust(&chain, trusted),
        );
        assert_eq!(
            by_block.unwrap().finality_evidence,
            verified(&chain, height, 1).finality_evidence
        );
    }
}

#[test]
fn proofs_verify_at_every_transaction_index_and_report_success_or_failure() {
    let (_dir, chain) = open_with(|_| {});
    let out_of_gas = Call {
        gas: 23_000,
        ..Call::store(1, 0, 9, 9)
    };
    let many = (0..130).map(|nonce| Call::store(0, nonce, nonce % 7, 1).sign());
    for txs in [vec![out_of_gas.sign()], many.collect()] {
        let block = built(&chain, txs, Vec::new());
        let certificate = decided(&chain, &block, &[1, 2, 3]);
        chain.append(block, certificate).unwrap();
    }
    chain.publish().unwrap();
    assert!(!verified(&chain, 1, 0).success);
    assert!((0..130).all(|index| verified(&chain, 2, index).success));
}

#[test]
fn a_receipt_proof_needs_no_trust_in_validator_keys_only_at_or_below_the_trusted_block() {
    let (_dir, chain) = eventful("a");
    for (height, trusted) in
        (1..=13).flat_map(|height| (1..=13).map(move |trusted| (height, trusted)))
    {
        let found = checked(
            &saved(&chain, height, Some(trusted)),
            None,
            trust(&chain, trusted),
        )
        .unwrap();
        let expected = match trusted {
            _ if trusted >= height => None,
            11 => Some(TrustAssumption::ValidatorsRemain { epoch: Epoch(70) }),
            _ => Some(TrustAssumption::FormerKeys),
        };
        assert_eq!(
            found.trust_assumptions.last().copied(),
            expected,
            "{height} by {trusted}"
        );
        assert_eq!(found.is_ancestor_of_trusted_block, trusted >= height);
        assert!(found.finality_evidence.is_some());
    }
    // No ancestor with a record confirms the epochs.
    let own = checked(
        &saved(&chain, 13, None),
        genesis_of(&chain),
        trust(&chain, 13),
    );
    assert_eq!(own.unwrap().trust_assumptions, [TrustAssumption::Signers]);
    let mut unlinked = saved(&chain, 3, Some(13));
    unlinked["headers"] = json!([]);
    assert_eq!(checked(&unlinked, None, None), Err("no_trust"));
    assert_eq!(
        checked(&unlinked, None, trust(&chain, 13)),
        Err("unanchored")
    );
    assert_eq!(
        checked(&unlinked, None, trust(&chain, 12)),
        Err("trusted_block_missing")
    );
    assert_eq!(
        checked(&unlinked, genesis_of(&chain), trust(&chain, 13)),
        Ok(verified(&chain, 3, 1))
    );
    assert_eq!(
        checked(&unlinked, None, trust(&chain, 3))
            .unwrap()
            .finality_evidence,
        None
    );
}

#[test]
fn a_proof_from_another_genesis_is_refused_even_if_its_validators_sign_the_trusted_block() {
    let ((_dir, chain), (_other_dir, other)) = (eventful("a"), open_with(|_| {}));
    // An ordinary block, one with a planned record, and one with a recovery record.
    for (height, code) in [(3, "unanchored"), (4, "not_final"), (7, "not_final")] {
        grow_by(&other, height - 1, &[1, 2, 3]);
        let mut block = built(&other, Vec::new(), Vec::new());
        block.hash = trust(&chain, height).unwrap().hash;
        let certificate = FinalityProof::from(decided(&other, &block, &[1, 2, 3]));
        let mut genuine = saved(&chain, height, None)["blocks"]
            .as_array_mut()
            .unwrap()
            .pop()
            .unwrap();
        genuine["proof"] = json!(Bytes::from(borsh::to_vec(&certificate).unwrap()));
        genuine["records"] = json!([]);
        let mut proof = saved(&other, 1, None);
        proof["blocks"].as_array_mut().unwrap().push(genuine);
        assert_eq!(checked(&proof, None, trust(&chain, height)), Err(code));
    }
}

#[test]
fn a_receipt_proof_from_an_abandoned_fork_fails_against_a_trusted_block_of_the_new_fork() {
    let ((_old_dir, old), (_new_dir, new)) = (open_with(|_| {}), open_with(|_| {}));
    grow_by(&old, 8, &[1, 2, 3]);
    follow(&new, &old, 2);
    restore(&new);
    grow_by(&new, 8, &[11, 12, 13]);
    assert_eq!(
        verified(&old, 5, 1).trust_assumptions,
        [TrustAssumption::FormerKeys]
    );
    for trusted in 3..=8 {
        let check = |proof: &Value| checked(proof, genesis_of(&new), trust(&new, trusted));
        let genuine = saved(&new, 2, Some(trusted));
        assert!(check(&genuine).unwrap().is_ancestor_of_trusted_block);
        assert_eq!(check(&saved(&old, 5, Some(trusted))), Err("other_block"));
        let mut spliced = saved(&old, 5, None);
        spliced["headers"] = genuine["headers"].clone();
        assert_eq!(check(&spliced), Err("other_block"));
        let (abandoned, blocks) = (
            spliced["blocks"][0].take(),
            genuine["blocks"].as_array().unwrap(),
        );
        for at in 0..=blocks.len() {
            spliced["blocks"] = json!(blocks);
            spliced["blocks"]
                .as_array_mut()
                .unwrap()
                .insert(at, abandoned.clone());
            assert_eq!(check(&spliced), Err("not_final"));
        }
    }
}

#[test]
fn proofs_are_paged_and_served_after_pruning_and_state_sync() {
    let (_dir, chain) = eventful("a");
    for height in 14..=1_200 {
        let block = built(&chain, block_txs(height), Vec::new());
        let certificate = decided(&chain, &block, &[11, 12, 13]);
        chain.append(block, certificate).unwrap();
    }
    chain.publish().unwrap();
    chain.close().unwrap();
    let query = ProofQuery {
        trusted_block_height: Some(Height(1_200)),
        ..ProofQuery::default()
    };
    let first = prove(&chain, (Height(20), 1), query).unwrap();
    assert!(first.next_page_query.is_some());
    assert_eq!(
        checked(&json!(first), genesis_of(&chain), None),
        Err("malformed")
    );
    assert!(
        checked(&saved(&chain, 20, Some(1_200)), None, trust(&chain, 1_200))
            .unwrap()
            .is_ancestor_of_trusted_block
    );

    let expected = verified(&chain, 1_200, 1);
    prune_blocks(&chain, MIN_RETAINED_BLOCKS, Height(u64::MAX)).unwrap();
    assert_matches!(
        prove(&chain, (Height(20), 1), query),
        Err(ReceiptUnprovable::NotHeld(Height(20)))
    );
    assert_eq!(verified(&chain, 1_200, 1), expected);
    let (_joined_dir, joined) = open_with(|genesis| genesis["_name"] = "a".into());
    join(&joined, &chain);
    assert_eq!(verified(&joined, 1_200, 1), expected);
}

/// Returns the JSON pointers of a value and of all its parts.
fn pointers(value: &Value, at: String) -> Vec<String> {
    let fields = value
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, part)| (part, format!("{at}/{name}")));
    let items = value
        .as_array()
        .into_iter()
        .flatten()
        .enumerate()
        .map(|(index, part)| (part, format!("{at}/{index}")));
    fields
        .chain(items)
        .flat_map(|(part, at)| pointers(part, at))
        .chain([at.clone()])
        .collect()
}

/// Flips a bit of a number or a text, or drops an item or a field.
fn altered(part: &Value, place: Index, bit: u8) -> Value {
    let mut part = part.clone();
    match &mut part {
        Value::Number(number) => *number = (number.as_u64().unwrap() ^ (1 << bit)).into(),
        Value::String(text) => {
            let hex = text.parse::<Bytes>().ok();
            let mut bytes = hex
                .as_ref()
                .map_or_else(|| text.clone().into_bytes(), |hex| hex.to_vec());
            *place.get_mut(&mut bytes) ^= 1 << bit;
            *text = match hex {
                Some(_) => Bytes::from(bytes).to_string(),
                None => String::from_utf8_lossy(&bytes).into_owned(),
            };
        }
        Value::Array(items) if !items.is_empty() => drop(items.remove(place.index(items.len()))),
        Value::Object(fields) => {
            let name = fields
                .keys()
                .nth(place.index(fields.len()))
                .unwrap()
                .clone();
            fields.remove(&name);
        }
        _ => {}
    }
    part
}

#[test]
fn a_tampered_proof_is_refused_or_proves_the_same_receipt() {
    let ((_dir, chain), (_other_dir, other)) = (eventful("a"), eventful("b"));
    let config = proptest::test_runner::Config::with_cases(16);
    proptest!(config, |(height in 1..=12_u64, place in any::<Index>(), bit in 0..8_u8)| {
        let (proof, foreign) = (saved(&chain, height, Some(13)), saved(&other, height, Some(13)));
        let by_signatures = verified(&chain, height, 1);
        let by_hashes = checked(&proof, None, trust(&chain, 13)).unwrap();
        let without_signers = VerifiedReceipt { finality_evidence: None, ..by_hashes.clone() };
        for at in pointers(&proof, String::new()) {
            let changed = altered(proof.pointer(&at).unwrap(), place, bit);
            for part in foreign.pointer(&at).into_iter().chain([&changed]) {
                let mut proof = proof.clone();
                *proof.pointer_mut(&at).unwrap() = part.clone();
                if let Ok(found) = checked(&proof, genesis_of(&chain), None) {
                    assert_eq!(found, by_signatures, "{at}");
                }
                // With fewer headers a proof shows less.
                if let Ok(found) = checked(&proof, None, trust(&chain, 13)) {
                    assert!([&by_hashes, &by_signatures, &without_signers].contains(&&found), "{at}");
                }
            }
        }
        for at in 0..proof["blocks"].as_array().unwrap().len() {
            let mut proof = proof.clone();
            let mut short = FinalityProof::try_from_slice(&bytes_of(&proof["blocks"][at]["proof"])).unwrap();
            match &mut short {
                FinalityProof::Certificate(certificate) => {
                    certificate.signatures.remove(place.index(3));
                }
                FinalityProof::Record(signed) => {
                    signed.draft_acknowledgements.remove(place.index(3));
                }
            }
            proof["blocks"][at]["proof"] = json!(Bytes::from(borsh::to_vec(&short).unwrap()));
            assert_eq!(checked(&proof, genesis_of(&chain), None), Err("not_final"));
        }
    });
}

#[test]
fn oversized_deeply_nested_empty_and_newer_proof_files_are_refused() {
    let nested = "[".repeat(1 << 20);
    for (text, code) in [
        (" ".repeat(MAX_PROOF_BYTES + 1), "too_large"),
        (format!(r#"{{"version":1,"blocks":{nested}"#), "malformed"),
        (nested, "malformed"),
        (String::new(), "malformed"),
        (r#"{"version":2,"blocks":7}"#.to_owned(), "version"),
    ] {
        assert_eq!(
            ReceiptProof::parse(text.as_bytes()).unwrap_err().code(),
            code
        );
    }
}

fn new_vectors() -> String {
    let ((_dir, chain), (_owned_dir, owned), dir) = (eventful("a"), governed(), tempdir().unwrap());
    let moved = origin::peer(dir.path());
    let cases = [
        ("first block", true, &chain, (1, 0), None),
        ("block with a record", true, &chain, (2, 1), None),
        ("two replacements", true, &chain, (5, 1), None),
        ("origin above zero", true, &moved, (ORIGIN + 3, 1), None),
        ("ancestor of a trusted block", true, &chain, (1, 1), Some(3)),
        ("adopted block", false, &chain, (6, 0), None),
        (
            "recovery, accepted loss and restore",
            false,
            &chain,
            (12, 1),
            None,
        ),
        (
            "appointment and change of owners",
            false,
            &owned,
            (3, 1),
            None,
        ),
    ];
    let vectors = cases.map(|(name, ordinary, chain, place, trusted)| {
        let proof = receipt_proof(chain, place, trusted);
        let trusted = trusted.and_then(|height| trust(chain, height));
        json!({
            "name": name,
            "ordinary": ordinary,
            "genesis_hash": genesis_of(chain),
            "trusted_block": trusted.map(|block| format!("{}:{}", block.height, block.hash)),
            "verdict": verify(&proof, genesis_of(chain), trusted).unwrap(),
            "proof": proof,
        })
        .to_string()
    });
    format!("[\n{}\n]\n", vectors.join(",\n"))
}

/// `AXOLOTL_WRITE_VECTORS=1` writes the file of a new version. An existing one never changes.
#[test]
fn the_published_receipt_proof_test_vectors_verify() {
    let path = Path::new(VECTORS);
    if std::env::var_os("AXOLOTL_WRITE_VECTORS").is_some() && !path.exists() {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, new_vectors()).unwrap();
    }
    let vectors: Vec<Value> = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
    assert_eq!(vectors.len(), 8);
    for vector in vectors {
        let genesis = vector["genesis_hash"]
            .as_str()
            .map(|hash| hash.parse().unwrap());
        let trusted = vector["trusted_block"]
            .as_str()
            .map(|block| block.parse().unwrap());
        assert_eq!(
            json!(checked(&vector["proof"], genesis, trusted).unwrap()),
            vector["verdict"],
            "{}",
            vector["name"]
        );
    }
}
