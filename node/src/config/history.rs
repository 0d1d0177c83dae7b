//! How much of the chain's history a node keeps.

use std::{str::FromStr, time::Duration};

use axolotl_chain::{MIN_RETAINED_BLOCKS, MIN_STATE_BLOCKS, StateHistory};
use axolotl_service::user_file;
use axolotl_storage::block_log::BLOCK_LOG_OPTIONS;

/// Blocks are pruned in whole segments, so a budget spans at least this many.
const SEGMENTS_PER_BUDGET: u64 = 16;
/// Default of `STATE_HISTORY`.
const STATE_TTL: Duration = Duration::from_secs(30 * 60);
/// The same on a development chain, where yesterday's transaction should still have a trace.
const DEVELOPMENT_STATE_TTL: Duration = Duration::from_secs(24 * 60 * 60);

/// What a node keeps for clients' lookups. The genesis, which is read later, decides what the settings leave open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lookups {
    pub(super) state_history: Option<StateHistory>,
    pub(super) address_index: Option<bool>,
}

impl Lookups {
    /// Returns how far back the state of blocks is kept.
    pub(crate) fn state_history(self, is_development: bool) -> StateHistory {
        let default = match is_development {
            true => DEVELOPMENT_STATE_TTL,
            false => STATE_TTL,
        };
        self.state_history.unwrap_or(StateHistory::Time(default))
    }

    /// Returns whether every state is kept.
    pub(crate) fn is_archive(self) -> bool {
        self.state_history == Some(StateHistory::All)
    }

    /// Returns whether transactions are indexed by address.
    pub(crate) fn address_index(self, is_development: bool) -> bool {
        self.address_index.unwrap_or(is_development)
    }
}

/// Which blocks a node keeps by its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// Every block.
    All,
    /// So many of the newest.
    Blocks(u64),
    /// As many as fit, with all other data, into so many bytes.
    Bytes(u64),
}

impl Retention {
    pub(super) fn of(blocks: BlocksKept, budget: Option<u64>, state: Option<StateHistory>) -> Self {
        match (blocks.0, budget) {
            (Some(blocks), _) => Self::Blocks(blocks),
            // The successor of an archive node replays its blocks.
            (None, Some(bytes)) if state != Some(StateHistory::All) => Self::Bytes(bytes),
            (None, _) => Self::All,
        }
    }

    /// Returns how many blocks below the head are kept. `u64::MAX` if their number is not limited.
    pub(crate) fn retained_blocks(self) -> u64 {
        match self {
            Self::Blocks(blocks) => blocks.max(MIN_RETAINED_BLOCKS),
            Self::All | Self::Bytes(_) => u64::MAX,
        }
    }

    /// Returns the size of a segment of the block log.
    pub(crate) fn segment_bytes(self) -> u64 {
        let usual = BLOCK_LOG_OPTIONS.segment_bytes;
        match self {
            Self::Bytes(budget) => usual.min(budget / SEGMENTS_PER_BUDGET),
            Self::All | Self::Blocks(_) => usual,
        }
    }
}

/// The value of `STATE_HISTORY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StateKept(pub(super) StateHistory);

impl FromStr for StateKept {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.eq_ignore_ascii_case("all") {
            return Ok(Self(StateHistory::All));
        }
        if let Ok(blocks) = text.parse() {
            return match blocks {
                MIN_STATE_BLOCKS.. => Ok(Self(StateHistory::Blocks(blocks))),
                _ => Err("expected 128 blocks at least"),
            };
        }
        let time = user_file::value::duration(text);
        let expected = "expected a time such as 30m, a number of blocks, or all";
        Ok(Self(StateHistory::Time(time.map_err(|_| expected)?)))
    }
}

/// The value of `HISTORY_BLOCKS`: how many blocks are kept, or all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BlocksKept(pub(super) Option<u64>);

impl FromStr for BlocksKept {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.parse() {
            _ if text.eq_ignore_ascii_case("all") => Ok(Self(None)),
            Ok(MIN_RETAINED_BLOCKS..) => Ok(Self(text.parse().ok())),
            Ok(_) => Err("expected 1000 blocks at least"),
            Err(_) => Err("expected a number of blocks, or all"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_a_number_or_all() {
        let read = |text: &str| text.parse().map(|StateKept(kept)| kept);
        assert_eq!(read("all"), Ok(StateHistory::All));
        assert_eq!(read("128"), Ok(StateHistory::Blocks(128)));
        let day = Duration::from_secs(86_400);
        assert_eq!(read("1day"), Ok(StateHistory::Time(day)));
        for wrong in ["", "127", "-1", "ever", "5 blocks"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
        let read = |text: &str| text.parse().map(|BlocksKept(kept)| kept);
        assert_eq!(read("all"), Ok(None));
        assert_eq!(read("1000"), Ok(Some(1_000)));
        for wrong in ["", "999", "1h"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
