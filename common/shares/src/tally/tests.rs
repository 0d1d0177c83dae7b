use std::net::{IpAddr, Ipv4Addr};

use super::*;

const SHARE: usize = 400;

fn path(hops: &[u32]) -> ClientPath {
    let address = |bits: &u32| IpAddr::V4(Ipv4Addr::from_bits(*bits));
    hops.iter().map(address).collect()
}

/// Lets a client take all that it may, one at a time, and returns how much that is.
fn flood(tally: &mut ClientUsageTally, hops: &[u32]) -> usize {
    let client = path(hops);
    let mut taken = 0;
    while tally.room_for(client, client.prefix(1), SHARE) > 0 {
        tally.add(client, 1);
        taken += 1;
    }
    taken
}

#[test]
fn a_flooding_client_leaves_half_of_each_proxys_quota_to_the_proxys_other_clients() {
    let mut tally = ClientUsageTally::default();

    assert_eq!(flood(&mut tally, &[1, 2, 3]), 100);
    assert_eq!(flood(&mut tally, &[1, 2, 4]), 50);
    assert_eq!(flood(&mut tally, &[1, 5]), 125);
    assert_eq!(flood(&mut tally, &[6]), SHARE);
    assert_eq!(tally.connection_addresses(), 2);
}

#[test]
fn forging_forwarded_addresses_does_not_raise_a_senders_quota() {
    for sender in [&[1][..], &[1, 2]] {
        let alone = flood(&mut ClientUsageTally::default(), sender);

        let mut tally = ClientUsageTally::default();
        for invented in 1..10_000 {
            flood(&mut tally, &[sender, &[invented]].concat());
        }

        assert_eq!(tally.held_through(path(sender)), alone);
        assert!(tally.usage_by_path.len() <= SHARE);
    }
}

#[test]
fn the_tally_keeps_no_entry_for_clients_that_have_released_everything() {
    let clients = [path(&[]), path(&[1]), path(&[1, 2]), path(&[1, 2, 3])];
    let mut tally = ClientUsageTally::default();

    for client in clients {
        tally.add(client, 2);
    }
    assert_eq!(tally.held_through(path(&[1])), 6);
    assert_eq!(tally.connection_addresses(), 2);

    for client in clients {
        tally.remove(client, 2);
    }
    assert!(tally.usage_by_path.is_empty());
    assert_eq!(tally.connection_addresses(), 0);
}
