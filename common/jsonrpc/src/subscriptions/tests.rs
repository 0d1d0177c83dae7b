use super::*;

#[test]
fn equal_subscriptions_share_an_id_across_connections_but_not_within_a_connection() {
    let (one, two) = (Subscriber::default(), Subscriber::default());
    let add = |subscriber: &Subscriber| subscriber.add(&[7], &SubscriptionTopic::NewHeads);
    let first = add(&one).unwrap();
    assert_eq!(add(&two).unwrap(), first);
    assert_ne!(add(&one).unwrap(), first);
    for _ in 2..MAX_SUBSCRIPTIONS {
        add(&one).unwrap();
    }
    assert_eq!(add(&one).unwrap_err().kind, ErrorKind::Limit);
}
