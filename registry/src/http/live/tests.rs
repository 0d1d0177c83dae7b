use super::*;

fn newest(events: impl IntoIterator<Item = u64>) -> Newest {
    let events = events.into_iter();
    Newest {
        events: events.map(|id| (id, id.to_string().into())).collect(),
        leaders: VecDeque::new(),
        status: "status".into(),
    }
}

#[test]
fn a_reader_receives_the_events_that_it_lacks_and_the_status() {
    let newest = newest([3, 4, 7]);
    let table: [(u64, &[&str]); 4] = [
        (0, &["3", "4", "7", "status"]),
        (4, &["7", "status"]),
        (7, &["status"]),
        // It saw the events of another registry.
        (8, &["3", "4", "7", "status"]),
    ];
    for (last, expected) in table {
        assert_eq!(newest.after(last), expected, "after {last}");
    }
}

#[test]
fn readers_have_a_bounded_number_of_places() {
    let live = Live::new();
    let places: Vec<_> = (0..MAX_READERS).map(|_| live.place().unwrap()).collect();
    assert_eq!(live.place().unwrap_err(), RequestFault::Busy);
    drop(places);
    assert!(live.place().is_ok());
}

#[tokio::test]
async fn a_reader_that_is_too_far_behind_is_cut_off() {
    let live = Live::new();
    let reader = || LiveSubscription {
        ready: VecDeque::from([Bytes::from("first")]),
        changes: live.changes.subscribe(),
        ending: CancellationToken::new(),
        _place: live.place().unwrap(),
        _busy: None,
    };
    let (mut prompt, mut slow) = (reader(), reader());
    for reader in [&mut prompt, &mut slow] {
        assert_eq!(reader.next().await.unwrap(), "first");
    }
    for change in 0..=MAX_BEHIND {
        let text = Bytes::from(change.to_string());
        live.changes.send(text.clone()).unwrap();
        assert_eq!(prompt.next().await, Some(text));
    }
    assert_eq!(slow.next().await, None);
}
