//! Chooses the timeline that a restore continues. This module is pure.

use std::{fmt, str::FromStr};

use axolotl_archive::TimelineId;
use axolotl_chain::ChainEndSummary;
use axolotl_common::Epoch;

/// The value of `--timeline`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimelineSelector {
    /// Matches every timeline with this number.
    Number(Epoch),
    /// Distinguishes two timelines that have the same number.
    Full(TimelineId),
}

impl TimelineSelector {
    pub(super) fn number(self) -> Epoch {
        match self {
            Self::Number(number) => number,
            Self::Full(id) => id.first_epoch,
        }
    }

    pub(super) fn matches(self, id: TimelineId) -> bool {
        match self {
            Self::Number(number) => number == id.first_epoch,
            Self::Full(named_id) => named_id == id,
        }
    }
}

impl FromStr for TimelineSelector {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if let Ok(number) = text.parse() {
            return Ok(Self::Number(Epoch(number)));
        }
        TimelineId::parse(text)
            .map(Self::Full)
            .ok_or("expected a timeline as `axolotl backup list` shows it, such as 64")
    }
}

impl fmt::Display for TimelineSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Number(number) => number.fmt(f),
            Self::Full(id) => id.fmt(f),
        }
    }
}

/// Returns the timeline that a copy of the chain is on.
pub(super) fn timeline_of(copy: &ChainEndSummary) -> TimelineId {
    copy.timelines.current().into()
}

/// Returns the timeline with the highest number among these copies.
///
/// Two restores that knew nothing of each other may have chosen the same number. The timeline
/// whose last block has the later timestamp then wins, because the operator kept running that one.
pub(super) fn latest<'a>(copies: impl Iterator<Item = &'a ChainEndSummary>) -> Option<TimelineId> {
    copies
        .max_by_key(|copy| {
            (
                timeline_of(copy).first_epoch,
                copy.timestamp,
                timeline_of(copy),
            )
        })
        .map(timeline_of)
}

/// Returns the copy with the highest rank on the [`latest`] timeline.
pub(super) fn best<'a>(
    copies: impl Iterator<Item = &'a ChainEndSummary> + Clone,
) -> Option<&'a ChainEndSummary> {
    let id = latest(copies.clone())?;
    copies
        .filter(|copy| timeline_of(copy) == id)
        .max_by_key(|copy| copy.rank())
}

#[cfg(test)]
mod tests {
    use axolotl_common::{Hash, Height, Timeline};

    use super::*;

    fn id(number: u64, record: u8) -> TimelineId {
        TimelineId::from(Timeline {
            first_epoch: Epoch(number),
            first_record_hash: Hash([record; 32]),
            first_height: Height(1),
            adopted_block_hash: None,
        })
    }

    #[test]
    fn a_bare_number_selects_every_timeline_of_that_epoch_and_a_full_id_selects_only_one() {
        let name = |text: &str| text.parse::<TimelineSelector>().unwrap();
        let (first, second) = (id(64, 0xab), id(64, 0xcd));

        assert!(name("64").matches(first) && name("64").matches(second));
        assert!(!name("65").matches(first));
        for full in [first.to_string(), "64-ABABABABABABABAB".to_owned()] {
            assert!(name(&full).matches(first) && !name(&full).matches(second));
        }
    }

    #[test]
    fn malformed_timeline_names_are_rejected() {
        for text in ["", "-1", "latest", "64-", "64-zzzzzzzzzzzzzzzz"] {
            assert!(text.parse::<TimelineSelector>().is_err(), "{text:?}");
        }
    }
}
