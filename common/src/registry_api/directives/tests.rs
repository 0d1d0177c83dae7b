use super::*;

#[test]
fn the_largest_peers_directive_just_fits_its_size_limit() {
    let authority = KeyPair::from_seed(&[1; 32]);
    let address = "x".repeat(MAX_PEER_ADDRESS_BYTES);
    let entry = |_| PeerEntry {
        public_key: authority.public(),
        multiaddrs: vec![address.clone(); MAX_PEER_ADDRESSES],
    };
    let order = Directive::Peers {
        peers: (0..MAX_LISTED_PEERS).map(entry).collect(),
    };
    let number = MAX_DIRECTIVE_NUMBER;
    let signed = SignedDirective::new(&authority, u64::MAX, authority.public(), number, order);
    let bytes = serde_json::to_vec(&signed).unwrap().len();
    assert!(bytes <= MAX_PEERS_DIRECTIVE_BYTES, "{bytes}");
    assert!(bytes > MAX_PEERS_DIRECTIVE_BYTES * 9 / 10, "{bytes}");
}
