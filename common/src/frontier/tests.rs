use super::*;

fn at(timeline: Option<u64>, epoch: u64, height: u64, hash: u8) -> Frontier {
    Frontier {
        timeline_start_epoch: timeline.map(Epoch),
        epoch: Epoch(epoch),
        height: Height(height),
        block_hash: (hash > 0).then_some(Hash([hash; 32])),
    }
}

#[test]
fn a_chain_copy_is_compared_with_the_highest_proven_position_by_timeline_epoch_height_and_hash() {
    let frontier = at(Some(2), 5, 100, 1);
    for (copy, expected) in [
        (at(Some(2), 5, 100, 1), FrontierGap::None),
        (at(None, 5, 100, 0), FrontierGap::None),
        (at(None, 5, 101, 2), FrontierGap::None),
        (at(Some(2), 6, 100, 1), FrontierGap::None),
        (at(None, 5, 99, 2), FrontierGap::LastBlock),
        (at(None, 5, 98, 2), FrontierGap::Blocks),
        (at(Some(2), 4, 100, 1), FrontierGap::Epoch),
        (at(None, 4, 200, 2), FrontierGap::Epoch),
        (at(Some(0), 9, 200, 2), FrontierGap::Timeline),
        // An accepted loss ranks above everything before it.
        (at(Some(3), 3, 100, 2), FrontierGap::None),
        (at(None, 6, 50, 2), FrontierGap::None),
        (at(None, 5, 100, 2), FrontierGap::Fork),
        (at(Some(2), 6, 100, 2), FrontierGap::Fork),
        (at(Some(2), 6, 99, 2), FrontierGap::Fork),
        (at(Some(2), 4, 101, 2), FrontierGap::Fork),
    ] {
        assert_eq!(frontier.compare(&copy), expected, "{copy:?}");
    }
}
