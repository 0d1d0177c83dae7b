use super::*;

fn snapshot(events: impl IntoIterator<Item = u64>) -> LiveFeedSnapshot {
    let events = events.into_iter();
    LiveFeedSnapshot {
        events: events.map(|id| (id, id.to_string().into())).collect(),
        leader_event_ids: VecDeque::new(),
        encoded_status: "status".into(),
    }
}

#[test]
fn a_new_subscriber_receives_the_events_that_it_missed_and_then_the_status() {
    let snapshot = snapshot([3, 4, 7]);
    let table: [(u64, &[&str]); 4] = [
        (0, &["3", "4", "7", "status"]),
        (4, &["7", "status"]),
        (7, &["status"]),
        // It saw the events of another registry.
        (8, &["3", "4", "7", "status"]),
    ];
    for (last, expected) in table {
        assert_eq!(snapshot.messages_after(last), expected, "after {last}");
    }
}

#[test]
fn readers_beyond_the_limit_are_refused() {
    let live = LiveFeed::new();
    let places: Vec<_> = (0..MAX_READERS)
        .map(|_| live.admit_reader().unwrap())
        .collect();
    assert_eq!(live.admit_reader().unwrap_err(), RequestFault::Busy);
    drop(places);
    assert!(live.admit_reader().is_ok());
}

#[tokio::test]
async fn a_reader_that_is_too_far_behind_is_cut_off() {
    let live = LiveFeed::new();
    let reader = || LiveSubscription {
        initial_messages: VecDeque::from([Bytes::from("first")]),
        changes: live.changes.subscribe(),
        shutdown: CancellationToken::new(),
        _permit: live.admit_reader().unwrap(),
        _connection_busy_guard: None,
    };
    let (mut prompt, mut slow) = (reader(), reader());
    for reader in [&mut prompt, &mut slow] {
        assert_eq!(reader.next().await.unwrap(), "first");
    }
    for change in 0..=MAX_LAGGING_CHANGES {
        let text = Bytes::from(change.to_string());
        live.changes.send(text.clone()).unwrap();
        assert_eq!(prompt.next().await, Some(text));
    }
    assert_eq!(slow.next().await, None);
}
