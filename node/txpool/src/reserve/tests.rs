use std::{
    iter,
    net::{IpAddr, Ipv4Addr},
};

use super::*;

const PLACES: usize = 2_048;

/// Returns the path from a connection through the addresses that it names.
fn client(address: u32, forwarded_for: impl IntoIterator<Item = u32>) -> ClientPath {
    let hops = iter::once(address).chain(forwarded_for);
    // 0.0.0.0 would stand for unnamed clients.
    hops.map(|bits| IpAddr::V4(Ipv4Addr::from_bits(bits + 1)))
        .collect()
}

/// Lets clients take places in turn until none gets one, and returns how many they took.
fn flood(reserve: &mut ClientReserve, clients: &[ClientPath], is_behind_gap: bool) -> usize {
    let before = reserve.reserved_tx_count;
    for client in clients.iter().cycle().take(clients.len() * PLACES) {
        if reserve.has_place(PLACES, *client, is_behind_gap) {
            reserve.take(*client, B256::ZERO);
        }
    }
    reserve.reserved_tx_count - before
}

#[test]
fn flooding_clients_leave_reserved_pool_slots_for_a_new_client() {
    let direct = |count| (1..=count).map(|n| client(n, None)).collect::<Vec<_>>();
    let behind = |count| (1..=count).map(|n| client(1, Some(n))).collect::<Vec<_>>();
    let (own_address, same_gateway) = (client(0, None), client(1, Some(0)));
    for (case, flooders, newcomer, least) in [
        ("nobody", Vec::new(), own_address, 410),
        ("one address", direct(1), own_address, 320),
        ("a hundred addresses", direct(100), own_address, 10),
        ("four behind a gateway", behind(4), same_gateway, 200),
        ("invented addresses", behind(2_000), own_address, 100),
    ] {
        let mut reserve = ClientReserve::default();
        flood(&mut reserve, &flooders, false);
        let got = flood(&mut reserve, &[newcomer], false);
        assert!(got >= least, "{case}: {got}");
        assert!(reserve.reserved_tx_count <= PLACES, "{case}");
    }
}

#[test]
fn a_client_flooding_through_a_follower_node_leaves_pool_slots_for_its_other_clients() {
    for (case, flooder, neighbour, least) in [
        ("of a node", client(1, [8]), client(1, [9]), 320),
        ("of a gateway", client(1, [2, 8]), client(1, [2, 9]), 100),
        (
            "second tier",
            client(1, [2, 3, 8]),
            client(1, [2, 3, 9]),
            50,
        ),
    ] {
        let mut reserve = ClientReserve::default();
        flood(&mut reserve, &[flooder], false);

        let got = flood(&mut reserve, &[neighbour], false);
        assert!(got >= least, "{case}: {got}");
    }
}

#[test]
fn a_client_of_a_gateway_gains_no_pool_slots_by_forging_forwarded_addresses() {
    let invented: Vec<_> = (1..=500).map(|n| client(1, [2, n])).collect();

    for is_behind_gap in [false, true] {
        let alone = flood(
            &mut ClientReserve::default(),
            &[client(1, [2])],
            is_behind_gap,
        );
        let inventing = flood(&mut ClientReserve::default(), &invented, is_behind_gap);
        assert_eq!(inventing, alone);
    }
}

#[test]
fn transactions_behind_a_nonce_gap_get_few_reserved_slots_and_leaving_frees_slots() {
    let (mut reserve, one) = (ClientReserve::default(), [client(1, None)]);
    assert_eq!(flood(&mut reserve, &one, true), MAX_UNORDERED_PLACES);
    reserve.retain(|_| true);
    assert_eq!(flood(&mut reserve, &one, false), 410 - MAX_UNORDERED_PLACES);
    reserve.retain(|_| false);
    assert!(reserve.hashes_by_client.is_empty());
    assert_eq!(flood(&mut reserve, &one, false), 410);
}
