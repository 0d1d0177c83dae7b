//! Checks changes of forks and parameters against the validators and the head.

use axolotl_common::{
    Fork, ForkActivation, ForkChange, Height, NodeId, ParamsChange, Versions,
    params::{FixedParams, ParamsFault},
    registry_api::NodeState,
};

use crate::{
    Now,
    kernel::{membership::chain::TrackedChain, state::KernelState},
    types::{plan::SeatChange, refusal::CallRefusal},
};

/// Fewest blocks from the head to a height that a record names. A record is in one of the next blocks; a busy chain has
/// made some more by then.
const NOTICE_BLOCKS: u64 = 10;

/// Checks that the forks or parameters of the chain may be changed like this.
pub(crate) fn check(state: &KernelState, change: &SeatChange, now: Now) -> Result<(), CallRefusal> {
    let Some(chain) = state.membership.chain() else {
        return Err(CallRefusal::StillForming);
    };
    let head = state.head(now);
    match change {
        SeatChange::Fork { change } => check_forks(state, chain, *change, head),
        SeatChange::Params { change } => check_params(state, chain, change, now),
        _ => Ok(()),
    }
}

fn check_forks(
    state: &KernelState,
    chain: &TrackedChain,
    change: ForkChange,
    head: Height,
) -> Result<(), CallRefusal> {
    if let ForkChange::Activate(ForkActivation { fork, height }) = change {
        let nodes = lacking(state, chain, |versions| versions.fork < fork);
        if !nodes.is_empty() {
            return Err(CallRefusal::ForkUnknown { fork, nodes });
        }
        if let Some(earliest) = too_soon(height, head) {
            return Err(CallRefusal::ForkTooSoon { height, earliest });
        }
    }
    let of_genesis = Fork::of_genesis(&chain.document);
    let changed = chain.forks.with_change(change, head.next(), of_genesis);
    changed.map_err(|fault| CallRefusal::ForkRefused { fault })?;
    Ok(())
}

fn check_params(
    state: &KernelState,
    chain: &TrackedChain,
    change: &ParamsChange,
    now: Now,
) -> Result<(), CallRefusal> {
    let head = state.head(now);
    // A withdrawal may be about a fork, on validators that know no parameter records.
    let withdraws_fork = *change == ParamsChange::Withdraw
        && state.params_version(chain) == 0
        && chain.ownerships().next().is_none();
    let is_old = |versions: &Versions| versions.params < change.version();
    let mut nodes = lacking(state, chain, is_old);
    if change
        .request()
        .is_some_and(|request| request.values.short_signatures)
    {
        // A spare of an earlier release could not take a seat afterwards, nor an observer follow.
        let verdicts = state.verdicts(now);
        let others = state.nodes.all().values().filter(|node| {
            state.is_trusted(&node.record)
                && !chain.validators.contains(&node.record.public_key)
                && is_old(&node.record.versions)
                && verdicts
                    .get(&node.record.label)
                    .is_some_and(|one| one.state == NodeState::Healthy)
        });
        nodes.extend(others.map(|node| node.record.label.clone()));
    }
    if !nodes.is_empty() && (withdraws_fork || change.request().is_some()) {
        return Err(CallRefusal::ParamsUnknown { nodes });
    }
    if let Some(request) = change.request() {
        if let Some(height) = request.height
            && let Some(earliest) = too_soon(height, head)
        {
            return Err(CallRefusal::ParamsTooSoon { height, earliest });
        }
        // A record expires at its height. Validators without charters would then return to the one that it replaces.
        let replaced = chain
            .waiting_params()
            .and_then(|(record, _)| record.expiry_height);
        if let Some((height, earliest)) = request
            .height
            .zip(replaced)
            .filter(|(height, earliest)| height < earliest)
            && !lacking(state, chain, |versions| !versions.charter).is_empty()
        {
            return Err(CallRefusal::ParamsTooSoon { height, earliest });
        }
        if change.replaces_administrators(&state.params(chain).at(head.next()))
            && !chain.is_governed()
        {
            return Err(CallRefusal::ParamsRefused {
                fault: ParamsFault::PermissionsOn,
            });
        }
    }
    let changed =
        state
            .params(chain)
            .with_change(change, head.next(), &FixedParams::from(&chain.document));
    changed.map_err(|fault| CallRefusal::ParamsRefused { fault })?;
    Ok(())
}

/// Returns the validators whose release is too old, or unknown.
pub(crate) fn lacking(
    state: &KernelState,
    chain: &TrackedChain,
    is_old: impl Fn(&Versions) -> bool,
) -> Vec<NodeId> {
    let members = chain.validators.occupants();
    let lack = members.filter(|member| {
        let node = state.nodes.by_key(&member.public_key);
        node.is_none_or(|node| is_old(&node.record.versions))
    });
    lack.map(|member| member.node_id.clone()).collect()
}

/// Returns the earliest height that a record can name, if this one is below it.
fn too_soon(height: Height, head: Height) -> Option<Height> {
    Some(Height(head.0 + NOTICE_BLOCKS)).filter(|earliest| height < *earliest)
}
