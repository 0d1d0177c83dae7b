use axolotl_common::{KeyPair, VolumeId, owners::OwnedSeat};

use super::*;

fn member(number: u8) -> Member {
    Member {
        node_id: NodeId::numbered(number.into()),
        public_key: KeyPair::from_seed(&[number; 32]).public(),
        volume_id: VolumeId([number; 16]),
    }
}

fn labels(seats: &[OfferedSeat<'_>]) -> Vec<String> {
    seats.iter().map(|seat| seat.label.to_string()).collect()
}

#[test]
fn seats_keep_their_labels_and_additional_ones_get_unused_numbers() {
    let old = [member(1), member(7)];
    let (seats, needed) = offered_seats(&old, None, Some(3)).unwrap();
    assert_eq!(labels(&seats), ["node1", "node7", "node8"]);
    assert_eq!(needed, 3);

    let (seats, _) = offered_seats(&old, None, Some(1)).unwrap();
    assert_eq!(labels(&seats), ["node1"]);
}

#[test]
fn every_seat_is_offered_to_its_owner_even_if_fewer_are_needed() {
    let owner = Owner::new("acme".parse().unwrap(), member(9).public_key);
    let seat = OwnedSeat {
        owner: owner.name.clone(),
        entitlement: SeatEntitlement::Vacant,
    };
    let ownership = Ownership {
        owners: vec![owner],
        seats: vec![seat.clone(), seat],
        charter: None,
        governance: None,
    };

    let old = [member(1), member(2)];
    let (seats, needed) = offered_seats(&old, Some(&ownership), Some(1)).unwrap();
    assert_eq!(labels(&seats), ["node3", "node4"]);
    assert_eq!(needed, 1);
    assert!(seats.iter().all(|seat| seat.owner.is_some()));
    assert!(offered_seats(&old, Some(&ownership), Some(3)).is_err());
}

#[test]
fn a_snapshot_of_another_block_is_never_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let exchange = ExchangeDir {
        name: "restart-64".to_owned(),
        path: directory.path().to_owned(),
    };
    let base = Hash([1; 32]);
    assert!(!exchange.has_snapshot_of(base).unwrap());

    fs::write(exchange.path.join(BLOCK), base.to_string()).unwrap();
    assert!(exchange.has_snapshot_of(base).unwrap());
    assert!(exchange.has_snapshot_of(Hash([2; 32])).is_err());
}
