use std::net::{IpAddr, Ipv4Addr};

use super::*;

const SHARE: usize = 400;

fn path(hops: &[u32]) -> ClientPath {
    let address = |bits: &u32| IpAddr::V4(Ipv4Addr::from_bits(*bits));
    hops.iter().map(address).collect()
}

/// Lets a client take all that it may, one at a time, and returns how much that is.
fn flood(tally: &mut Tally, hops: &[u32]) -> usize {
    let client = path(hops);
    let mut taken = 0;
    while tally.room_for(client, client.prefix(1), SHARE) > 0 {
        tally.add(client, 1);
        taken += 1;
    }
    taken
}

#[test]
fn a_flood_leaves_half_to_its_neighbours_at_each_hop() {
    let mut tally = Tally::default();

    assert_eq!(flood(&mut tally, &[1, 2, 3]), 100);
    assert_eq!(flood(&mut tally, &[1, 2, 4]), 50);
    assert_eq!(flood(&mut tally, &[1, 5]), 125);
    assert_eq!(flood(&mut tally, &[6]), SHARE);
    assert_eq!(tally.connection_addresses(), 2);
}

#[test]
fn invented_addresses_take_no_more_than_their_sender_alone() {
    for sender in [&[1][..], &[1, 2]] {
        let alone = flood(&mut Tally::default(), sender);

        let mut tally = Tally::default();
        for invented in 1..10_000 {
            flood(&mut tally, &[sender, &[invented]].concat());
        }

        assert_eq!(tally.held_through(path(sender)), alone);
        assert!(tally.held.len() <= SHARE);
    }
}

#[test]
fn nothing_remains_of_clients_that_hold_nothing() {
    let clients = [path(&[]), path(&[1]), path(&[1, 2]), path(&[1, 2, 3])];
    let mut tally = Tally::default();

    for client in clients {
        tally.add(client, 2);
    }
    assert_eq!(tally.held_through(path(&[1])), 6);
    assert_eq!(tally.connection_addresses(), 2);

    for client in clients {
        tally.remove(client, 2);
    }
    assert!(tally.held.is_empty());
    assert_eq!(tally.connection_addresses(), 0);
}
