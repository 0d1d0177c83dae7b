//! Properties that must always hold, and those that must be possible.

use stateright::Property;

use crate::{
    bounds::Second,
    drafts::{PLANNED_BLOCK, Recovery},
    state::{Draft, Node, State, Value},
};

/// Two different blocks are never final at one height, by certificate, by record or in a block log.
pub const AGREEMENT: &str = "agreement";
/// No epoch finalises a block above the base that the succeeding record hands over.
pub const NOTHING_ABOVE_THE_BASE: &str = "nothing is final above the base of a record";
/// One number is never signed twice with different contents.
pub const ONE_RECORD_PER_NUMBER: &str = "one record per number";
/// A later record never has a lower base (the last block that it hands over) than an earlier
/// record.
pub const NO_LOWER_BASE: &str = "no record has a lower base, and no final block is lost";
/// Every block in a block log is final.
pub const BLOCK_LOGS_ARE_FINAL: &str = "block logs hold final blocks only";
/// [`AGREEMENT`] and [`NOTHING_ABOVE_THE_BASE`] held for an epoch's votes when the model dropped
/// them, after a record succeeded that epoch.
pub const VOTES_AGREED: &str = "the votes of the epoch before agreed with its record";
/// No member seals unless the quorum was lost.
pub const HEALTHY_IS_NOT_SEALED: &str = "a healthy chain is not sealed";
/// Nobody seals unless the available nodes can complete the recovery.
pub const NOT_IN_VAIN: &str = "nobody seals in vain";

/// Returns the properties of a configuration: all that must hold, and what must be possible within
/// its bounds.
pub(crate) fn of(model: &Recovery) -> Vec<Property<Recovery>> {
    let mut properties = vec![
        Property::always(AGREEMENT, agreement),
        Property::always(NOTHING_ABOVE_THE_BASE, nothing_above_the_base),
        Property::always(ONE_RECORD_PER_NUMBER, one_record_per_number),
        Property::always(NO_LOWER_BASE, no_lower_base),
        Property::always(BLOCK_LOGS_ARE_FINAL, block_logs_are_final),
        Property::always(VOTES_AGREED, |_, state: &State| !state.broken),
    ];

    let bounds = model.bounds;
    if bounds.cuts {
        properties.push(Property::always(
            HEALTHY_IS_NOT_SEALED,
            |model: &Recovery, state: &State| {
                let members = &state.nodes[..model.bounds.members];
                state.quorum_was_lost || members.iter().all(|node| node.sealed() == 0)
            },
        ));
        properties.push(Property::always(NOT_IN_VAIN, |_, state: &State| {
            !state.sealed_in_vain
        }));
        properties.push(Property::sometimes("a node seals", |_, state: &State| {
            state.nodes.iter().any(|node| node.sealed() > 0)
        }));
    }

    // The remaining properties show that the world reaches the cases that it exists for.
    let recovers = bounds.second != Second::Restored && !bounds.cuts;
    if recovers && !bounds.in_flight && !bounds.locked {
        properties.push(Property::sometimes(
            "a recovery completes without a block",
            |model: &Recovery, state: &State| {
                model.records(state).any(|(_, record)| record.first == 0)
            },
        ));
    }
    if bounds.rounds > 0 {
        properties.push(Property::sometimes(
            "a recovery completes with an adopted block",
            |model: &Recovery, state: &State| {
                model.records(state).any(|(_, record)| record.adopted)
            },
        ));
    }
    if bounds.rounds > 0 && bounds.certificates {
        properties.push(Property::sometimes(
            "a certificate completed after the seal is handed over",
            |model: &Recovery, state: &State| {
                let hands_over_certified_block =
                    |(_, record): (u8, Draft)| record.first > 0 && !record.adopted;
                state.extended_after_seal && model.records(state).any(hands_over_certified_block)
            },
        ));
    }
    if bounds.rounds > 0 && !bounds.silent_after {
        properties.push(Property::sometimes(
            "a certificate exists for a block that a record adopted",
            |model: &Recovery, state: &State| {
                model.records(state).any(|(_, record)| {
                    record.adopted && record.first > 0 && model.is_certified(state, 0, record.first)
                })
            },
        ));
    }
    if bounds.rounds > 1 && !bounds.silent_after && !bounds.locked {
        properties.push(Property::sometimes(
            "a lock of round 1 is adopted over one of round 0",
            |model: &Recovery, state: &State| {
                model.records(state).any(|(_, record)| {
                    let states_other_lock_of_round_0 = |node: &Node| {
                        node.said() > 0
                            && node
                                .stated_lock()
                                .is_some_and(|lock| lock.round == 0 && lock.value != record.first)
                    };
                    record.adopted
                        && state.polka[0][1] == record.first
                        && state.nodes.iter().any(states_other_lock_of_round_0)
                })
            },
        ));
    }
    if bounds.staging {
        properties.extend(staging(model));
    }
    if bounds.recoveries > 1 {
        properties.push(Property::sometimes(
            "a second recovery completes",
            |model: &Recovery, state: &State| model.record(state, 2).is_some(),
        ));
    }
    if bounds.rounds_after > 0 && !bounds.planned {
        properties.push(Property::sometimes(
            "a recovered epoch finalises a block beside an old lock on another",
            |model: &Recovery, state: &State| {
                (1..=2).any(|value| {
                    let has_old_lock_on_other_block = |node: &Node| {
                        node.epoch() == 1 && node.lock(0).is_some_and(|lock| lock.value != value)
                    };
                    model.is_certified(state, 1, value)
                        && state.nodes.iter().any(has_old_lock_on_other_block)
                })
            },
        ));
    }
    if bounds.planned {
        properties.extend(planned(bounds.rounds_after > 0));
    }
    properties
}

/// Returns what must be possible in a world where staging and signing are separate steps.
///
/// `state.signed` has one bit per ballot: `& 2` tests ballot 2, and `& 4` tests ballot 3, which
/// belongs to the second registry if there is one.
fn staging(model: &Recovery) -> Vec<Property<Recovery>> {
    let mut properties = Vec::new();
    if model.bounds.ballots > 1 && model.bounds.second != Second::Restored {
        properties.extend([
            Property::sometimes(
                "a recovery completes after the registry crashed without a draft",
                |_, state: &State| state.signed & 2 > 0 && state.crashed_with == 1,
            ),
            Property::sometimes(
                "a recovery completes after the registry crashed with a draft",
                |_, state: &State| state.signed & 2 > 0 && state.crashed_with == 2,
            ),
            Property::sometimes(
                "a recovery completes after the registry crashed with a staged draft",
                |_, state: &State| state.signed & 2 > 0 && state.crashed_with == 3,
            ),
        ]);
    }
    if model.bounds.second == Second::TakeOver {
        properties.push(Property::sometimes(
            "a take-over signs what was staged before it",
            |_, state: &State| state.signed & 4 > 0 && state.drafts[2].root < 3,
        ));
        properties.push(Property::sometimes(
            "a take-over signs its own draft",
            |_, state: &State| state.signed & 4 > 0 && state.drafts[2].root == 3,
        ));
        if model.bounds.second_ballots > 1 {
            properties.push(Property::sometimes(
                "a second start of a take-over goes on with the draft of the first registry",
                |_, state: &State| state.signed & 4 > 0 && state.drafts[2].root == 1,
            ));
        }
    }
    if model.bounds.second == Second::Cloned {
        properties.push(Property::sometimes(
            "the copy recovers where a quorum has met it, or under the lease",
            |_, state: &State| state.signed & 4 > 0,
        ));
    }
    if model.bounds.second == Second::Restored {
        properties.push(Property::sometimes(
            "the registry recovers beside a refused copy",
            |_, state: &State| state.signed > 0 && state.current[1] > 0,
        ));
    }
    properties
}

/// Returns what must be possible in a world with a planned record.
fn planned(planned_epoch_votes: bool) -> Vec<Property<Recovery>> {
    let mut properties = vec![Property::sometimes(
        "a block with a planned record is adopted",
        |model: &Recovery, state: &State| {
            let adopted = |record: Draft| record.adopted && record.first == PLANNED_BLOCK;
            model
                .records(state)
                .any(|(_, record)| adopted(record) && record.second == 0)
        },
    )];
    if planned_epoch_votes {
        properties.extend([
            Property::sometimes(
                "a lock of the planned epoch is adopted",
                |model: &Recovery, state: &State| {
                    model
                        .records(state)
                        .any(|(_, record)| record.adopted && record.second > 0)
                },
            ),
            Property::sometimes(
                "the planned epoch finalises a block",
                |model: &Recovery, state: &State| model.is_certified(state, 1, 1),
            ),
        ]);
    }
    properties
}

/// Returns whether the properties that depend on votes hold. The model checks them before it drops
/// the votes of an old epoch.
pub(crate) fn votes_agree(model: &Recovery, state: &State) -> bool {
    agreement(model, state) && nothing_above_the_base(model, state)
}

fn agreement(model: &Recovery, state: &State) -> bool {
    let planned = model.bounds.planned;
    let is_final_at_first_height = |value: Value| {
        model.is_certified(state, 0, value)
            || (!planned && model.is_certified(state, 1, value))
            || model
                .records(state)
                .any(|(_, record)| record.first == value)
            || state.nodes.iter().any(|node| node.first() == value)
    };
    let is_final_at_second_height = |value: Value| {
        (planned && model.is_certified(state, 1, value))
            || model
                .records(state)
                .any(|(_, record)| record.second == value)
            || state.nodes.iter().any(|node| node.second() == value)
    };

    let is_forked = (is_final_at_first_height(1) && is_final_at_first_height(2))
        || (is_final_at_second_height(1) && is_final_at_second_height(2));
    !is_forked
}

fn nothing_above_the_base(model: &Recovery, state: &State) -> bool {
    model.records(state).all(|(_, record)| {
        let has_certificate =
            |epoch: u8| (1..=2).any(|value| model.is_certified(state, epoch, value));

        // At each height, either the record hands over a block, or no block has a certificate.
        let covers_first_height = record.first > 0
            || (!has_certificate(0) && (record.succeeds == 0 || !has_certificate(1)));
        let covers_second_height =
            !model.bounds.planned || record.second > 0 || !has_certificate(1);
        covers_first_height && covers_second_height
    })
}

fn one_record_per_number(model: &Recovery, state: &State) -> bool {
    model.records(state).all(|(_, record)| {
        model
            .records(state)
            .all(|(_, other)| record.number != other.number || record.root == other.root)
    })
}

fn no_lower_base(model: &Recovery, state: &State) -> bool {
    model.records(state).all(|(_, earlier)| {
        model.records(state).all(|(_, later)| {
            later.number <= earlier.number || later.first > 0 || earlier.first == 0
        })
    })
}

fn block_logs_are_final(model: &Recovery, state: &State) -> bool {
    state.nodes.iter().all(|node| {
        let value = node.first();
        value == 0
            || model.is_certified(state, 0, value)
            || (!model.bounds.planned && model.is_certified(state, 1, value))
            || model
                .records(state)
                .any(|(_, record)| record.first == value)
    })
}
