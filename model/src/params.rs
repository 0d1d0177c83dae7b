//! Parameter records on a chain with offline keys, against a thief of the authority's key and one Byzantine validator of four.
//!
//! The thief signs any parameter record at any time, and replaces the one that waits. The change delay passes for one honest
//! validator after the other. The holders of the offline keys approve any record or none, and their approvals stay usable. The
//! Byzantine validator proposes and votes for anything. The chain has three blocks; which records are valid in them, what they
//! schedule and which need an approval are the product's own functions.
//!
//! Not modelled: rounds and locks, the replacement of the authority (see [`theft`](crate::theft)), and [owners](crate::owners).

use std::hash::{Hash, Hasher};

use axolotl_common::{
    ChainParams, Height, OldestRelease, ParamsChange, ParamsSchedule,
    params::{AccountAddress, GenesisOnlyParams, ParamsFault, ParamsRequest, ParamsUpdate, Wei},
};
use stateright::{Model, Property};

use crate::rules::{self, Mutant};

/// No record without an approval schedules another reward, fee recipient, permissions or account rules.
pub const SET_IS_APPROVED: &str = "money and permissions change only by approval";
/// No record without an approval cancels such a change.
pub const CANCEL_IS_APPROVED: &str = "an approved change is cancelled only by approval";
/// All three can be changed.
pub const APPROVED_APPLIES: &str = "reward, fee recipient and permissions take force";
/// The holders can cancel what they approved.
pub const APPROVED_CANCELS: &str = "an approved cancellation takes force";
/// Other parameters do not depend on the holders.
pub const WAITING_SUFFICES: &str = "a gas limit is set without an approval";

/// Validators.
const N: usize = 4;
/// Those that follow the rules.
const HONEST: usize = N - 1;
/// The last block. Values that the first block schedules for it can be cancelled in the second.
const LAST: Height = Height(3);

/// The parameter that a record sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Setting {
    /// Stands for all that need no approval.
    GasLimit,
    /// The block reward.
    Reward,
    /// The fee recipient.
    Recipient,
    /// Permissions.
    Permissions,
    /// Account rules, which are set.
    Rules,
    /// Account rules, which are removed.
    NoRules,
}

impl Setting {
    const ALL: [Self; 6] = [
        Self::GasLimit,
        Self::Reward,
        Self::Recipient,
        Self::Permissions,
        Self::Rules,
        Self::NoRules,
    ];

    fn update(self) -> ParamsUpdate {
        let account = Some(AccountAddress([1; 20]));
        let mut values = ParamsUpdate::default();
        match self {
            Self::GasLimit => values.gas_limit = Some(30_000_000),
            Self::Reward => values.block_reward = Some(Wei(1)),
            Self::Recipient => values.fee_recipient = account,
            Self::Permissions => values.permissions_administrator = account,
            Self::Rules => values.account_rules = account,
            Self::NoRules => values.account_rules = Some(AccountAddress::ZERO),
        }
        values
    }
}

/// A [`ParamsChange`] within the bounds of this world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// Sets a parameter from this height, or from the next block.
    Set(Setting, Option<Height>),
    /// See [`ParamsChange::Cancel`].
    Cancel,
    /// See [`ParamsChange::Revoke`].
    Revoke,
    /// See [`ParamsChange::Withdraw`].
    Withdraw,
}

impl Record {
    fn change(self) -> ParamsChange {
        match self {
            Self::Set(setting, height) => {
                let values = setting.update();
                ParamsChange::Set(Box::new(ParamsRequest {
                    new_values: values,
                    activation_height: height,
                }))
            }
            Self::Cancel => ParamsChange::Cancel,
            Self::Revoke => ParamsChange::Revoke,
            Self::Withdraw => ParamsChange::Withdraw,
        }
    }
}

/// The newest approval of the offline keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Approved {
    /// There is none.
    Nothing,
    /// It names the record that waits.
    Waiting,
    /// It names an earlier record.
    Earlier,
}

/// The product's schedule, hashed by the values that vary here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schedule(pub ParamsSchedule);

impl Hash for Schedule {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        let values = |params: ChainParams| (params.gas_limit, guarded(params));
        let next = self
            .0
            .scheduled_params
            .map(|next| (next.activation_height, values(next.params)));
        (values(self.0.in_force), next).hash(hasher);
    }
}

/// A record that a block has carried.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Carried {
    /// The record.
    pub record: Record,
    /// The offline keys approved this very record.
    pub is_approved: bool,
    /// The chain ends up with another reward, fee recipient or permissions than without the record.
    pub moves_guarded: bool,
}

/// A state of the world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ParamsState {
    /// Height of the next block.
    pub height: Height,
    /// The schedule as it stands for that block.
    pub schedule: Schedule,
    /// The record that waits.
    pub waiting: Option<Record>,
    /// Honest validators that have known that record for the change delay.
    pub waited: usize,
    /// What the offline keys have approved.
    pub approved: Approved,
    /// The record that the last event put into a block.
    pub carried: Option<Carried>,
}

impl ParamsState {
    fn drop_record(&mut self) {
        (self.waiting, self.waited) = (None, 0);
        if self.approved == Approved::Waiting {
            self.approved = Approved::Earlier;
        }
    }

    fn add_block(&mut self, above: ParamsSchedule) {
        self.height = self.height.next();
        self.schedule = Schedule(above.as_of(self.height));
    }

    /// Returns the record that has just changed the reward, the fee recipient or permissions without an approval.
    fn unapproved(&self) -> Option<Record> {
        let carried = self.carried?;
        (carried.moves_guarded && !carried.is_approved).then_some(carried.record)
    }
}

/// One event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParamsEvent {
    /// The authority's key signs a record.
    Sign(Record),
    /// The record that waits expires, or gives way to the next one.
    Supersede,
    /// The change delay ends for one more honest validator.
    Wait,
    /// The offline keys approve the record that waits.
    Approve,
    /// A block without a record is decided.
    Pass,
    /// A block with the record is proposed, and decided if a quorum votes for it.
    Propose {
        /// Whether the proposer follows the rules.
        is_honest: bool,
    },
}

/// The model, with the broken rule.
#[derive(Clone, Copy, Debug)]
pub struct ParamsTheft(pub Mutant);

impl ParamsTheft {
    /// Returns the schedule above a block with this change, if the block is valid and a quorum votes for it.
    fn decide(
        self,
        state: &ParamsState,
        change: &ParamsChange,
        is_honest: bool,
    ) -> Option<ParamsSchedule> {
        let mutant = self.0;
        let is_approved = match state.approved {
            Approved::Nothing => false,
            Approved::Waiting => true,
            Approved::Earlier => mutant == Mutant::ApprovalUnbound,
        };
        let supporters = (0..HONEST)
            .filter(|place| {
                rules::votes_for_params(mutant, change, is_approved, *place < state.waited)
            })
            .count();
        let honest_votes = match mutant {
            Mutant::ProposerTrusted => HONEST,
            _ => supporters,
        };
        let is_proposed = !is_honest || supporters > 0;
        if !is_proposed || honest_votes + (N - HONEST) < rules::quorum(N) {
            return None;
        }
        let below = state.schedule.0;
        match below.with_change(change, state.height, &GenesisOnlyParams::default()) {
            Err(ParamsFault::Approved) if mutant == Mutant::CancelUndoesApproved => {
                Some(below.with_change_unchecked(change, state.height))
            }
            above => above.ok(),
        }
    }
}

/// Returns the values that only the offline keys may change.
fn guarded(params: ChainParams) -> (u128, [Option<[u8; 20]>; 2], bool) {
    let accounts = [params.fee_recipient, params.account_rules];
    (
        params.block_reward.0,
        accounts.map(|account| Some(account?.0)),
        params.requires_account_roles,
    )
}

impl Model for ParamsTheft {
    type State = ParamsState;
    type Action = ParamsEvent;

    fn init_states(&self) -> Vec<ParamsState> {
        let params = ChainParams {
            oldest_release: Some(OldestRelease::NEWEST),
            ..ChainParams::default()
        };
        vec![ParamsState {
            height: Height(1),
            schedule: Schedule(params.into()),
            waiting: None,
            waited: 0,
            approved: Approved::Nothing,
            carried: None,
        }]
    }

    fn actions(&self, state: &ParamsState, events: &mut Vec<ParamsEvent>) {
        if state.height > LAST {
            return;
        }
        events.push(ParamsEvent::Pass);
        if state.waiting.is_none() {
            for height in [None, Some(LAST)] {
                let sets = Setting::ALL.map(|setting| Record::Set(setting, height));
                events.extend(sets.map(ParamsEvent::Sign));
            }
            let others = [Record::Cancel, Record::Revoke, Record::Withdraw];
            events.extend(others.map(ParamsEvent::Sign));
            return;
        }
        events.extend([ParamsEvent::Supersede, ParamsEvent::Approve]);
        events.extend((state.waited < HONEST).then_some(ParamsEvent::Wait));
        events.extend([true, false].map(|is_honest| ParamsEvent::Propose { is_honest }));
    }

    fn next_state(&self, last: &ParamsState, event: ParamsEvent) -> Option<ParamsState> {
        let below = last.schedule.0;
        let mut state = ParamsState {
            carried: None,
            ..*last
        };
        match event {
            ParamsEvent::Sign(record) => state.waiting = Some(record),
            ParamsEvent::Supersede => state.drop_record(),
            ParamsEvent::Wait => state.waited += 1,
            ParamsEvent::Approve => state.approved = Approved::Waiting,
            ParamsEvent::Pass => state.add_block(below),
            ParamsEvent::Propose { is_honest } => {
                let record = last.waiting?;
                let above = self.decide(last, &record.change(), is_honest)?;
                state.carried = Some(Carried {
                    record,
                    is_approved: last.approved == Approved::Waiting,
                    moves_guarded: guarded(above.newest()) != guarded(below.newest()),
                });
                state.drop_record();
                state.add_block(above);
            }
        }
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::<Self>::always(SET_IS_APPROVED, |_, state| {
                !matches!(state.unapproved(), Some(Record::Set(..)))
            }),
            Property::<Self>::always(CANCEL_IS_APPROVED, |_, state| {
                matches!(state.unapproved(), None | Some(Record::Set(..)))
            }),
            Property::<Self>::sometimes(APPROVED_APPLIES, |_, state| {
                let (reward, [recipient, _], permissions) = guarded(state.schedule.0.in_force);
                reward > 0 && recipient.is_some() && permissions
            }),
            Property::<Self>::sometimes(APPROVED_CANCELS, |_, state| {
                state.carried.is_some_and(|carried| {
                    carried.record == Record::Revoke && carried.moves_guarded
                })
            }),
            Property::<Self>::sometimes(WAITING_SUFFICES, |_, state| {
                state.approved == Approved::Nothing
                    && state.schedule.0.in_force.gas_limit != ChainParams::default().gas_limit
            }),
        ]
    }
}
