//! A node's durable record of which registry and which ballot it obeys.
//!
//! A node stores the latest [registry start](RegistryStart) that it has accepted. It accepts
//! another registry only if that registry's store lists this start, or if an operator orders a
//! *takeover*. This fences a registry that runs from an old copy of the store.
//!
//! The node also stores the highest ballot that it has answered, and obeys no lower one. Both
//! values must be durable before the node answers the registry.

use borsh::{BorshDeserialize, BorshSerialize};

use super::{Ballot, MAX_COUNTER_STEP, RegistryStart, max_counter_before_generation};
use crate::{
    ids::Epoch,
    mandate::{AppointmentNotYetOnChain, LastObeyedAuthority, read_tail, write_tail},
    membership::ValidatorSet,
    mutant,
};

/// Why a node refuses a registry, or one of its directives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromiseRefusal {
    /// The registry introduced itself without a start.
    #[error("it names no registry start")]
    NoStart,
    /// The registry's store does not list the start that the node last accepted.
    #[error(
        "this node has seen registry start {} ({}), which this registry's store does not know: the store is older, or a \
         different one; a takeover is an operator's decision",
        .0.start_number, .0.id
    )]
    OtherStore(RegistryStart),
    /// The offline keys have not appointed the authority of a registry that wants to take over.
    #[error(
        "this node has seen another registry under an authority of generation {0}; if the genesis has offline keys, a takeover \
         requires an appointment of a higher generation: axolotl authority appoint"
    )]
    NotAppointed(u64),
    /// The ballot is not of the start that the node last accepted.
    #[error("ballot {0} is not from the registry start that this node last saw")]
    OtherStart(Ballot),
    /// The node has answered a higher ballot.
    #[error("ballot {ballot} is below {promised_ballot}, which this node has answered")]
    BallotTooLow {
        /// The ballot of the directive.
        ballot: Ballot,
        /// The highest ballot that the node answered.
        promised_ballot: Ballot,
    },
    /// The number of the start or of the attempt is higher than an honest registry ever goes.
    #[error(
        "its number {refused_number} is more than {MAX_COUNTER_STEP} above the last one, {last_known_number}"
    )]
    NumberTooHigh {
        /// Number of the start or of the attempt.
        refused_number: u64,
        /// The last number that the node knows.
        last_known_number: u64,
    },
}

impl PromiseRefusal {
    /// Returns a stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NoStart => "no_start",
            Self::OtherStore(_) => "other_store",
            Self::NotAppointed(_) => "not_appointed",
            Self::OtherStart(_) => "other_start",
            Self::BallotTooLow { .. } => "ballot_below",
            Self::NumberTooHigh { .. } => "number_jump",
        }
    }
}

/// Checks that a counter is at most [`MAX_COUNTER_STEP`] above its last known value.
fn check_counter_step(number: u64, last: u64) -> Result<(), PromiseRefusal> {
    if number.saturating_sub(last) > MAX_COUNTER_STEP && !mutant!(NumbersJump) {
        return Err(PromiseRefusal::NumberTooHigh {
            refused_number: number,
            last_known_number: last,
        });
    }
    Ok(())
}

/// The registry start and the ballot that a node has promised to obey.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct PromisesToRegistry {
    /// The latest registry start that the node has accepted.
    pub accepted_registry_run: Option<RegistryStart>,
    /// Generation of the authority under which the node accepted that start.
    pub authority_generation: u64,
    /// The highest ballot that the node has answered.
    pub promised_ballot: Option<Ballot>,
    /// Set while these promises rest on an appointment that may lapse. Holds that appointment, and
    /// the earlier values of `accepted_registry_run` and `generation`, which are restored if it lapses.
    #[borsh(serialize_with = "write_tail", deserialize_with = "read_tail")]
    pub provisional_appointment: Option<(AppointmentNotYetOnChain, (Option<RegistryStart>, u64))>,
}

impl PromisesToRegistry {
    /// Returns the promises after accepting a registry, on a chain whose authority never changes.
    /// `starts` lists all starts in the registry's store, with the current one last.
    ///
    /// # Errors
    /// When the node must refuse the registry.
    pub fn accept_registry(
        self,
        starts: &[RegistryStart],
        take_over: bool,
    ) -> Result<Self, PromiseRefusal> {
        let last_counter = self
            .accepted_registry_run
            .map_or(0, |start| start.start_number);
        self.accept_current_start(last_counter, starts, take_over)
    }

    /// Returns the promises that still bind the node, without those made under an appointment that
    /// [has lapsed](AppointmentNotYetOnChain::has_lapsed). Seals and staged drafts never lapse.
    #[must_use]
    pub fn still_binding(self, validators: &ValidatorSet, certified_epoch: Option<Epoch>) -> Self {
        let Some((appointment, (earlier_start, earlier_generation))) = self.provisional_appointment
        else {
            return self;
        };

        if appointment.has_lapsed(validators, certified_epoch) {
            Self {
                accepted_registry_run: earlier_start,
                authority_generation: earlier_generation,
                ..Self::default()
            }
        } else if appointment.is_anchored(validators) {
            Self {
                provisional_appointment: None,
                ..self
            }
        } else {
            self
        }
    }

    /// Accepts a registry like [`Self::accept_registry_under_mandate`], on a chain with offline
    /// keys. There a takeover needs an authority of a higher generation than the last registry had.
    ///
    /// # Errors
    /// When the node must refuse the registry.
    pub fn accept_registry_with_offline_keys(
        self,
        mandate: LastObeyedAuthority,
        starts: &[RegistryStart],
        take_over: bool,
    ) -> Result<Self, PromiseRefusal> {
        let is_same_store = self
            .accepted_registry_run
            .is_none_or(|start| starts.contains(&start));
        let replaces_store = take_over && !is_same_store;
        let is_newly_appointed = mandate.authority_generation > self.authority_generation;
        if replaces_store && !is_newly_appointed && !mutant!(TakeOverUnappointed) {
            return Err(PromiseRefusal::NotAppointed(self.authority_generation));
        }

        self.accept_registry_under_mandate(mandate, starts, take_over)
    }

    /// Accepts a registry like [`Self::accept_registry`], on a chain whose authority can be
    /// replaced. `starts` lists the runs of the registry, each numbered by a start counter.
    ///
    /// # Errors
    /// When the node must refuse the registry.
    pub fn accept_registry_under_mandate(
        self,
        mandate: LastObeyedAuthority,
        starts: &[RegistryStart],
        take_over: bool,
    ) -> Result<Self, PromiseRefusal> {
        // Limit the counter by the authority's generation (the number of its appointment), not by
        // the counter that this node last accepted. Otherwise a thief of the authority key could
        // raise the counter on some nodes, step by step, until no value suits all nodes.
        let generation = mandate.authority_generation;
        let accepted = if mutant!(StartsRatchet) {
            self.accept_registry(starts, take_over)?
        } else {
            self.accept_current_start(max_counter_before_generation(generation), starts, take_over)?
        };

        // An appointment that the chain has not recorded yet is provisional, and may lapse. For
        // that case, remember the last run and generation that the node accepted for good.
        let fallback = match self.provisional_appointment {
            Some((_, earlier_fallback)) => earlier_fallback,
            None => (self.accepted_registry_run, self.authority_generation),
        };
        let provisional = mandate
            .appointment_not_yet_on_chain
            .map(|appointment| (appointment, fallback));

        Ok(Self {
            authority_generation: generation,
            provisional_appointment: provisional,
            ..accepted
        })
    }

    /// Accepts the registry's current run, which is the last of the runs (`starts`) in its store.
    /// The run's number may exceed `base_counter` by at most [`MAX_COUNTER_STEP`].
    fn accept_current_start(
        self,
        base_counter: u64,
        starts: &[RegistryStart],
        take_over: bool,
    ) -> Result<Self, PromiseRefusal> {
        let Some(current_start) = starts.last() else {
            return Err(PromiseRefusal::NoStart);
        };
        check_counter_step(current_start.start_number, base_counter)?;

        // A store lists every run of its registry. If the run that this node last accepted is
        // missing, the store is an old copy or another store altogether. The node obeys such a
        // registry only if the operator has ordered a takeover.
        if let Some(accepted_start) = self.accepted_registry_run
            && !take_over
            && !starts.contains(&accepted_start)
        {
            return Err(PromiseRefusal::OtherStore(accepted_start));
        }

        Ok(Self {
            accepted_registry_run: Some(*current_start),
            ..self
        })
    }

    /// Checks that a directive with this ballot may be obeyed. A ballot identifies a recovery
    /// attempt by the registry's run (`start`) and the attempt's number within that run.
    ///
    /// # Errors
    /// When the ballot is of another start, too far ahead, or below the promised one.
    pub fn check(&self, ballot: &Ballot) -> Result<(), PromiseRefusal> {
        if self.accepted_registry_run != Some(ballot.opening_registry_run) {
            return Err(PromiseRefusal::OtherStart(*ballot));
        }

        // Each run of the registry counts its attempts from the beginning, so a ballot that was
        // promised to another run says nothing about how high this number may be.
        let last_attempt = match self.promised_ballot {
            Some(promised) if promised.opening_registry_run == ballot.opening_registry_run => {
                promised.attempt_number
            }
            _ => 0,
        };
        check_counter_step(ballot.attempt_number, last_attempt)?;

        if let Some(promised) = self.promised_ballot
            && *ballot < promised
        {
            return Err(PromiseRefusal::BallotTooLow {
                ballot: *ballot,
                promised_ballot: promised,
            });
        }
        Ok(())
    }

    /// Promises to obey no ballot below this one.
    ///
    /// # Errors
    /// See [`Self::check`].
    pub fn promise(self, ballot: &Ballot) -> Result<Self, PromiseRefusal> {
        self.check(ballot)?;
        Ok(Self {
            promised_ballot: Some(*ballot),
            ..self
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::recovery::StartId;

    fn start(counter: u64, id: u8) -> RegistryStart {
        RegistryStart {
            start_number: counter,
            id: StartId([id; 16]),
        }
    }

    fn mandate(generation: u64) -> LastObeyedAuthority {
        LastObeyedAuthority {
            authority_generation: generation,
            appointment_not_yet_on_chain: None,
        }
    }

    fn ballot(start: RegistryStart, attempt: u64) -> Ballot {
        Ballot {
            opening_registry_run: start,
            attempt_number: attempt,
        }
    }

    #[test]
    fn a_node_obeys_a_registry_only_if_its_store_records_the_run_the_node_last_obeyed_or_on_a_takeover()
     {
        let (a, b, c) = (start(1, 1), start(2, 2), start(3, 3));
        // A copy of the store from before b, started more often than the original.
        let copy = [a, start(2, 7), start(3, 8), start(9, 9)];
        let none = PromisesToRegistry::default();
        let met = |promises: PromisesToRegistry, starts: &[RegistryStart], take_over| {
            promises
                .accept_registry(starts, take_over)
                .map(|p| p.accepted_registry_run)
        };
        assert_eq!(met(none, &[a], false), Ok(Some(a)));
        let after_a = none.accept_registry(&[a], false).unwrap();
        assert_eq!(met(after_a, &[a], false), Ok(Some(a)));
        assert_eq!(met(after_a, &[a, b, c], false), Ok(Some(c)));
        let after_b = after_a.accept_registry(&[a, b], false).unwrap();
        assert!(met(after_b, &[a], false).is_err(), "an older store");
        assert!(
            met(after_b, &copy, false).is_err(),
            "a higher counter is no reason"
        );
        assert!(met(after_b, &[], false).is_err());
        assert_eq!(met(after_b, &copy, true), Ok(Some(start(9, 9))));
        let taken = after_b.accept_registry(&copy, true).unwrap();
        assert!(
            met(taken, &[a, b, c], false).is_err(),
            "the former one is out"
        );
    }

    #[test]
    fn a_node_refuses_a_ballot_below_the_one_it_promised_or_from_another_run_of_the_registry() {
        let (a, b) = (start(1, 1), start(2, 2));
        let met_a = PromisesToRegistry::default()
            .accept_registry(&[a], false)
            .unwrap();
        assert!(
            PromisesToRegistry::default().check(&ballot(a, 1)).is_err(),
            "nobody was met"
        );
        assert!(met_a.check(&ballot(b, 1)).is_err(), "of another start");
        let promised = met_a.promise(&ballot(a, 2)).unwrap();
        assert!(promised.check(&ballot(a, 1)).is_err());
        assert_eq!(promised.check(&ballot(a, 2)), Ok(()));
        assert_eq!(promised.check(&ballot(a, 3)), Ok(()));
        assert_eq!(
            promised.promised_ballot,
            Some(ballot(a, 2)),
            "to look is not to promise"
        );
        // The next start, whose counter is higher.
        let met_b = promised.accept_registry(&[a, b], false).unwrap();
        assert!(met_b.check(&ballot(a, 9)).is_err(), "a has spoken its last");
        assert_eq!(met_b.check(&ballot(b, 1)), Ok(()));
        // The promise survives a take-over: the counter of the new start must be above all that
        // were seen.
        let low = start(1, 9);
        let taken = met_b
            .promise(&ballot(b, 1))
            .unwrap()
            .accept_registry(&[low], true)
            .unwrap();
        assert!(taken.check(&ballot(low, 5)).is_err());
    }

    #[test]
    fn a_newly_appointed_registry_can_take_over_after_a_key_thief_used_the_highest_run_number() {
        let [highest, above] = [0, 1].map(|more| start(MAX_COUNTER_STEP + more, 7));
        let robbed = PromisesToRegistry::default()
            .accept_registry_with_offline_keys(mandate(0), &[highest], false)
            .unwrap();
        let refusal = |starts: &[RegistryStart]| {
            robbed
                .accept_registry_with_offline_keys(mandate(0), starts, true)
                .unwrap_err()
                .code()
        };
        assert_eq!(refusal(&[highest, above]), "number_jump");
        assert_eq!(refusal(&[start(1, 1)]), "not_appointed");
        for node in [robbed, PromisesToRegistry::default()] {
            let met = node
                .accept_registry_with_offline_keys(mandate(1), &[above], true)
                .unwrap();
            assert_eq!(
                (met.accepted_registry_run, met.authority_generation),
                (Some(above), 1)
            );
        }
    }

    #[test]
    fn a_registry_run_number_or_recovery_attempt_number_that_jumps_too_far_is_refused() {
        let (a, far) = (start(5, 1), start(5 + MAX_COUNTER_STEP, 2));
        let met = PromisesToRegistry::default()
            .accept_registry(&[a], false)
            .unwrap();
        assert_eq!(
            met.accept_registry(&[a, far], false)
                .map(|p| p.accepted_registry_run),
            Ok(Some(far))
        );
        for counter in [6 + MAX_COUNTER_STEP, u64::MAX] {
            for take_over in [false, true] {
                let jump = met.accept_registry(&[a, start(counter, 3)], take_over);
                assert_eq!(jump.map_err(|why| why.code()), Err("number_jump"));
            }
        }
        let last = met.promise(&ballot(a, MAX_COUNTER_STEP)).unwrap();
        assert!(last.promise(&ballot(a, 2 * MAX_COUNTER_STEP)).is_ok());
        for attempt in [1 + MAX_COUNTER_STEP, u64::MAX] {
            let jump = met.promise(&ballot(a, attempt));
            assert_eq!(jump.map_err(|why| why.code()), Err("number_jump"));
        }
    }
}
