use std::net::Ipv4Addr;

use super::*;

const PLACES: usize = 2_048;

fn client(address: u32, forwarded_for: Option<u32>) -> Client {
    let ip = |bits| IpAddr::V4(Ipv4Addr::from_bits(bits));
    Client {
        address: ip(address),
        forwarded_for: forwarded_for.map(ip),
    }
}

/// Lets clients take places in turn until none gets one, and returns how many they took.
fn flood(reserve: &mut Reserve, clients: &[Client], is_behind_gap: bool) -> usize {
    let before = reserve.taken;
    for client in clients.iter().cycle().take(clients.len() * PLACES) {
        if reserve.has_place(PLACES, *client, is_behind_gap) {
            reserve.take(*client, B256::ZERO);
        }
    }
    reserve.taken - before
}

#[test]
fn floods_leave_places_for_a_newcomer() {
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
        let mut reserve = Reserve::default();
        flood(&mut reserve, &flooders, false);
        let got = flood(&mut reserve, &[newcomer], false);
        assert!(got >= least, "{case}: {got}");
        assert!(reserve.taken <= PLACES, "{case}");
    }
}

#[test]
fn gaps_get_few_places_and_a_block_frees_all() {
    let (mut reserve, one) = (Reserve::default(), [client(1, None)]);
    assert_eq!(flood(&mut reserve, &one, true), UNORDERED_PLACES);
    reserve.retain(|_| true);
    assert_eq!(flood(&mut reserve, &one, false), 410 - UNORDERED_PLACES);
    reserve.retain(|_| false);
    assert!(reserve.held.is_empty());
    assert_eq!(flood(&mut reserve, &one, false), 410);
}
