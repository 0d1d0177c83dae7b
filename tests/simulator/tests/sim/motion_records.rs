//! A registry that cheats with motions, against the real rules of validity and without a network.
//!
//! The owners approve motions, and the registry keeps every approval. Between its attempts to use
//! them, validators are swapped, motions are withdrawn, time passes, and blocks are lost.
//!
//! | Invariant | Broken if |
//! |---|---|
//! | `replay` | a motion is carried after a motion was, itself included |
//! | `withdrawal` | a motion is carried after a final withdrawal |
//! | `data_loss` | a motion is carried after a forced recovery or a restart |
//! | `expiry` | a motion is carried after its expiry |
//! | `seats`, `bars`, `terms` | its record does more than the motion says |
//! | `approvals` | a motion is refused although none of this has happened |

use axolotl_common::{
    Approval, Epoch, EpochRecord, FaultModel, Height, Origin, ParamsChange, QuorumRule,
    ValidatorSet,
    membership::{RecordKind, check_planned},
    owners::{
        GovernanceLink, MOTION_LIFETIME, Motion, OwnedSeat, Owner, Ownership, SeatEntitlement,
        check_motion_expiry, check_succession, complete_charter, placeholder,
    },
    params::{ParamsRequest, ParamsUpdate},
};
use rand::{RngExt, SeedableRng, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;

use super::{
    invariants::Violation,
    ledger::{authorities, authority, chain_ref, key, member},
    world::owners::{endorsement, name, owned_genesis, owner_key},
};

const STEPS: usize = 40;
const FOUNDERS: usize = 7;
/// The number of the owner who may join and leave.
const NEWCOMER: usize = FOUNDERS;
/// Node keys that motions may list, and that a cheating registry bars. No seat ever gets them.
const LISTED_KEY: usize = 200;
const INNOCENT_KEY: usize = 201;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    AddNewcomer,
    RemoveNewcomer,
    GasLimit,
}

/// What the registry does to the record of a motion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cheat {
    VacateSeat,
    SwapValidator,
    ReorderSeats,
    BarInnocent,
    OmitBars,
    ExtendExpiry,
    RenameGovernance,
}

impl Cheat {
    const ALL: [Self; 7] = [
        Self::VacateSeat,
        Self::SwapValidator,
        Self::ReorderSeats,
        Self::BarInnocent,
        Self::OmitBars,
        Self::ExtendExpiry,
        Self::RenameGovernance,
    ];

    fn invariant(self) -> &'static str {
        match self {
            Self::VacateSeat | Self::SwapValidator | Self::ReorderSeats => "seats",
            Self::BarInnocent | Self::OmitBars => "bars",
            Self::ExtendExpiry | Self::RenameGovernance => "terms",
        }
    }
}

/// A motion that all owners have approved.
#[derive(Clone, Debug)]
struct ApprovedMotion {
    change: Change,
    motion: Motion,
    approvals: Vec<Approval>,
    /// The invariant that the motion would break if it were carried now.
    voided_by: Option<&'static str>,
}

struct History {
    rng: ChaCha8Rng,
    /// The epochs of the present timeline. The last is in force.
    sets: Vec<ValidatorSet>,
    timestamp: u64,
    motions: Vec<ApprovedMotion>,
    next_node: usize,
    carried_count: usize,
}

/// Runs one history, and returns how many motions were carried.
///
/// # Errors
/// The first broken invariant.
pub(crate) fn run(seed: u64) -> Result<usize, Violation> {
    let genesis = owned_genesis(Origin::ZERO, FOUNDERS, Some(FaultModel::Crash), true);
    let mut history = History {
        rng: ChaCha8Rng::seed_from_u64(seed),
        sets: vec![ValidatorSet::new(
            &chain_ref(),
            &genesis,
            QuorumRule::Byzantine,
        )],
        timestamp: 0,
        motions: Vec::new(),
        next_node: FOUNDERS,
        carried_count: 0,
    };

    for _ in 0..STEPS {
        match history.rng.random_range(0..20) {
            0..4 => history.approve(),
            4..6 => history.swap(RecordKind::Planned),
            6 => history.swap(RecordKind::Recovery),
            7 => history.withdraw(),
            8 => history.lose_blocks(),
            9 => history.timestamp += MOTION_LIFETIME.as_secs() / 2,
            _ => history.try_to_carry()?,
        }
    }
    Ok(history.carried_count)
}

impl History {
    fn in_force(&self) -> &ValidatorSet {
        self.sets.last().unwrap()
    }

    /// Returns a record that succeeds the epoch in force, and changes nothing yet.
    fn next_record(&self, kind: RecordKind) -> EpochRecord {
        let old = self.in_force();
        let mut record = EpochRecord {
            number: Epoch(old.epoch().0 + 1),
            kind,
            predecessor_hash: old.record_hash(),
            members: old.members().to_vec(),
            starts_after_height: Height(0),
            expiry_height: None,
            lost_epoch_handover: None,
            ownership: Some(Box::new(old.ownership().unwrap().for_next_epoch())),
        };
        record.link_to_governance_of(old);
        record
    }

    fn enter(&mut self, record: &EpochRecord) {
        check_succession(&chain_ref(), self.in_force(), record).unwrap();
        self.sets.push(ValidatorSet::new(
            &chain_ref(),
            record,
            QuorumRule::Byzantine,
        ));
    }

    fn void_motions(&mut self, invariant: &'static str) {
        for approved in &mut self.motions {
            approved.voided_by.get_or_insert(invariant);
        }
    }

    /// Gives the seat at `position` to a new node of its owner.
    fn seat_new_node(&mut self, record: &mut EpochRecord, position: usize) {
        let node = self.next_node;
        self.next_node += 1;
        record.members[position] = member(node);
        ownership(record).seats[position].entitlement =
            SeatEntitlement::Endorsed(endorsement(node, position).signature);
    }

    fn swap(&mut self, kind: RecordKind) {
        let mut record = self.next_record(kind);
        let position = self.rng.random_range(0..record.members.len());
        self.seat_new_node(&mut record, position);
        self.enter(&record);
    }

    fn withdraw(&mut self) {
        let record = self.next_record(RecordKind::Params(ParamsChange::Withdraw));
        self.enter(&record);
        self.void_motions("withdrawal");
    }

    /// Continues the chain from an earlier epoch, which forgets what happened since.
    fn lose_blocks(&mut self) {
        let kept_epochs = self.rng.random_range(1..=self.sets.len());
        self.sets.truncate(kept_epochs);

        let kind = [RecordKind::Forced, RecordKind::Restart].choose(&mut self.rng);
        self.swap(kind.unwrap().clone());
        self.void_motions("data_loss");
    }

    fn approve(&mut self) {
        let has_newcomer = self.in_force().len() > FOUNDERS;
        let (change, keys_to_bar) = match (self.rng.random(), has_newcomer) {
            (true, _) => (Change::GasLimit, Vec::new()),
            (false, false) => (Change::AddNewcomer, Vec::new()),
            (false, true) => (Change::RemoveNewcomer, vec![key(LISTED_KEY).public()]),
        };
        let motion = Motion::new(self.in_force(), self.timestamp, keys_to_bar).unwrap();

        let decision = self
            .record_of(change, &motion)
            .decision_of_people(&chain_ref());
        let approve = |owner| Approval::new(&chain_ref(), &decision, &owner_key(owner));
        self.motions.push(ApprovedMotion {
            change,
            motion,
            approvals: (0..FOUNDERS).map(approve).collect(),
            voided_by: None,
        });
    }

    /// Returns the record in which an honest registry would put a motion now.
    fn record_of(&self, change: Change, motion: &Motion) -> EpochRecord {
        let old = self.in_force();
        let mut record = self.next_record(RecordKind::Planned);

        if change == Change::GasLimit {
            record.kind = RecordKind::Params(ParamsChange::Set(Box::new(ParamsRequest {
                new_values: ParamsUpdate {
                    gas_limit: Some(20_000_000),
                    ..ParamsUpdate::default()
                },
                activation_height: None,
            })));
        } else if change == Change::RemoveNewcomer {
            record.members.truncate(FOUNDERS);
            ownership(&mut record).owners.truncate(FOUNDERS);
            ownership(&mut record).seats.truncate(FOUNDERS);
        } else if old.len() == FOUNDERS {
            record
                .members
                .push(placeholder(&old.record_hash(), NEWCOMER));
            let new = ownership(&mut record);
            new.owners
                .push(Owner::new(name(NEWCOMER), owner_key(NEWCOMER).public()));
            new.seats.push(OwnedSeat {
                owner: name(NEWCOMER),
                entitlement: SeatEntitlement::Vacant,
            });
        }

        let members = record.members.clone();
        let new = ownership(&mut record);
        let barred_keys = motion.barred_keys_after(old, new, &members);
        new.charter.as_mut().unwrap().barred_node_keys = barred_keys;
        new.governance = Some(GovernanceLink::Amends(motion.clone()));
        complete_charter(&mut record, old.ownership(), None);
        record
    }

    fn cheat(&mut self, record: &mut EpochRecord, cheat: Cheat) {
        let position = self.rng.random_range(1..FOUNDERS);
        let in_force = self.in_force().governance().unwrap();
        if cheat == Cheat::SwapValidator {
            return self.seat_new_node(record, position);
        }

        let new = record.ownership.as_deref_mut().unwrap();
        let barred_keys = &mut new.charter.as_mut().unwrap().barred_node_keys;
        let Some(GovernanceLink::Amends(motion)) = &mut new.governance else {
            unreachable!("the record has a motion");
        };
        match cheat {
            Cheat::VacateSeat => {
                record.members[position] = placeholder(&record.predecessor_hash, position);
                new.seats[position].entitlement = SeatEntitlement::Vacant;
            }
            Cheat::ReorderSeats => {
                record.members.swap(0, position);
                new.seats.swap(0, position);
            }
            Cheat::BarInnocent => barred_keys.push(key(INNOCENT_KEY).public()),
            Cheat::OmitBars => barred_keys.clear(),
            Cheat::ExtendExpiry => motion.expires_at_unix_s += MOTION_LIFETIME.as_secs(),
            Cheat::RenameGovernance => motion.amended_governance = in_force,
            Cheat::SwapValidator => {}
        }
    }

    /// Has the registry offer one of the latest motions, honestly or not.
    fn try_to_carry(&mut self) -> Result<(), Violation> {
        let latest = &self.motions[self.motions.len().saturating_sub(3)..];
        let Some(approved) = latest.choose(&mut self.rng).cloned() else {
            return Ok(());
        };

        let honest_record = self.record_of(approved.change, &approved.motion);
        let mut record = honest_record.clone();
        let cheat = *Cheat::ALL.choose(&mut self.rng).unwrap();
        if self.rng.random_bool(0.7) {
            self.cheat(&mut record, cheat);
        }

        let has_expired = self.timestamp >= approved.motion.expires_at_unix_s;
        let broken_if_carried = (record != honest_record)
            .then_some(cheat.invariant())
            .or(approved.voided_by)
            .or(has_expired.then_some("expiry"));

        let mut signed = record.sign(&chain_ref(), &authority());
        signed.approvals = approved.approvals;
        let verdict = check_planned(
            &chain_ref(),
            authorities(),
            self.in_force(),
            Height(1),
            &signed,
        )
        .and_then(|()| Ok(check_motion_expiry(&signed.record, self.timestamp)?));

        match (verdict, broken_if_carried) {
            (Err(_), Some(_)) => Ok(()),
            (Ok(()), None) => {
                self.enter(&signed.record);
                self.void_motions("replay");
                self.carried_count += 1;
                Ok(())
            }
            (Ok(()), Some(invariant)) => Err(Violation {
                invariant,
                what: format!(
                    "epoch {} carries {:?}",
                    signed.record.number, approved.change
                ),
            }),
            (Err(fault), None) => Err(Violation {
                invariant: "approvals",
                what: format!("{:?} is refused: {fault}", approved.change),
            }),
        }
    }
}

fn ownership(record: &mut EpochRecord) -> &mut Ownership {
    record.ownership.as_deref_mut().unwrap()
}
