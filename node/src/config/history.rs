//! How much of the chain's history a node keeps.

use std::{path::Path, str::FromStr, time::Duration};

use anyhow::anyhow;
use axolotl_chain::{MIN_RETAINED_BLOCKS, MIN_STATE_BLOCKS, StateHistoryRetention};
use axolotl_files::{FileError, read_if_exists, remove_if_exists, write_atomic};
use axolotl_service::user_file;
use axolotl_storage::block_log::BLOCK_LOG_OPTIONS;

/// Blocks are pruned in whole segments, so a budget spans at least this many.
const SEGMENTS_PER_BUDGET: u64 = 16;
/// Default of `STATE_HISTORY`.
const STATE_TTL: Duration = Duration::from_mins(30);
/// Default of `STATE_HISTORY` on a development chain, where yesterday's transaction should still
/// have a trace.
const DEVELOPMENT_STATE_TTL: Duration = Duration::from_hours(24);
/// The file in the data directory that holds the last `STATE_HISTORY`.
const STATE_HISTORY_FILE: &str = "state_history";
/// The limit of that file, which holds one number.
const MAX_STATE_HISTORY_BYTES: u64 = 64;

/// Returns the `STATE_HISTORY` of the node's last start. A start that has lost the setting must
/// use this value, because pruned state does not come back.
pub(super) fn saved_state_history(
    data_dir: &Path,
) -> anyhow::Result<Option<StateHistoryRetention>> {
    let file = data_dir.join(STATE_HISTORY_FILE);
    // Opening a directory that cannot be entered fails later, with better advice.
    if !file.exists() {
        return Ok(None);
    }

    let bytes = read_if_exists(&file, MAX_STATE_HISTORY_BYTES)?.unwrap_or_default();
    let StateHistoryArg(kept) = String::from_utf8_lossy(&bytes)
        .trim()
        .parse::<StateHistoryArg>()
        .map_err(|why| anyhow!("{}: {why}", file.display()))?;
    Ok(Some(kept))
}

/// What a node keeps for clients' lookups. The defaults of unset fields depend on the genesis,
/// which is read after the settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LookupSettings {
    pub(super) state_history: Option<StateHistoryRetention>,
    pub(super) has_address_index: Option<bool>,
}

impl LookupSettings {
    /// Returns how far back the state of blocks is kept.
    pub(crate) fn state_history(self, is_development: bool) -> StateHistoryRetention {
        let default = if is_development {
            DEVELOPMENT_STATE_TTL
        } else {
            STATE_TTL
        };
        self.state_history
            .unwrap_or(StateHistoryRetention::Time(default))
    }

    /// Saves `STATE_HISTORY` for [`saved_state_history`]. The caller must have locked the directory.
    pub(crate) fn save_state_history(self, data_dir: &Path) -> Result<(), FileError> {
        // A node must start on a full disk, so write only a change.
        if saved_state_history(data_dir).is_ok_and(|saved| saved == self.state_history) {
            return Ok(());
        }

        let file = data_dir.join(STATE_HISTORY_FILE);
        let text = match self.state_history {
            None => return remove_if_exists(&file).map(drop),
            Some(StateHistoryRetention::All) => "all".to_owned(),
            Some(StateHistoryRetention::Blocks(blocks)) => blocks.to_string(),
            Some(StateHistoryRetention::Time(time)) => format!("{}s", time.as_secs()),
        };
        write_atomic(&file, text.as_bytes())
    }

    /// Returns whether every state is kept.
    pub(crate) fn is_archive(self) -> bool {
        self.state_history == Some(StateHistoryRetention::All)
    }

    /// Returns whether transactions are indexed by address.
    pub(crate) fn address_index(self, is_development: bool) -> bool {
        self.has_address_index.unwrap_or(is_development)
    }
}

/// Which blocks a node keeps, according to its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockRetention {
    /// Every block.
    All,
    /// This number of the newest blocks.
    Blocks(u64),
    /// As many blocks as fit into this number of bytes, together with all other data.
    Bytes(u64),
}

impl BlockRetention {
    pub(super) fn of(
        blocks: HistoryBlocksArg,
        budget: Option<u64>,
        state: Option<StateHistoryRetention>,
    ) -> Self {
        match (blocks.0, budget) {
            (Some(blocks), _) => Self::Blocks(blocks),
            // An archive node keeps every block despite a budget, because its replacement has to
            // replay them.
            (None, Some(bytes)) if state != Some(StateHistoryRetention::All) => Self::Bytes(bytes),
            (None, _) => Self::All,
        }
    }

    /// Returns how many blocks below the head are kept, or `u64::MAX` if there is no limit.
    pub(crate) fn retained_blocks(self) -> u64 {
        match self {
            Self::Blocks(blocks) => blocks.max(MIN_RETAINED_BLOCKS),
            Self::All | Self::Bytes(_) => u64::MAX,
        }
    }

    /// Returns the size of a segment of the block log.
    pub(crate) fn segment_bytes(self) -> u64 {
        let default_bytes = BLOCK_LOG_OPTIONS.max_segment_bytes;
        match self {
            Self::Bytes(budget) => default_bytes.min(budget / SEGMENTS_PER_BUDGET),
            Self::All | Self::Blocks(_) => default_bytes,
        }
    }
}

/// The value of `STATE_HISTORY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StateHistoryArg(pub(super) StateHistoryRetention);

impl FromStr for StateHistoryArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.eq_ignore_ascii_case("all") {
            return Ok(Self(StateHistoryRetention::All));
        }

        if let Ok(blocks) = text.parse() {
            return match blocks {
                MIN_STATE_BLOCKS.. => Ok(Self(StateHistoryRetention::Blocks(blocks))),
                _ => Err("expected 128 blocks at least"),
            };
        }

        let time = user_file::value::duration(text);
        let time = time.map_err(|_| "expected a time such as 30m, a number of blocks, or all")?;
        Ok(Self(StateHistoryRetention::Time(time)))
    }
}

/// The value of `HISTORY_BLOCKS`: how many blocks are kept. `None` means all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HistoryBlocksArg(pub(super) Option<u64>);

impl FromStr for HistoryBlocksArg {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text.eq_ignore_ascii_case("all") {
            return Ok(Self(None));
        }

        match text.parse::<u64>() {
            Ok(blocks @ MIN_RETAINED_BLOCKS..) => Ok(Self(Some(blocks))),
            Ok(_) => Err("expected 1000 blocks at least"),
            Err(_) => Err("expected a number of blocks, or all"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn history_settings_parse_as_a_time_a_block_count_or_all() {
        let read = |text: &str| text.parse().map(|StateHistoryArg(kept)| kept);
        assert_eq!(read("all"), Ok(StateHistoryRetention::All));
        assert_eq!(read("128"), Ok(StateHistoryRetention::Blocks(128)));
        let day = Duration::from_hours(24);
        assert_eq!(read("1day"), Ok(StateHistoryRetention::Time(day)));
        for wrong in ["", "127", "-1", "ever", "5 blocks"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
        let read = |text: &str| text.parse().map(|HistoryBlocksArg(kept)| kept);
        assert_eq!(read("all"), Ok(None));
        assert_eq!(read("1000"), Ok(Some(1_000)));
        for wrong in ["", "999", "1h"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
