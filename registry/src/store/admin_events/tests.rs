use std::time::UNIX_EPOCH;

use super::*;
use crate::store::{MAX_EVENTS, tests::event};

fn call(id: u64, time: SystemTime) -> Event {
    Event {
        actor: Some("ann".to_owned()),
        time: humantime::format_rfc3339_millis(time).to_string(),
        ..event(id)
    }
}

fn ids(store: &Store, after: u64, limit: usize) -> Vec<u64> {
    let events = merged_after(store, after, limit).unwrap();
    events.iter().map(|event| event.id).collect()
}

#[test]
fn other_events_do_not_displace_them() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    for id in 1..=MAX_EVENTS as u64 + 10 {
        match id {
            2 | 11 => put(&mut store, &call(id, UNIX_EPOCH), UNIX_EPOCH).unwrap(),
            _ => store.put_event(&event(id)).unwrap(),
        }
    }
    assert_eq!(ids(&store, 0, 2), [2, 10]);
    assert_eq!(ids(&store, 10, 2), [11, 12]);
    assert_eq!(newest(&store).unwrap().unwrap().id, 11);

    let copy = store.copy().unwrap();
    store.fill(&copy).unwrap();
    assert_eq!(ids(&store, 0, 3), [2, 10, 11]);
    store.fill(&copy.without_events()).unwrap();
    assert!(ids(&store, 0, 3).is_empty());
}

#[test]
fn the_oldest_end_at_the_cap_or_when_they_expire() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = Store::open(dir.path()).unwrap();
    let (mut batch, full) = (Batch::default(), MAX_ADMIN_EVENTS as u64);
    for id in 1..full {
        let event = call(id, UNIX_EPOCH);
        batch.put_meta(&key(id, &event.time), &event);
    }
    store.commit(batch).unwrap();
    for (id, age, oldest) in [(full, TTL, 1), (full + 1, TTL, 2), (full + 2, TTL * 2, 4)] {
        let now = UNIX_EPOCH + age;
        put(&mut store, &call(id, now), now).unwrap();
        assert_eq!(ids(&store, 0, 1), [oldest]);
    }
}
