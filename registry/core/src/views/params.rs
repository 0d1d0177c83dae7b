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
        let delay = chain.genesis_document.axolotl().change_delay();
        let needs_owners = deciding_owners(&chain.validators, record).is_some();
        PendingParams {
            epoch: record.number,
            record_hash: record.approval_hash(&chain.genesis_document.chain()),
            needs_owner_approval: needs_owners,
            needs_approval: needs_owners
                || (change.needs_approval() && chain.authorities().offline_keys.is_some()),
            delay_without_approval_s: if is_immediate { 0 } else { delay.as_secs() },
            change,
        }
    });
    let last = match &pending {
        Some(pending) => schedule.with_change_unchecked(&pending.change, head),
        None => schedule,
    };
    let warnings = GenesisOnlyParams::from(&chain.genesis_document).warnings(&last.newest());
    ParamsStatus {
        in_force: schedule.in_force,
        scheduled_params: schedule.scheduled_params,
        pending_record: pending,
        last_change_epoch: chain.last_params_epoch,
        warnings: warnings.iter().map(Notice::from).collect(),
    }
}
