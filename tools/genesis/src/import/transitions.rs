//! Decides which transitions the old chain had reached.
//!
//! A transition of Besu takes the unit of the fork before it (`ForksSchedule`): from the first fork by time on, its `block` is
//! a timestamp. Neither genesis nor dump has the time of the last block, so the time of the import stands in for it.

use super::{
    fields::{Field, Fields, SettingFault},
    report::{Reason, Report},
};

/// 1 January 2023. Depending on its release, Besu reads a lower value after a fork by time as a height or a time, or refuses it.
pub(super) const EARLIEST_TIMESTAMP: u64 = 1_672_531_200;
/// Besu's lists. GoQuorum has a single one, always by height.
const BESU_LISTS: [&str; 3] = [
    ".config.transitions.clique.",
    ".config.transitions.ibft2.",
    ".config.transitions.qbft.",
];

/// Takes out the transitions after the block `head`, or after the time `now`.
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
    // Validators do not carry over, whenever they changed.
    for field in fields
        .iter()
        .filter(|field| is_by_time(field) && !field.key.contains("validator"))
    {
        let transition = field.path.split_inclusive(']').next().unwrap_or_default();
        // Who is paid, and how much, is a part of the fork's rules, so every release reads a time.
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

/// Returns the time of the first fork that has one.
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
