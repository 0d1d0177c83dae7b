use super::*;

#[test]
fn the_same_events_have_the_same_number_but_once_a_connection() {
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
