use super::*;

#[test]
fn a_topic_has_the_same_id_on_all_connections_and_a_new_id_when_repeated() {
    let (one, two) = (Subscriber::default(), Subscriber::default());
    let add = |subscriber: &Subscriber| subscriber.add(&[7], &Topic::NewHeads);
    let first = add(&one).unwrap();
    assert_eq!(add(&two).unwrap(), first);
    assert_ne!(add(&one).unwrap(), first);
    for _ in 2..MAX_SUBSCRIPTIONS {
        add(&one).unwrap();
    }
    assert_eq!(add(&one).unwrap_err().kind, ErrorKind::Limit);
}
