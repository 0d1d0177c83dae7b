use axolotl_common::KeyPair;

use super::*;

fn key(seed: u8) -> PublicKey {
    KeyPair::from_seed(&[seed; 32]).public()
}

fn addresses(of: &[(u8, &[&str])]) -> Addresses {
    let entry = |(seed, addresses): &(u8, &[&str])| {
        let addresses = addresses.iter().map(|text| (*text).to_owned());
        (key(*seed), addresses.collect())
    };
    of.iter().map(entry).collect()
}

fn entry(seed: u8, addresses: &[&str]) -> PeerEntry {
    PeerEntry {
        public_key: key(seed),
        multiaddrs: addresses.iter().map(|text| (*text).to_owned()).collect(),
    }
}

#[test]
fn address_hints_add_addresses_but_never_a_key_to_the_peer_allow_list() {
    let registered = RegisteredPeers {
        joining_nodes: BTreeSet::new(),
        barred_keys: BTreeSet::new(),
        admitted_peers: addresses(&[(1, &["signed1"]), (3, &["signed3"])]),
        address_hints: addresses(&[
            (1, &["hint1", "signed1"]),
            (2, &["hint2"]),
            (4, &["hint4"]),
            (5, &["hint5"]),
            (66, &["stranger"]),
        ]),
    };
    let configured = [entry(1, &["setting1"]), entry(4, &[])];
    let former = BTreeSet::from([key(5)]);
    let list = allow_list(&[key(1), key(2)], &configured, &registered, &former);
    let expected = addresses(&[
        (1, &["setting1", "signed1", "hint1"]),
        (2, &["hint2"]),
        (3, &["signed3"]),
        (4, &["hint4"]),
        (5, &["hint5"]),
    ]);
    assert_eq!(list, expected);
    let only_hints = RegisteredPeers {
        barred_keys: BTreeSet::new(),
        admitted_peers: Addresses::new(),
        ..registered
    };
    let list = allow_list(&[key(2)], &[], &only_hints, &BTreeSet::new());
    assert_eq!(list, addresses(&[(2, &["hint2"])]));
}

#[test]
fn a_full_allow_list_keeps_validators_and_configured_peers_before_registry_listed_keys() {
    let numbered = |i: usize| {
        let mut key = [0; 32];
        key[..8].copy_from_slice(&(i as u64).to_be_bytes());
        PublicKey(key)
    };
    let registered = RegisteredPeers {
        joining_nodes: BTreeSet::new(),
        barred_keys: BTreeSet::new(),
        admitted_peers: (0..MAX_ALLOWED_PEERS)
            .map(|i| (numbered(i), Vec::new()))
            .collect(),
        address_hints: Addresses::new(),
    };
    let (member, former) = (PublicKey([0xff; 32]), PublicKey([0xfd; 32]));
    let configured = PeerEntry {
        public_key: PublicKey([0xfe; 32]),
        multiaddrs: Vec::new(),
    };
    let list = allow_list(
        &[member],
        std::slice::from_ref(&configured),
        &registered,
        &BTreeSet::from([member, former]),
    );
    assert_eq!(list.len(), MAX_ALLOWED_PEERS);
    assert!(list.contains_key(&member) && list.contains_key(&configured.public_key));
    assert!(!list.contains_key(&former));
    assert!(!list.contains_key(&numbered(MAX_ALLOWED_PEERS - 2)));
}

#[test]
fn a_key_ban_does_not_apply_to_current_validators_or_those_of_a_drafted_recovery() {
    use axolotl_common::{ChainId, ChainRef, EpochRecord, Hash, NodeId, QuorumRule, VolumeId};
    let [seated, drafted, other] = [1, 2, 3].map(|k| Member {
        node_id: NodeId::numbered(k.into()),
        public_key: PublicKey([k; 32]),
        volume_id: VolumeId([k; 16]),
    });
    let registered = RegisteredPeers {
        joining_nodes: BTreeSet::new(),
        barred_keys: [&seated, &drafted, &other]
            .map(|node| node.public_key)
            .into(),
        ..RegisteredPeers::default()
    };
    let chain = ChainRef {
        id: ChainId(1),
        genesis_hash: Hash([1; 32]),
    };
    let validators = ValidatorSet::new(
        &chain,
        &EpochRecord::genesis(&chain, vec![seated]),
        QuorumRule::Byzantine,
    );
    let drafted = [drafted];
    let barred = registered.barred_keys.iter().filter(|key| {
        is_barred(
            key,
            &validators,
            &ValidatorSets::new(),
            &drafted,
            &registered,
        )
    });
    assert!(barred.eq([&other.public_key]));
}

#[test]
fn only_unneeded_peers_without_address_hints_are_optional() {
    let [member, heard, replaced] = [1, 2, 3].map(|byte| PublicKey([byte; 32]));
    let admitted = Addresses::from([member, heard, replaced].map(|key| (key, Vec::new())));
    let registered = RegisteredPeers {
        address_hints: Addresses::from([(heard, Vec::new())]),
        ..RegisteredPeers::default()
    };
    let found = optional_peers(&admitted, &BTreeSet::from([member]), &registered);
    assert_eq!(found, BTreeSet::from([replaced]));
}
