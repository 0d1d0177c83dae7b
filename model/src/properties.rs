//! Properties that must always hold, and those that must be possible.

use stateright::Property;

use crate::{
    bounds::SecondRegistryKind,
    drafts::{PLANNED_BLOCK, RecoveryModel},
    state::{Draft, PackedNodeState, RecoveryModelState, Value},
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
pub(crate) fn of(model: &RecoveryModel) -> Vec<Property<RecoveryModel>> {
    let mut properties = vec![
        Property::always(AGREEMENT, agreement),
        Property::always(NOTHING_ABOVE_THE_BASE, nothing_above_the_base),
        Property::always(ONE_RECORD_PER_NUMBER, one_record_per_number),
        Property::always(NO_LOWER_BASE, no_lower_base),
        Property::always(BLOCK_LOGS_ARE_FINAL, block_logs_are_final),
        Property::always(VOTES_AGREED, |_, state: &RecoveryModelState| {
            !state.had_conflicting_votes
        }),
    ];

    let bounds = model.bounds;
    if bounds.has_partitions {
        properties.push(Property::always(
            HEALTHY_IS_NOT_SEALED,
            |model: &RecoveryModel, state: &RecoveryModelState| {
                let members = &state.nodes[..model.bounds.initial_member_count];
                state.was_initial_quorum_lost || members.iter().all(|node| node.sealed() == 0)
            },
        ));
        properties.push(Property::always(
            NOT_IN_VAIN,
            |_, state: &RecoveryModelState| !state.has_sealed_in_vain,
        ));
        properties.push(Property::sometimes(
            "a node seals",
            |_, state: &RecoveryModelState| state.nodes.iter().any(|node| node.sealed() > 0),
        ));
    }

    // The remaining properties show that the world reaches the cases that it exists for.
    let recovers = bounds.second_registry != SecondRegistryKind::Restored && !bounds.has_partitions;
    if recovers && !bounds.starts_with_record_in_flight && !bounds.starts_with_members_locked {
        properties.push(Property::sometimes(
            "a recovery completes without a block",
            |model: &RecoveryModel, state: &RecoveryModelState| {
                model
                    .records(state)
                    .any(|(_, record)| record.block_at_first_height == 0)
            },
        ));
    }
    if bounds.rounds_in_epoch_0 > 0 {
        properties.push(Property::sometimes(
            "a recovery completes with an adopted block",
            |model: &RecoveryModel, state: &RecoveryModelState| {
                model
                    .records(state)
                    .any(|(_, record)| record.is_last_block_adopted)
            },
        ));
    }
    if bounds.rounds_in_epoch_0 > 0 && bounds.members_append_by_certificate {
        properties.push(Property::sometimes(
            "a certificate completed after the seal is handed over",
            |model: &RecoveryModel, state: &RecoveryModelState| {
                let hands_over_certified_block = |(_, record): (u8, Draft)| {
                    record.block_at_first_height > 0 && !record.is_last_block_adopted
                };
                state.was_extended_after_seal
                    && model.records(state).any(hands_over_certified_block)
            },
        ));
    }
    if bounds.rounds_in_epoch_0 > 0 && !bounds.old_epoch_stops_voting {
        properties.push(Property::sometimes(
            "a certificate exists for a block that a record adopted",
            |model: &RecoveryModel, state: &RecoveryModelState| {
                model.records(state).any(|(_, record)| {
                    record.is_last_block_adopted
                        && record.block_at_first_height > 0
                        && model.is_certified(state, 0, record.block_at_first_height)
                })
            },
        ));
    }
    if bounds.rounds_in_epoch_0 > 1
        && !bounds.old_epoch_stops_voting
        && !bounds.starts_with_members_locked
    {
        properties.push(Property::sometimes(
            "a lock of round 1 is adopted over one of round 0",
            |model: &RecoveryModel, state: &RecoveryModelState| {
                model.records(state).any(|(_, record)| {
                    let states_other_lock_of_round_0 = |node: &PackedNodeState| {
                        node.said() > 0
                            && node.stated_lock().is_some_and(|lock| {
                                lock.round == 0 && lock.block != record.block_at_first_height
                            })
                    };
                    record.is_last_block_adopted
                        && state.polka_by_epoch_and_round[0][1] == record.block_at_first_height
                        && state.nodes.iter().any(states_other_lock_of_round_0)
                })
            },
        ));
    }
    if bounds.has_separate_staging_step {
        properties.extend(staging(model));
    }
    if bounds.max_recoveries > 1 {
        properties.push(Property::sometimes(
            "a second recovery completes",
            |model: &RecoveryModel, state: &RecoveryModelState| model.record(state, 2).is_some(),
        ));
    }
    if bounds.rounds_in_epoch_1 > 0 && !bounds.has_planned_record {
        properties.push(Property::sometimes(
            "a recovered epoch finalises a block beside an old lock on another",
            |model: &RecoveryModel, state: &RecoveryModelState| {
                (1..=2).any(|value| {
                    let has_old_lock_on_other_block = |node: &PackedNodeState| {
                        node.epoch() == 1 && node.lock(0).is_some_and(|lock| lock.block != value)
                    };
                    model.is_certified(state, 1, value)
                        && state.nodes.iter().any(has_old_lock_on_other_block)
                })
            },
        ));
    }
    if bounds.has_planned_record {
        properties.extend(planned(bounds.rounds_in_epoch_1 > 0));
    }
    properties
}

/// Returns what must be possible in a world where staging and signing are separate steps.
///
/// `state.signed_ballot_mask` has one bit per ballot: `& 2` tests ballot 2, and `& 4` tests ballot 3, which
/// belongs to the second registry if there is one.
fn staging(model: &RecoveryModel) -> Vec<Property<RecoveryModel>> {
    let mut properties = Vec::new();
    if model.bounds.first_recovery_ballot_count > 1
        && model.bounds.second_registry != SecondRegistryKind::Restored
    {
        properties.extend([
            Property::sometimes(
                "a recovery completes after the registry crashed without a draft",
                |_, state: &RecoveryModelState| {
                    state.signed_ballot_mask & 2 > 0 && state.ballot_progress_at_crash == 1
                },
            ),
            Property::sometimes(
                "a recovery completes after the registry crashed with a draft",
                |_, state: &RecoveryModelState| {
                    state.signed_ballot_mask & 2 > 0 && state.ballot_progress_at_crash == 2
                },
            ),
            Property::sometimes(
                "a recovery completes after the registry crashed with a staged draft",
                |_, state: &RecoveryModelState| {
                    state.signed_ballot_mask & 2 > 0 && state.ballot_progress_at_crash == 3
                },
            ),
        ]);
    }
    if model.bounds.second_registry == SecondRegistryKind::TakeOver {
        properties.push(Property::sometimes(
            "a take-over signs what was staged before it",
            |_, state: &RecoveryModelState| {
                state.signed_ballot_mask & 4 > 0
                    && state.drafts_by_ballot[2].original_draft_ballot < 3
            },
        ));
        properties.push(Property::sometimes(
            "a take-over signs its own draft",
            |_, state: &RecoveryModelState| {
                state.signed_ballot_mask & 4 > 0
                    && state.drafts_by_ballot[2].original_draft_ballot == 3
            },
        ));
        if model.bounds.second_registry_ballot_count > 1 {
            properties.push(Property::sometimes(
                "a second start of a take-over goes on with the draft of the first registry",
                |_, state: &RecoveryModelState| {
                    state.signed_ballot_mask & 4 > 0
                        && state.drafts_by_ballot[2].original_draft_ballot == 1
                },
            ));
        }
    }
    if model.bounds.second_registry == SecondRegistryKind::Cloned {
        properties.push(Property::sometimes(
            "the copy recovers where a quorum has met it, or under the lease",
            |_, state: &RecoveryModelState| state.signed_ballot_mask & 4 > 0,
        ));
    }
    if model.bounds.second_registry == SecondRegistryKind::Restored {
        properties.push(Property::sometimes(
            "the registry recovers beside a refused copy",
            |_, state: &RecoveryModelState| {
                state.signed_ballot_mask > 0 && state.current_ballot_by_registry[1] > 0
            },
        ));
    }
    properties
}

/// Returns what must be possible in a world with a planned record.
fn planned(planned_epoch_votes: bool) -> Vec<Property<RecoveryModel>> {
    let mut properties = vec![Property::sometimes(
        "a block with a planned record is adopted",
        |model: &RecoveryModel, state: &RecoveryModelState| {
            let adopted = |record: Draft| {
                record.is_last_block_adopted && record.block_at_first_height == PLANNED_BLOCK
            };
            model
                .records(state)
                .any(|(_, record)| adopted(record) && record.block_at_second_height == 0)
        },
    )];
    if planned_epoch_votes {
        properties.extend([
            Property::sometimes(
                "a lock of the planned epoch is adopted",
                |model: &RecoveryModel, state: &RecoveryModelState| {
                    model.records(state).any(|(_, record)| {
                        record.is_last_block_adopted && record.block_at_second_height > 0
                    })
                },
            ),
            Property::sometimes(
                "the planned epoch finalises a block",
                |model: &RecoveryModel, state: &RecoveryModelState| model.is_certified(state, 1, 1),
            ),
        ]);
    }
    properties
}

/// Returns whether the properties that depend on votes hold. The model checks them before it drops
/// the votes of an old epoch.
pub(crate) fn votes_agree(model: &RecoveryModel, state: &RecoveryModelState) -> bool {
    agreement(model, state) && nothing_above_the_base(model, state)
}

fn agreement(model: &RecoveryModel, state: &RecoveryModelState) -> bool {
    let planned = model.bounds.has_planned_record;
    let is_final_at_first_height = |value: Value| {
        model.is_certified(state, 0, value)
            || (!planned && model.is_certified(state, 1, value))
            || model
                .records(state)
                .any(|(_, record)| record.block_at_first_height == value)
            || state.nodes.iter().any(|node| node.first() == value)
    };
    let is_final_at_second_height = |value: Value| {
        (planned && model.is_certified(state, 1, value))
            || model
                .records(state)
                .any(|(_, record)| record.block_at_second_height == value)
            || state.nodes.iter().any(|node| node.second() == value)
    };

    let is_forked = (is_final_at_first_height(1) && is_final_at_first_height(2))
        || (is_final_at_second_height(1) && is_final_at_second_height(2));
    !is_forked
}

fn nothing_above_the_base(model: &RecoveryModel, state: &RecoveryModelState) -> bool {
    model.records(state).all(|(_, record)| {
        let has_certificate =
            |epoch: u8| (1..=2).any(|value| model.is_certified(state, epoch, value));

        // At each height, either the record hands over a block, or no block has a certificate.
        let covers_first_height = record.block_at_first_height > 0
            || (!has_certificate(0) && (record.previous_epoch == 0 || !has_certificate(1)));
        let covers_second_height = !model.bounds.has_planned_record
            || record.block_at_second_height > 0
            || !has_certificate(1);
        covers_first_height && covers_second_height
    })
}

fn one_record_per_number(model: &RecoveryModel, state: &RecoveryModelState) -> bool {
    model.records(state).all(|(_, record)| {
        model.records(state).all(|(_, other)| {
            record.new_epoch != other.new_epoch
                || record.original_draft_ballot == other.original_draft_ballot
        })
    })
}

fn no_lower_base(model: &RecoveryModel, state: &RecoveryModelState) -> bool {
    model.records(state).all(|(_, earlier)| {
        model.records(state).all(|(_, later)| {
            later.new_epoch <= earlier.new_epoch
                || later.block_at_first_height > 0
                || earlier.block_at_first_height == 0
        })
    })
}

fn block_logs_are_final(model: &RecoveryModel, state: &RecoveryModelState) -> bool {
    state.nodes.iter().all(|node| {
        let value = node.first();
        value == 0
            || model.is_certified(state, 0, value)
            || (!model.bounds.has_planned_record && model.is_certified(state, 1, value))
            || model
                .records(state)
                .any(|(_, record)| record.block_at_first_height == value)
    })
}
