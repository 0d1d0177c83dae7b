use super::*;

#[test]
fn a_node_prunes_only_blocks_that_every_peer_named_in_its_pruning_permit_is_seen_to_hold() {
    let key = |number: u8| PublicKey([number; 32]);
    let held = [(1, 1, 900), (2, 1, 800), (3, 1, 300), (4, 2, 900)];
    let table: [(&str, bool, &[u8], Option<u64>); 8] = [
        ("both hold them", false, &[1, 2], Some(500)),
        ("one lags", false, &[1, 3], Some(300)),
        ("one backfills", false, &[1, 4], None),
        ("one of three is away", false, &[1, 2, 9], None),
        ("a single copy", false, &[1], None),
        ("one copy twice", false, &[1, 1], None),
        ("no copy", false, &[], None),
        ("this node is a full copy", true, &[1, 2], None),
    ];
    for start in [0, 7, 5 << 32] {
        let at = |blocks: u64| Height(start + blocks);
        let peers =
            BTreeMap::from(held.map(|(peer, oldest, head)| (key(peer), at(oldest)..=at(head))));
        for (case, is_full_copy, copies, expected) in table {
            let copies: Vec<PublicKey> = copies.iter().copied().map(key).collect();
            let found = prunable_below(Origin::at(at(0)), is_full_copy, at(500), &copies, &peers);
            assert_eq!(found, expected.map(at), "origin {start}: {case}");
        }
    }
}
