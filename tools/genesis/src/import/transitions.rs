//! Decides which transitions (changes of settings that a genesis schedules) the old chain reached.
//!
//! In Besu, a transition has the same unit as the fork before it (`ForksSchedule`): after the first
//! fork that is scheduled by time, its `block` is a timestamp. Neither the genesis nor a dump has
//! the time of the last block, so the time of the import is used instead.

use super::{
    fields::{ForeignSetting, SettingFault, UntranslatedSettings},
    report::{FieldDeviationReason, ImportReport},
};

/// 1 January 2023. After a fork by time, a lower `block` is ambiguous: depending on its release,
/// Besu reads it as a height or as a time, or refuses it.
pub(super) const EARLIEST_TIMESTAMP: u64 = 1_672_531_200;
/// The key prefixes of Besu's lists of transitions. GoQuorum has a single list, always by height.
const BESU_LISTS: [&str; 3] = [
    ".config.transitions.clique.",
    ".config.transitions.ibft2.",
    ".config.transitions.qbft.",
];

/// Removes and reports the transitions that come after the block `head`, or after the time `now`.
pub(super) fn drop_unreached(
    fields: &mut UntranslatedSettings,
    head: u64,
    now: u64,
    report: &mut ImportReport,
) -> Result<(), SettingFault> {
    let first_time = first_fork_time(fields);
    let is_by_time = |field: &ForeignSetting| follows_fork_by_time(field, first_time);
    for field in
        fields.take_all(|field| !is_by_time(field) && field.transition_block_or_time > head)
    {
        report.unsupported(&field.path_as_written, FieldDeviationReason::NotReached);
    }
    for field in fields.take_all(|field| is_by_time(field) && field.transition_block_or_time > now)
    {
        report.unsupported(
            &field.path_as_written,
            FieldDeviationReason::FutureTransition,
        );
    }

    // Report the transitions by time that remain. Skip changes of validators: validators never
    // carry over, so the time of such a change does not matter.
    for field in fields
        .iter()
        .filter(|field| is_by_time(field) && !field.normalized_path.contains("validator"))
    {
        let transition = field
            .path_as_written
            .split_inclusive(']')
            .next()
            .unwrap_or_default();
        // The beneficiary and the reward are part of the fork's rules, so for these settings every
        // release of Besu reads `block` as a time.
        let is_about_payment = field.normalized_path_ends_with("miningbeneficiary")
            || field.normalized_path_ends_with("blockreward");
        if field.transition_block_or_time >= EARLIEST_TIMESTAMP || is_about_payment {
            report.differs(transition, FieldDeviationReason::PastTransition);
        } else if field.transition_block_or_time > head {
            let path = transition.to_owned();
            return Err(SettingFault::HeightOrTime { path });
        }
    }
    Ok(())
}

/// Returns the timestamp of the first fork that is scheduled by time.
pub(super) fn first_fork_time(fields: &UntranslatedSettings) -> Option<u64> {
    fields.iter().filter_map(fork_time).min()
}

/// Returns whether a setting is in a transition of Besu whose `block` is a timestamp.
pub(super) fn follows_fork_by_time(field: &ForeignSetting, first_fork_time: Option<u64>) -> bool {
    first_fork_time.is_some_and(|time| field.transition_block_or_time >= time)
        && BESU_LISTS
            .iter()
            .any(|list| field.normalized_path.starts_with(*list))
}

/// Returns the time of a fork such as `config.shanghaiTime`.
fn fork_time(field: &ForeignSetting) -> Option<u64> {
    let fork = field
        .normalized_path
        .strip_prefix(".config.")?
        .strip_suffix("time")?;
    field
        .number()
        .ok()
        .filter(|_| fork != "block" && !fork.contains('.'))
}
