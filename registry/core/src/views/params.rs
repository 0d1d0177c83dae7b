//! The parameters of the chain in `/status`.

use axolotl_common::{
    Height, ParamsChange,
    owners::deciding_owners,
    params::GenesisOnlyParams,
    registry_api::{Notice, ParamsStatus, PendingParams},
};

use crate::kernel::{membership::chain::TrackedChain, state::KernelState};

/// Returns the parameters as they stand for the block above `head`.
pub(super) fn params(state: &KernelState, chain: &TrackedChain, head: Height) -> ParamsStatus {
    let schedule = state.params(chain).as_of(head.next());
    let pending = chain.waiting_params().map(|(record, change)| {
        let change = change.clone();
        let is_immediate = change == ParamsChange::Cancel;
        let delay = chain.document.axolotl().change_delay();
        let needs_owners = deciding_owners(&chain.validators, record).is_some();
        PendingParams {
            epoch: record.number,
            record_hash: record.hash(&chain.document.chain()),
            needs_owner_approval: needs_owners,
            needs_approval: needs_owners
                || (change.needs_approval() && chain.authorities().offline_keys.is_some()),
            unapproved_delay_s: if is_immediate { 0 } else { delay.as_secs() },
            change,
        }
    });
    let last = match &pending {
        Some(pending) => schedule.with_change_unchecked(&pending.change, head),
        None => schedule,
    };
    let warnings = GenesisOnlyParams::from(&chain.document).warnings(&last.newest());
    ParamsStatus {
        in_force: schedule.in_force,
        next: schedule.next,
        pending,
        last_change_epoch: chain.last_params_epoch,
        warnings: warnings.iter().map(Notice::from).collect(),
    }
}
