use axolotl_common::origin::MAX_ORIGIN;

use super::*;

fn segment(last: u64) -> Segment {
    Segment {
        timeline: Timeline::ORIGINAL.into(),
        first_height: Height(last - 1),
        last_height: Height(last),
        last_block_hash: Hash([7; 32]),
    }
}

#[test]
fn segment_names_parse_back_and_sort_by_height_even_at_very_large_heights() {
    let powers = (1..=15).map(|exponent| 10_u64.pow(exponent));
    let heights = powers.chain([2 * MAX_ORIGIN]).flat_map(|at| [at - 1, at]);
    let mut previous = String::new();
    for segment in heights.map(segment) {
        let (name, stem) = (segment.name(), segment.timeline.stem(segment.last_height));
        assert_eq!(Segment::parse(&name), Some(segment), "{name}");
        assert!(previous < stem && stem < name, "{previous}, {name}");
        previous = name;
    }
    assert_eq!(Segment::parse(&segment(u64::MAX).name()), None);
}

#[test]
fn the_format_of_segment_object_names_does_not_change() {
    for (last, heights) in [
        (12_345, "00000001/000000012345-000000012344"),
        (
            1_000_000_000_000,
            "x000100000000/1000000000000-999999999999",
        ),
    ] {
        let segment = segment(last);
        let expected = format!(
            "blocks/00000000-0000000000000000/{heights}-{}.age",
            segment.last_block_hash
        );
        assert_eq!(segment.name(), expected);
    }
}
