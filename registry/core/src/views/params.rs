//! The parameters of the chain in `/status`.

use axolotl_common::{
    Height, ParamsChange,
    owners::deciding_owners,
    params::GenesisOnlyParams,
    registry_api::{Notice, ParamsStatus, PendingParams},
};

use crate::kernel::membership::chain::TrackedChain;

/// Returns the parameters that apply to the block after `head`, with any scheduled or pending
/// change.
pub(super) fn params(chain: &TrackedChain, head: Height) -> ParamsStatus {
    let schedule = chain.params.as_of(head.next());

    let pending = chain.waiting_params().map(|(record, change)| {
        let change = change.clone();
        let is_immediate = change == ParamsChange::Cancel;
        let delay = chain.genesis_document.axolotl().change_delay();

        let needs_owner_approval = deciding_owners(&chain.validators_in_force, record).is_some();
        let needs_approval = needs_owner_approval
            || (change.needs_approval() && chain.authorities().offline_keys.is_some());

        PendingParams {
            epoch: record.number,
            record_hash: record.approval_hash(&chain.genesis_document.chain()),
            needs_owner_approval,
            needs_approval,
            delay_without_approval_s: if is_immediate { 0 } else { delay.as_secs() },
            change,
        }
    });

    // Warn about the parameters that the chain will have once all known changes have taken effect.
    let eventual_schedule = match &pending {
        Some(pending) => schedule.with_change_unchecked(&pending.change, head),
        None => schedule,
    };
    let warnings =
        GenesisOnlyParams::from(&chain.genesis_document).warnings(&eventual_schedule.newest());

    ParamsStatus {
        params_in_force: schedule.params_before_scheduled_change,
        scheduled_params: schedule.scheduled_params,
        pending_record: pending,
        last_change_epoch: chain.last_params_epoch,
        warnings: warnings.iter().map(Notice::from).collect(),
    }
}
