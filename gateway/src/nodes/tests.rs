use axolotl_common::Epoch;

use super::*;

fn place(name: &str, is_observer: bool) -> NodeEndpoints {
    NodeEndpoints {
        name: name.to_owned(),
        urls: vec![format!("http://{name}")],
        peer_id: None,
        is_observer,
    }
}

fn head(height: u64) -> HeadMark {
    HeadMark::new(&axolotl_common::Hash([1; 32]), Epoch(0), Height(height))
}

fn four() -> Nodes {
    let nodes = Nodes::default();
    let names = ["node1", "node2", "node3", "node4"];
    nodes.replace_list(names.into_iter().map(|name| place(name, name == "node3")));
    for node in nodes.all().iter() {
        nodes.found(node, &node.endpoints.urls[0], head(7));
    }
    nodes
}

fn names(nodes: &[Arc<Node>]) -> Vec<&str> {
    nodes
        .iter()
        .map(|node| node.endpoints.name.as_str())
        .collect()
}

#[test]
fn reads_prefer_nodes_that_have_the_requested_head_then_observers_then_the_least_busy() {
    let nodes = four();
    assert_eq!(names(&nodes.for_reads(&head(7)))[0], "node3");
    let all = nodes.all();
    all[1].note_head(head(8));
    let order = nodes.for_reads(&head(8));
    assert_eq!(names(&order)[..2], ["node2", "node3"]);
    // Among equals the one with the fewest calls.
    let _calls = [
        all[0].begin_call(),
        all[3].begin_call(),
        all[0].begin_call(),
    ];
    assert_eq!(names(&nodes.for_reads(&head(8)))[2..], ["node4", "node1"]);
    all[1].set_address(None);
    assert_eq!(nodes.for_reads(&head(8)).len(), 3);
}

#[test]
fn a_cut_off_observer_gets_reads_last() {
    let nodes = four();
    for node in nodes.all().iter() {
        node.set_ready(!node.endpoints.is_observer);
    }

    assert_eq!(names(&nodes.for_reads(&head(7)))[3], "node3");
}

#[test]
fn a_ready_node_does_not_count_as_up_to_date_if_no_other_node_confirms_its_head_in_time() {
    let nodes = four();
    let all = nodes.all();
    let start = Instant::now();
    assert!(!nodes.has_current());

    all[0].set_ready(true);
    nodes.record_answer_head(&all[0], head(50));
    nodes.review(start);
    assert!(nodes.has_current(), "others may still get there");

    nodes.review(start + CONFIRMATION_TIMEOUT);
    assert!(!nodes.has_current(), "clients are back at block 7");

    all[1].note_head(head(50));
    nodes.review(start + CONFIRMATION_TIMEOUT);
    assert!(nodes.has_current());

    all[0].note_head(head(50 + MAX_LAG + 1));
    assert!(!nodes.has_current(), "too far ahead");
}

#[test]
fn lookups_of_old_blocks_prefer_the_nodes_with_the_longest_history() {
    let nodes = four();
    let all = nodes.all();
    for (node, oldest) in all.iter().zip([900, 1, 500, 0]) {
        node.set_oldest_height(Height(oldest), Origin::ZERO);
    }
    for _ in 0..4 {
        let order = nodes.for_batches(&head(7));
        assert!(order[0].holds_all() && order[1].holds_all());
        assert_eq!(names(&order)[2..], ["node3", "node1"], "an observer first");
    }
    let mut order = nodes.for_reads(&head(7));
    sort_by_oldest(&mut order, &head(7));
    assert_eq!(names(&order), ["node4", "node2", "node3", "node1"]);
    all[0].note_head(head(8));
    sort_by_oldest(&mut order, &head(8));
    assert_eq!(names(&order), ["node1", "node4", "node2", "node3"]);
    // A successor that has shown the newest head still comes after the nodes with the whole
    // answer.
    assert_eq!(
        names(&nodes.for_histories(&head(8))),
        ["node4", "node2", "node3", "node1"]
    );
    assert!(nodes.for_batches(&head(8))[0].holds_all());
    all[1].set_ready(true);
    assert_eq!(names(&nodes.for_pool(&head(8)))[0], "node2");
}

#[test]
fn a_head_that_only_one_node_reports_is_refused_or_withdrawn_after_a_timeout() {
    let nodes = four();
    let all = nodes.all();
    let start = Instant::now();
    let after = |seconds| start + Duration::from_secs(seconds);
    nodes.review(start);
    assert!(!nodes.record_answer_head(&all[0], head(7 + MAX_LAG + 1)));
    assert_eq!(nodes.shown(), HeadMark::default(), "too far ahead");

    let false_epoch = HeadMark::new(&axolotl_common::Hash([1; 32]), Epoch(u64::MAX), Height(8));
    assert!(!nodes.record_answer_head(&all[0], false_epoch));
    assert_eq!(
        nodes.shown(),
        HeadMark::default(),
        "no other node has this epoch"
    );

    let lie = head(50);
    nodes.record_answer_head(&all[1], head(8));
    nodes.record_answer_head(&all[0], lie);
    assert_eq!(nodes.shown(), lie);
    nodes.review(after(1));
    nodes.review(after(3));
    assert_eq!(nodes.shown(), lie, "others may still get there");
    nodes.review(after(4));
    assert_eq!(nodes.shown(), head(8));
    assert!(!nodes.record_answer_head(&all[0], lie));
    assert!(nodes.record_answer_head(&all[0], head(8)), "it is no newer");
    nodes.record_answer_head(&all[2], head(9));
    assert_eq!(nodes.shown(), head(9), "the liar does not count any more");

    // A node that was only the first one counts again when others are there.
    let epoch = HeadMark::new(&axolotl_common::Hash([1; 32]), Epoch(1), Height(9));
    all[1].is_head_doubted.store(true, Ordering::Relaxed);
    all[1].note_head(epoch);
    all[2].note_head(epoch);
    nodes.review(after(5));
    nodes.record_answer_head(&all[1], epoch);
    assert_eq!(nodes.shown(), epoch);
}

#[test]
fn with_two_nodes_the_reported_head_does_not_fall_back_to_that_of_a_stuck_node() {
    let nodes = four();
    nodes.replace_list([place("node1", false), place("node2", false)].into_iter());
    let (all, start) = (nodes.all(), Instant::now());
    nodes.record_answer_head(&all[0], head(500));
    for seconds in [0, 10, 20] {
        nodes.review(start + Duration::from_secs(seconds));
        assert_eq!(nodes.shown(), head(500));
    }
    all[1].note_head(head(8));
    nodes.review(start + Duration::from_secs(21));
    assert_eq!(nodes.shown(), head(500), "it may catch up now");
    nodes.review(start + Duration::from_secs(23));
    assert_eq!(nodes.shown(), head(8), "it goes on, and does not get there");
}

#[test]
fn an_account_is_routed_to_the_same_node_while_that_node_is_available() {
    let nodes = four();
    let accounts: Vec<Address> = (0..200).map(Address::repeat_byte).collect();
    let first = |account: &Address| nodes.for_account(account)[0].endpoints.name.clone();
    let before: Vec<String> = accounts.iter().map(first).collect();
    assert!(!before.contains(&"node3".to_owned()), "observers come last");
    for name in ["node1", "node2", "node4"] {
        assert!(before.iter().any(|first| first == name), "{name} has none");
    }
    nodes.all()[1].set_address(None);
    for (account, before) in accounts.iter().zip(&before) {
        let moved = first(account) != *before;
        assert_eq!(moved, before == "node2", "{account}: {before}");
    }
    // The others can be called, and have just started.
    nodes.all()[3].set_ready(true);
    assert!(accounts.iter().all(|account| first(account) == "node4"));
}

#[test]
fn a_new_node_list_keeps_the_state_of_unchanged_nodes() {
    let nodes = four();
    let (first, last) = (nodes.all()[0].clone(), nodes.all()[3].clone());
    let gone = nodes.replace_list([place("node1", false), place("node5", false)].into_iter());
    assert!(Arc::ptr_eq(&first, &nodes.all()[0]));
    assert!(gone.len() == 3 && Arc::ptr_eq(&last, &gone[2]));
    assert_eq!(names(&nodes.for_reads(&head(7))), ["node1"]);
}

#[test]
fn a_certificate_of_former_validators_does_not_overrule_the_nodes_of_a_later_epoch() {
    let nodes = four();
    let all = nodes.all();
    for node in &all[1..] {
        node.report_head(HeadMark::new(
            &axolotl_common::Hash([1; 32]),
            Epoch(1),
            Height(9),
        ));
    }
    let certified = |height| CertifiedHead {
        mark: head(height),
        last_restart: None,
    };

    assert!(!nodes.offer_certified(&all[0], certified(1_000)));
    assert!(nodes.offer_certified(&all[0], certified(8)));
}
