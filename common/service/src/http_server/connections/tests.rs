//! Which connection makes room for which.

use super::*;

const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
const THERE: IpAddr = IpAddr::V6(std::net::Ipv6Addr::LOCALHOST);

/// A table that reserves a quarter for trusted connections, and gives one address a quarter.
fn table(total: usize) -> Arc<ConnectionTable> {
    ConnectionTable::new(ConnectionLimits {
        max_total: total,
        max_anonymous: total - total / 4,
        max_anonymous_per_address: total / 4,
    })
}

fn is_closed(place: &ConnectionPermit) -> bool {
    place.connection.slot.eviction_signal.is_cancelled()
}

#[test]
fn at_the_connection_limit_idle_connections_are_evicted_and_busy_ones_are_kept() {
    let table = ConnectionTable::new(ConnectionLimits::total(2));
    let first = table.admit(HERE).unwrap();
    let second = table.admit(HERE).unwrap();
    let busy = first.connection().busy();
    let third = table.admit(HERE).expect("the idle one makes room");
    assert!(is_closed(&second) && !is_closed(&first));
    let busy_too = third.connection().busy();
    assert!(table.admit(HERE).is_none(), "all are busy");
    drop(busy_too);
    assert!(table.admit(HERE).is_some());
    drop((busy, first, second, third));
    assert!(table.is_empty());
}

#[test]
fn anonymous_connections_evict_each_other_and_trusted_ones_stay() {
    let table = table(16);
    let trusted: Vec<ConnectionPermit> = (0..3).filter_map(|_| table.admit(HERE)).collect();
    trusted.iter().for_each(|place| place.connection.trust());
    let busy = table.admit(HERE).unwrap();
    let stream = busy.connection.busy();
    let mut crowd: Vec<ConnectionPermit> = (0..100).filter_map(|_| table.admit(HERE)).collect();
    assert_eq!(crowd.len(), 100, "each newcomer is let in");
    let left = crowd.iter().filter(|place| !is_closed(place)).count();
    assert_eq!(left, 4, "one address has a quarter");
    assert!(!is_closed(&crowd[99]), "the newest stays");
    assert!(trusted.iter().chain([&busy]).all(|place| !is_closed(place)));

    // From many addresses they have three quarters.
    for i in 0..100 {
        crowd.extend(table.admit([10, 0, 0, i].into()));
    }
    let left = crowd.iter().filter(|place| !is_closed(place)).count();
    assert_eq!(left, 12);
    assert!(trusted.iter().chain([&busy]).all(|place| !is_closed(place)));
    assert_eq!(table.len(), 16);
    drop(stream);
    assert!(table.admit(THERE).is_some());
}

#[test]
fn trusted_connections_are_evicted_last_and_never_while_busy() {
    let table = table(4);
    let places: Vec<ConnectionPermit> = (0..4).filter_map(|_| table.admit(HERE)).collect();
    assert_eq!(places.iter().filter(|place| is_closed(place)).count(), 3);
    drop(places);
    let mut places = Vec::new();
    for _ in 0..4 {
        let place = table.admit(HERE).unwrap();
        place.connection.trust();
        places.push(place);
    }
    let busy: Vec<BusyConnectionGuard> = places[1..]
        .iter()
        .map(|place| place.connection.busy())
        .collect();
    let newcomer = table.admit(THERE).unwrap();
    assert!(is_closed(&places[0]));
    let _busy_too = newcomer.connection.busy();
    assert!(table.admit(THERE).is_none(), "all are busy");
    drop(busy);
    assert!(table.admit(THERE).is_some());
}

#[test]
fn the_connection_with_the_slowest_body_is_evicted() {
    let table = table(16);
    let places: Vec<ConnectionPermit> = (0..3).filter_map(|_| table.admit(THERE)).collect();
    let bodies: Vec<BodyReadGuard> = places.iter().map(|p| p.connection.reading_body()).collect();
    let own = &places[0].connection;
    assert!(own.close_slowest_body());
    assert!(is_closed(&places[1]) && !is_closed(&places[0]) && !is_closed(&places[2]));
    drop(bodies);
    assert!(!own.close_slowest_body());
}

#[test]
fn busy_connections_from_one_address_cannot_lock_out_another_address() {
    let table = ConnectionTable::new(ConnectionLimits::total(8));
    let all_it_can = |address| {
        let busy = |place: ConnectionPermit| (place.connection.busy(), place);
        (0..20)
            .filter_map(|_| table.admit(address).map(busy))
            .collect::<Vec<_>>()
    };
    let crowd = all_it_can(HERE);
    assert_eq!(crowd.len(), 8);
    let honest = table.admit(THERE).expect("a busy one makes room");
    assert!(table.admit(HERE).is_none() && !is_closed(&honest));
    assert_eq!(all_it_can(THERE).len(), 4, "each has half");
}
