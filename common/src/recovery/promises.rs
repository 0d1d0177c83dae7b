//! The registry and the attempt that a node obeys in a recovery: state that must survive a restart.
//!
//! A node keeps the newest start of a registry that it has met, and accepts a newer one only from a registry whose
//! list of starts contains that one. It keeps the highest ballot that it answered, and obeys none below it. Both are
//! durable before the node answers anything.

use borsh::{BorshDeserialize, BorshSerialize};

use super::{Ballot, MAX_COUNTER_STEP, RegistryStart, counters_before};
use crate::{
    ids::Epoch,
    mandate::{Mandate, Unanchored, read_tail, write_tail},
    membership::ValidatorSet,
    mutant,
};

/// Why a registry, or a directive of it, is not obeyed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PromiseRefusal {
    /// The registry introduced itself without a start.
    #[error("it names no registry start")]
    NoStart,
    /// The registry's store lacks the start that the node has met.
    #[error(
        "this node has seen registry start {} ({}), which this registry's store does not know: the store is older, or a \
         different one; a takeover is an operator's decision",
        .0.counter, .0.id
    )]
    OtherStore(RegistryStart),
    /// The offline keys have not appointed the authority of a registry that wants to take over.
    #[error(
        "this node has seen another registry under an authority of generation {0}; if the genesis has offline keys, a takeover \
         requires an appointment of a higher generation: axolotl authority appoint"
    )]
    NotAppointed(u64),
    /// The ballot is of a start that the node has not met, or that a later one replaced.
    #[error("ballot {0} is not from the registry start that this node last saw")]
    OtherStart(Ballot),
    /// The node has answered a higher ballot.
    #[error("ballot {ballot} is below {promised}, which this node has answered")]
    Below {
        /// The ballot of the directive.
        ballot: Ballot,
        /// The highest ballot that the node answered.
        promised: Ballot,
    },
    /// The start or the attempt has a number that no registry reaches.
    #[error("its number {number} is more than {MAX_COUNTER_STEP} above the last one, {last}")]
    Jump {
        /// Number of the start or of the attempt.
        number: u64,
        /// The last number that the node knows.
        last: u64,
    },
}

impl PromiseRefusal {
    /// Stable name, for metrics and logs.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NoStart => "no_start",
            Self::OtherStore(_) => "other_store",
            Self::NotAppointed(_) => "not_appointed",
            Self::OtherStart(_) => "other_start",
            Self::Below { .. } => "ballot_below",
            Self::Jump { .. } => "number_jump",
        }
    }
}

fn check_step(number: u64, last: u64) -> Result<(), PromiseRefusal> {
    match number.saturating_sub(last) > MAX_COUNTER_STEP && !mutant!(NumbersJump) {
        true => Err(PromiseRefusal::Jump { number, last }),
        false => Ok(()),
    }
}

/// Promises of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, BorshSerialize, BorshDeserialize)]
pub struct Promises {
    /// The newest start of a registry that the node has met.
    pub met: Option<RegistryStart>,
    /// Generation of the authority under which the node met it.
    pub generation: u64,
    /// The highest ballot that the node answered.
    pub promised: Option<Ballot>,
    /// The appointment with which these promises may lapse, and `met` and `generation` from before it.
    #[borsh(serialize_with = "write_tail", deserialize_with = "read_tail")]
    pub provisional: Option<(Unanchored, (Option<RegistryStart>, u64))>,
}

impl Promises {
    /// Handles the introduction of a registry with all starts of its store, the current one last.
    ///
    /// # Errors
    /// Returns why the registry is refused.
    pub fn meet(self, starts: &[RegistryStart], take_over: bool) -> Result<Self, PromiseRefusal> {
        let last = self.met.map_or(0, |met| met.counter);
        self.meet_above(last, starts, take_over)
    }

    /// Returns the promises that still bind a node; see [`Unanchored::has_lapsed`]. Seals and staged drafts never lapse.
    #[must_use]
    pub fn in_force(self, validators: &ValidatorSet, certified: Option<Epoch>) -> Self {
        match self.provisional {
            Some((appointment, (met, generation)))
                if appointment.has_lapsed(validators, certified) =>
            {
                Self {
                    met,
                    generation,
                    ..Self::default()
                }
            }
            Some((appointment, _)) if appointment.is_anchored(validators) => Self {
                provisional: None,
                ..self
            },
            _ => self,
        }
    }

    /// As [`Self::meet_under`], where the genesis names offline keys: a take-over needs a higher generation than the last registry
    /// had.
    ///
    /// # Errors
    /// Returns why the registry is refused.
    pub fn meet_appointed(
        self,
        mandate: Mandate,
        starts: &[RegistryStart],
        take_over: bool,
    ) -> Result<Self, PromiseRefusal> {
        let is_known = self.met.is_none_or(|met| starts.contains(&met));
        if take_over
            && !is_known
            && mandate.generation <= self.generation
            && !mutant!(TakeOverUnappointed)
        {
            return Err(PromiseRefusal::NotAppointed(self.generation));
        }
        self.meet_under(mandate, starts, take_over)
    }

    /// As [`Self::meet`], where the authority can be replaced. Counters are bounded by the generation, not by the last start: a
    /// thief could raise that on some nodes, step by step, until no counter suits them all.
    ///
    /// # Errors
    /// Returns why the registry is refused.
    pub fn meet_under(
        self,
        mandate: Mandate,
        starts: &[RegistryStart],
        take_over: bool,
    ) -> Result<Self, PromiseRefusal> {
        let generation = mandate.generation;
        let before = self
            .provisional
            .map_or((self.met, self.generation), |(_, before)| before);
        let provisional = mandate.unanchored.map(|appointment| (appointment, before));
        let met = match mutant!(StartsRatchet) {
            true => self.meet(starts, take_over),
            false => self.meet_above(counters_before(generation), starts, take_over),
        };
        Ok(Self {
            generation,
            provisional,
            ..met?
        })
    }

    /// Meets a start whose counter is at most [`MAX_COUNTER_STEP`] above `last`.
    fn meet_above(
        self,
        last: u64,
        starts: &[RegistryStart],
        take_over: bool,
    ) -> Result<Self, PromiseRefusal> {
        let Some(speaks) = starts.last() else {
            return Err(PromiseRefusal::NoStart);
        };
        check_step(speaks.counter, last)?;
        match self.met {
            Some(met) if !take_over && !starts.contains(&met) => {
                Err(PromiseRefusal::OtherStore(met))
            }
            _ => Ok(Self {
                met: Some(*speaks),
                ..self
            }),
        }
    }

    /// Checks that a directive of this ballot may be obeyed.
    ///
    /// # Errors
    /// Returns why not.
    pub fn check(&self, ballot: &Ballot) -> Result<(), PromiseRefusal> {
        if self.met != Some(ballot.start) {
            return Err(PromiseRefusal::OtherStart(*ballot));
        }
        let last = self.promised.filter(|last| last.start == ballot.start);
        check_step(ballot.attempt, last.map_or(0, |last| last.attempt))?;
        match self.promised {
            Some(promised) if *ballot < promised => Err(PromiseRefusal::Below {
                ballot: *ballot,
                promised,
            }),
            _ => Ok(()),
        }
    }

    /// Promises to obey nothing below this ballot.
    ///
    /// # Errors
    /// See [`Self::check`].
    pub fn promise(self, ballot: &Ballot) -> Result<Self, PromiseRefusal> {
        self.check(ballot)?;
        Ok(Self {
            promised: Some(*ballot),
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
            counter,
            id: StartId([id; 16]),
        }
    }

    fn mandate(generation: u64) -> Mandate {
        Mandate {
            generation,
            unanchored: None,
        }
    }

    fn ballot(start: RegistryStart, attempt: u64) -> Ballot {
        Ballot { start, attempt }
    }

    #[test]
    fn a_registry_is_met_when_its_store_knows_the_start_met_before() {
        let (a, b, c) = (start(1, 1), start(2, 2), start(3, 3));
        // A copy of the store from before b, started more often than the original.
        let copy = [a, start(2, 7), start(3, 8), start(9, 9)];
        let none = Promises::default();
        let met = |promises: Promises, starts: &[RegistryStart], take_over| {
            promises.meet(starts, take_over).map(|p| p.met)
        };
        assert_eq!(met(none, &[a], false), Ok(Some(a)));
        let after_a = none.meet(&[a], false).unwrap();
        assert_eq!(met(after_a, &[a], false), Ok(Some(a)));
        assert_eq!(met(after_a, &[a, b, c], false), Ok(Some(c)));
        let after_b = after_a.meet(&[a, b], false).unwrap();
        assert!(met(after_b, &[a], false).is_err(), "an older store");
        assert!(
            met(after_b, &copy, false).is_err(),
            "a higher counter is no reason"
        );
        assert!(met(after_b, &[], false).is_err());
        assert_eq!(met(after_b, &copy, true), Ok(Some(start(9, 9))));
        let taken = after_b.meet(&copy, true).unwrap();
        assert!(
            met(taken, &[a, b, c], false).is_err(),
            "the former one is out"
        );
    }

    #[test]
    fn no_ballot_below_one_that_was_answered() {
        let (a, b) = (start(1, 1), start(2, 2));
        let met_a = Promises::default().meet(&[a], false).unwrap();
        assert!(
            Promises::default().check(&ballot(a, 1)).is_err(),
            "nobody was met"
        );
        assert!(met_a.check(&ballot(b, 1)).is_err(), "of another start");
        let promised = met_a.promise(&ballot(a, 2)).unwrap();
        assert!(promised.check(&ballot(a, 1)).is_err());
        assert_eq!(promised.check(&ballot(a, 2)), Ok(()));
        assert_eq!(promised.check(&ballot(a, 3)), Ok(()));
        assert_eq!(
            promised.promised,
            Some(ballot(a, 2)),
            "to look is not to promise"
        );
        // The next start, whose counter is higher.
        let met_b = promised.meet(&[a, b], false).unwrap();
        assert!(met_b.check(&ballot(a, 9)).is_err(), "a has spoken its last");
        assert_eq!(met_b.check(&ballot(b, 1)), Ok(()));
        // The promise survives a take-over: the counter of the new start must be above all that were seen.
        let low = start(1, 9);
        let taken = met_b
            .promise(&ballot(b, 1))
            .unwrap()
            .meet(&[low], true)
            .unwrap();
        assert!(taken.check(&ballot(low, 5)).is_err());
    }

    #[test]
    fn each_generation_has_room_above_all_counters_of_the_last() {
        let [highest, above] = [0, 1].map(|more| start(MAX_COUNTER_STEP + more, 7));
        let robbed = Promises::default()
            .meet_appointed(mandate(0), &[highest], false)
            .unwrap();
        let refusal = |starts: &[RegistryStart]| {
            robbed
                .meet_appointed(mandate(0), starts, true)
                .unwrap_err()
                .code()
        };
        assert_eq!(refusal(&[highest, above]), "number_jump");
        assert_eq!(refusal(&[start(1, 1)]), "not_appointed");
        for node in [robbed, Promises::default()] {
            let met = node.meet_appointed(mandate(1), &[above], true).unwrap();
            assert_eq!((met.met, met.generation), (Some(above), 1));
        }
    }

    #[test]
    fn numbers_leave_room_above_them() {
        let (a, far) = (start(5, 1), start(5 + MAX_COUNTER_STEP, 2));
        let met = Promises::default().meet(&[a], false).unwrap();
        assert_eq!(met.meet(&[a, far], false).map(|p| p.met), Ok(Some(far)));
        for counter in [6 + MAX_COUNTER_STEP, u64::MAX] {
            for take_over in [false, true] {
                let jump = met.meet(&[a, start(counter, 3)], take_over);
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
