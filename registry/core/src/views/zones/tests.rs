use proptest::prelude::*;

use super::*;

/// Validators in zones of these sizes; the first zone has no name if `unnamed`.
fn placed(sizes: &[usize], unnamed: bool) -> Vec<SeatInZone> {
    let mut placed = Vec::new();
    for (place, size) in sizes.iter().enumerate() {
        let zone: Option<Zone> =
            (place > 0 || !unnamed).then(|| format!("z{place}").parse().unwrap());
        for _ in 0..*size {
            placed.push(SeatInZone {
                node: NodeId::numbered(placed.len() as u64 + 1),
                zone: zone.clone(),
                votes: true,
            });
        }
    }
    placed
}

fn judged(sizes: &[usize], trust: Trust) -> (usize, Vec<ZoneLoss>) {
    let found = survey(&placed(sizes, false), QuorumRule::Byzantine, trust).unwrap();
    let losses = found.zones.iter().map(|zone| zone.loss);
    (found.tolerated, losses.collect())
}

#[test]
fn the_loss_of_a_zone_is_a_replacement_a_recovery_or_a_stop() {
    use ZoneLoss::{Recovery, Replacement, Stop};
    let table = [
        (&[1, 1, 1, 1][..], 1, vec![Replacement; 4]),
        // 2 + 3 > 4: two survivors and a quorum share a member.
        (&[2, 1, 1][..], 0, vec![Recovery, Replacement, Replacement]),
        (&[2, 2][..], 0, vec![Recovery; 2]),
        (&[3, 1][..], 0, vec![Stop, Replacement]),
        (&[2, 2, 2, 1][..], 1, vec![Replacement; 4]),
        (&[3, 2, 2][..], 0, vec![Recovery, Replacement, Replacement]),
        (&[1; 7][..], 2, vec![Replacement; 7]),
        (&[1, 1, 1][..], 0, vec![Recovery; 3]),
    ];
    for (sizes, tolerated, losses) in table {
        assert_eq!(
            judged(sizes, Trust::Crash),
            (tolerated, losses),
            "{sizes:?}"
        );
    }
    let careful = judged(&[2, 1, 1], Trust::Byzantine);
    assert_eq!(careful.1, [Stop, Replacement, Replacement]);
}

#[test]
fn validators_that_do_not_vote_are_missing_already() {
    let mut four = placed(&[1, 1, 1, 1], false);
    four[0].votes = false;
    let found = survey(&four, QuorumRule::Byzantine, Trust::Crash).unwrap();
    assert_eq!(found.tolerated, 0);
    let losses: Vec<ZoneLoss> = found.zones.iter().map(|zone| zone.loss).collect();
    let next = ZoneLoss::Recovery;
    assert_eq!(losses, [ZoneLoss::Replacement, next, next, next]);
}

#[test]
fn without_any_zone_nothing_is_said() {
    let mut four = placed(&[4], true);
    assert_eq!(survey(&four, QuorumRule::Byzantine, Trust::Crash), None);
    four[3].zone = Some("a".parse().unwrap());
    let found = survey(&four, QuorumRule::Byzantine, Trust::Crash).unwrap();
    let names: Vec<Option<&str>> = found
        .zones
        .iter()
        .map(|zone| zone.zone.as_ref().map(Zone::as_str))
        .collect();
    assert_eq!(names, [None, Some("a")]);
}

proptest! {
    /// Whichever zones fail, as many as are tolerated leave a quorum, and of one more some choice does not.
    #[test]
    fn so_many_zones_may_fail_whichever_they_are(sizes in prop::collection::vec(1..5usize, 1..7)) {
        let n: usize = sizes.iter().sum();
        let quorum = QuorumRule::Byzantine.quorum(n);
        let (tolerated, losses) = judged(&sizes, Trust::Crash);
        let left = |lost: u32| -> usize {
            let stays = |place: &usize| lost & (1u32 << *place) == 0;
            (0..sizes.len()).filter(stays).map(|place| sizes[place]).sum()
        };
        let choices = || 0..1u32 << sizes.len();
        let all_go_on = |count: usize| {
            let mut of_count = choices().filter(|lost| lost.count_ones() as usize == count);
            of_count.all(|lost| left(lost) >= quorum)
        };
        prop_assert!(all_go_on(tolerated), "{sizes:?}: {tolerated}");
        prop_assert!(!all_go_on(tolerated + 1), "{sizes:?}: more than {tolerated}");
        for (place, loss) in losses.iter().enumerate() {
            let goes_on = left(1u32 << place) >= quorum;
            prop_assert_eq!(goes_on, *loss == ZoneLoss::Replacement, "{:?}: {}", sizes, place);
        }
    }
}
