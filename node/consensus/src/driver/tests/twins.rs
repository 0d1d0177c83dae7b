//! A key that signs in another process after the amnesia check has passed.

use super::*;

fn nil_prevote(epoch: u64, height: u64, round: u32, validator: u8) -> SignedVote {
    let Payload::Vote(signed) = vote(epoch, height, round, validator).payload else {
        unreachable!("a vote");
    };
    signed
}

fn show(driver: &mut Driver, vote: SignedVote) -> Vec<Effect> {
    let (from, vote) = (key(2).public(), Some(vote));
    driver.step(Now::ZERO, testimony(from, vote))
}

#[test]
fn a_node_stops_voting_when_a_peer_shows_it_a_vote_by_another_process_with_its_key() {
    let forged = SignedVote {
        signature: axolotl_common::Signature([0; 64]),
        ..nil_prevote(3, 5, 0, 1)
    };
    for (vote, unfit) in [
        (nil_prevote(3, 5, 0, 1), true),
        (nil_prevote(3, 9, 0, 1), true),
        // From before the start.
        (nil_prevote(3, 4, 0, 1), false),
        (nil_prevote(2, 9, 0, 1), false),
        // Not signed with this key.
        (nil_prevote(3, 5, 0, 2), false),
        (forged, false),
    ] {
        let (mut driver, set) = at_height_five();
        // It follows by sync, without a vote.
        driver.step(Now::ZERO, Input::BeginHeight(start(7, &set, None)));
        let effects = show(&mut driver, vote);
        assert_eq!(effects.contains(&Effect::Unfit { vote }), unfit, "{vote:?}");
        assert_eq!(driver.is_unfit(), unfit, "{vote:?}");
    }
}

#[test]
fn a_node_keeps_voting_when_a_peer_shows_it_a_vote_that_it_signed_itself() {
    let mut net = Loopback::new(4, 3);
    let mut held = Vec::new();
    while let Some((node, input)) = net.queue.pop_front() {
        let effects = net.drivers[node].step(Now::ZERO, input);
        net.perform(node, effects);
        held.extend(net.drivers[1].highest_vote_of(&key(1).public()).copied());
        held.dedup();
        // A status may be of any age.
        for vote in &held {
            show(&mut net.drivers[0], *vote);
        }
    }
    assert!(!held.is_empty() && !net.drivers[0].is_unfit());
}
