//! Decides which transitions (changes of settings that a genesis schedules) the old chain reached.
//!
//! In Besu, a transition has the same unit as the fork before it (`ForksSchedule`): after the first
//! fork that is scheduled by time, its `block` is a timestamp. Neither the genesis nor a dump has
//! the time of the last block, so the time of the import is used instead.

use super::{
    fields::{Field, Fields, SettingFault},
    report::{Reason, Report},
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
    fields: &mut Fields,
    head: u64,
    now: u64,
    report: &mut Report,
) -> Result<(), SettingFault> {
    let first_time = first_fork_time(fields);
    let is_by_time = |field: &Field| follows_fork_by_time(field, first_time);
    for field in fields.take_all(|field| !is_by_time(field) && field.from_block > head) {
        report.unsupported(&field.path, Reason::NotReached);
    }
    for field in fields.take_all(|field| is_by_time(field) && field.from_block > now) {
        report.unsupported(&field.path, Reason::FutureTransition);
    }

    // Report the transitions by time that remain. Skip changes of validators: validators never
    // carry over, so the time of such a change does not matter.
    for field in fields
        .iter()
        .filter(|field| is_by_time(field) && !field.key.contains("validator"))
    {
        let transition = field.path.split_inclusive(']').next().unwrap_or_default();
        // The beneficiary and the reward are part of the fork's rules, so for these settings every
        // release of Besu reads `block` as a time.
        let is_about_payment = field.is("miningbeneficiary") || field.is("blockreward");
        if field.from_block >= EARLIEST_TIMESTAMP || is_about_payment {
            report.differs(transition, Reason::PastTransition);
        } else if field.from_block > head {
            let path = transition.to_owned();
            return Err(SettingFault::HeightOrTime { path });
        }
    }
    Ok(())
}

/// Returns the timestamp of the first fork that is scheduled by time.
pub(super) fn first_fork_time(fields: &Fields) -> Option<u64> {
    fields.iter().filter_map(fork_time).min()
}

/// Returns whether a setting is in a transition of Besu whose `block` is a timestamp.
pub(super) fn follows_fork_by_time(field: &Field, first_fork_time: Option<u64>) -> bool {
    first_fork_time.is_some_and(|time| field.from_block >= time)
        && BESU_LISTS.iter().any(|list| field.key.starts_with(*list))
}

/// Returns the time of a fork such as `config.shanghaiTime`.
fn fork_time(field: &Field) -> Option<u64> {
    let fork = field.key.strip_prefix(".config.")?.strip_suffix("time")?;
    field
        .number()
        .ok()
        .filter(|_| fork != "block" && !fork.contains('.'))
}
