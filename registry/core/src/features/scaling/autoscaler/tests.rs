use proptest::prelude::*;

use super::*;
use crate::features::scaling::types::LoadTarget;

const COOL_DOWN: Duration = Duration::from_secs(60);

fn rules(each: u32, max: usize) -> ObserverRules {
    ObserverRules {
        min_observers: 0,
        max_observers: max,
        load_target: Some(LoadTarget::ReadsPerSecond(each)),
        scale_down_delay: COOL_DOWN,
    }
}

/// Reviews a load once a second for this long; returns each number that was wanted, without repetitions.
fn follow(
    scaling: &mut ObserverScaling,
    rules: &ObserverRules,
    now: &mut Now,
    seconds: u64,
    load: impl Fn(u64) -> u64,
) -> Vec<usize> {
    let mut wanted = vec![scaling.wanted(rules)];
    for second in 0..seconds {
        *now += Duration::from_secs(1);
        scaling.review(rules, load(second), *now);
        wanted.push(scaling.wanted(rules));
    }
    wanted.dedup();
    wanted
}

#[test]
fn observers_are_added_when_the_load_rises_and_removed_after_it_falls() {
    let (rules, mut scaling, mut now) = (rules(50, 6), ObserverScaling::default(), Now::ZERO);
    let mut follow = |seconds, load| follow(&mut scaling, &rules, &mut now, seconds, |_| load);
    assert_eq!(follow(120, 20), [0], "the validators bear it");
    assert_eq!(follow(4, 400), [0], "a burst");
    assert_eq!(follow(120, 20), [0]);
    assert_eq!(follow(120, 110), [0, 3]);
    assert_eq!(follow(120, 400), [3, 6], "the upper bound");
    assert_eq!(follow(59, 0), [6], "it may come back");
    assert_eq!(follow(1, 400), [6]);
    assert_eq!(follow(60, 0), [6]);
    assert_eq!(follow(1, 0), [6, 0]);
}

#[test]
fn an_operator_sets_the_minimum_number_of_observers() {
    let rules = ObserverRules {
        min_observers: 1,
        load_target: None,
        ..rules(50, 4)
    };
    let (mut scaling, mut now) = (ObserverScaling::restored(0, 3, &rules), Now::ZERO);
    assert_eq!(follow(&mut scaling, &rules, &mut now, 99, |_| 999), [1]);
    scaling.requested_observers = 3;
    assert_eq!(follow(&mut scaling, &rules, &mut now, 99, |_| 0), [3]);
}

#[test]
fn observers_running_at_startup_stay_until_the_load_is_known_to_be_low() {
    let (rules, mut now) = (rules(50, 6), Now::ZERO);
    let mut scaling = ObserverScaling::restored(0, 4, &rules);
    assert_eq!(follow(&mut scaling, &rules, &mut now, 60, |_| 60), [4]);
    assert_eq!(follow(&mut scaling, &rules, &mut now, 60, |_| 60), [4, 2]);
}

proptest! {
    /// A load that moves within a fifth changes the number in one direction only.
    #[test]
    fn load_that_fluctuates_slightly_changes_the_observer_count_in_one_direction_only(
        least in 1..3_000_u64,
        each in 1..200_u32,
        present in 0..20_usize,
        steps in prop::collection::vec((0..=100_u64, 1..20_u64), 60),
    ) {
        let (rules, mut now) = (rules(each, 20), Now::ZERO);
        let mut scaling = ObserverScaling::restored(0, present, &rules);
        let mut wanted = vec![scaling.wanted(&rules)];
        for (place, seconds) in steps {
            let load = least + least * place / 500;
            wanted.extend(follow(&mut scaling, &rules, &mut now, seconds, |_| load));
        }
        let falls = wanted.is_sorted_by(|one, next| one >= next);
        prop_assert!(wanted.is_sorted() || falls, "{wanted:?}");
    }

    /// The bounds hold whatever happens, and a load that stays is borne, by no more observers than bear a quarter more.
    #[test]
    fn the_observer_count_stays_within_its_bounds_and_settles_under_a_steady_load(
        history in prop::collection::vec((any::<u64>(), 1..100_u64, 0..=9_usize), 0..20),
        load in 0..3_000_u64,
        each in 1..200_u32,
        min in 0..3_usize,
    ) {
        let (rules, mut now) = (ObserverRules { min_observers: min, ..rules(each, 9) }, Now::ZERO);
        let mut scaling = ObserverScaling::default();
        for (load, seconds, requested) in history {
            scaling.requested_observers = requested;
            let wanted = follow(&mut scaling, &rules, &mut now, seconds, |_| load);
            prop_assert!(wanted.iter().all(|count| (min..=9).contains(count)), "{wanted:?}");
        }
        scaling.requested_observers = 0;
        follow(&mut scaling, &rules, &mut now, 4 * COOL_DOWN.as_secs(), |_| load);
        let settled = follow(&mut scaling, &rules, &mut now, 600, |_| load);
        prop_assert_eq!(settled.len(), 1, "{:?}", settled);
        let target = LoadTarget::ReadsPerSecond(each);
        let least = target.needed(load * 10 / 11).clamp(min, 9);
        let most = target.needed(load * 5 / 4).clamp(min, 9);
        prop_assert!((least..=most).contains(&settled[0]), "{} for {load}, {each} each", settled[0]);
    }
}
