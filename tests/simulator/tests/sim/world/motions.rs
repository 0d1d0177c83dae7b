//! The steps of a vote on a motion. See `sim/motions.rs` for the runs.
//!
//! | Invariant | Holds if |
//! |---|---|
//! | `vote` | one approval from each owner carries the motion, and a withdrawal ends its governance |
//! | `starved` | few records take force between the last approval and the motion |
//! | `expiry` | no block carries a motion that the clocks of a quorum show as expired |

use axolotl_common::{
    Approval, Epoch, Hash,
    owners::{MOTION_LIFETIME, Revocation},
    params::{ParamsRequest, ParamsUpdate},
    registry_api::{EndorsementRequest, GovernanceProposalReport, OwnerChange},
};
use axolotl_consensus::agent::AgentEvent;

use super::{
    Event, World,
    members::nodes_of,
    owners::{name, owner_key},
};
use crate::sim::{
    faults::Fault,
    invariants::Violation,
    ledger::{chain_ref, key},
    motions::{Ending, OPPONENT, Subject, VoteStep},
    net::Micros,
};

/// Records that may still win against an approved motion: one that was signed before the approval,
/// and one before the registry learns of it.
const MAX_RECORDS_BEFORE_MOTION: usize = 2;
/// Pause of an operator whose request was refused, and of the opponent between two revocations.
const RETRY_INTERVAL: Micros = 50_000;
/// The number of the first key that the opponent revokes. No node has it.
const FIRST_REVOKED_KEY: usize = 150;

/// The state of the vote.
#[derive(Debug, Default)]
pub(super) struct Vote {
    /// The motion, as it was first shown.
    motion: Option<Hash>,
    /// The epoch in force at the last approval.
    approved_in: Option<Epoch>,
    revoked_count: usize,
}

impl World {
    pub(super) fn vote_step(&mut self, step: VoteStep) -> Result<(), Violation> {
        match step {
            VoteStep::Propose(subject) => self.propose_motion(subject),
            VoteStep::Approve(owner) => {
                // Wall clocks stand still otherwise, so a rewritten motion would equal the first.
                for node in &mut self.nodes {
                    node.wall_clock += 60;
                }
                self.approve_motion(owner)
            }
            VoteStep::Revoke(count) => self.revoke_keys(count),
            VoteStep::Withdraw => {
                let which = self.first_registry().unwrap();
                let answer = self.input(which, false, |core, at| {
                    core.governance().change_owners(at, OwnerChange::Withdraw)
                })?;
                answer.unwrap().unwrap();
                Ok(())
            }
            VoteStep::Expire => {
                let leader = self.newest_chain().last().unwrap().block.builder;
                for node in self
                    .nodes
                    .iter_mut()
                    .filter(|node| node.key.public() != leader)
                {
                    node.wall_clock += MOTION_LIFETIME.as_secs() + 60;
                }
                Ok(())
            }
            VoteStep::Check(ending) => self.check_vote(ending),
        }
    }

    fn propose_motion(&mut self, subject: Subject) -> Result<(), Violation> {
        let which = self.first_registry().unwrap();
        let name = name(OPPONENT);
        let answer = self.input(which, false, |core, at| match subject {
            Subject::RemoveOpponent => core
                .governance()
                .change_owners(at, OwnerChange::Remove { name }),
            Subject::ReplaceOpponentsKey => {
                let key = key(241).public();
                core.governance()
                    .change_owners(at, OwnerChange::SetKey { name, key })
            }
            Subject::GasLimit => {
                let request = ParamsRequest {
                    new_values: ParamsUpdate {
                        gas_limit: Some(20_000_000),
                        ..ParamsUpdate::default()
                    },
                    activation_height: None,
                };
                core.governance().set_params(at, request)
            }
        })?;
        answer.unwrap().unwrap();

        let (_, signed) = self.stores[0]
            .stored
            .epoch_records
            .last_key_value()
            .unwrap();
        self.vote.motion = Some(signed.record.approval_hash(&chain_ref()));
        Ok(())
    }

    fn approve_motion(&mut self, owner: usize) -> Result<(), Violation> {
        let hash = self.vote.motion.unwrap();
        let decision = axolotl_common::ApprovableDecision::Record { hash };
        let approvals = vec![Approval::new(&chain_ref(), &decision, &owner_key(owner))];
        self.vote.approved_in = Some(self.newest_chain().set.epoch());

        let node = nodes_of(owner)[self.setup.seed as usize % 2];
        let received = AgentEvent::ApprovalsReceived {
            record_hash: hash,
            approvals,
        };
        self.notice(node, received)
    }

    /// Revokes one more key as soon as the registry has signed a record with the last one.
    fn revoke_keys(&mut self, count: usize) -> Result<(), Violation> {
        let owner = owner_key(OPPONENT);
        let in_force = self.newest_chain().set.ownership().unwrap();
        if count == 0 || in_force.owner_with_key(&owner.public()).is_none() {
            return Ok(());
        }

        let records = self.stores[0].stored.epoch_records.values();
        let signed_count = records
            .filter_map(|signed| Some(signed.record.ownership.as_ref()?.revocation_count()))
            .max();
        let is_due = signed_count.unwrap_or(0) >= self.vote.revoked_count;
        if is_due {
            let revoked = key(FIRST_REVOKED_KEY + self.vote.revoked_count).public();
            let request =
                EndorsementRequest::Revoke(Revocation::new(&chain_ref(), revoked, &owner));
            let which = self.first_registry().unwrap();
            self.input(which, false, |core, at| {
                core.governance().endorse(at, request)
            })?;
            self.vote.revoked_count += 1;
        }

        let next = VoteStep::Revoke(count - usize::from(is_due));
        self.after(RETRY_INTERVAL, Event::Fault(Fault::Vote(next)));
        Ok(())
    }

    fn check_vote(&mut self, ending: Ending) -> Result<(), Violation> {
        let chain = self.newest_chain();
        let records: Vec<_> = chain
            .held()
            .filter_map(|stored| Some(&stored.block.record.as_ref()?.record))
            .collect();
        let motion_position = records.iter().position(|record| record.motion().is_some());
        let is_governance_renewed = chain.set.governance().unwrap().epoch > Epoch(0);

        let violation = match (ending, motion_position) {
            (Ending::Carried, Some(position)) => {
                let winners = records[..position]
                    .iter()
                    .filter(|record| Some(record.number) > self.vote.approved_in)
                    .count();
                let what = format!("{winners} records took force before the approved motion");
                (winners > MAX_RECORDS_BEFORE_MOTION).then_some(("starved", what))
            }
            (Ending::Carried, None) => Some(("vote", "the approved motion is not carried".into())),
            (Ending::Withdrawn, _) if !is_governance_renewed => {
                Some(("vote", "the withdrawn motion is still valid".into()))
            }
            (Ending::Withdrawn | Ending::Expired, None) => None,
            (Ending::Withdrawn, Some(_)) => Some(("vote", "too few approvals carried it".into())),
            (Ending::Expired, Some(_)) => Some(("expiry", "an expired motion is carried".into())),
        };

        let record_count = records.len();
        *self
            .tally
            .entry("records during votes".to_owned())
            .or_default() += record_count;
        violation.map_or(Ok(()), |(invariant, what)| self.broken(invariant, what))
    }

    /// Returns the proposal that a node's heartbeat reports. With odd seeds the approvals are lost
    /// on their way to the registry, so that only the nodes have them.
    pub(super) fn proposal_report(&self, node: usize) -> Option<Box<GovernanceProposalReport>> {
        let running = self.nodes[node].running.as_ref()?;
        let signed = running.validator.newest_pending_record()?;
        let is_reported = signed.record.motion().is_some() && self.setup.seed.is_multiple_of(2);

        is_reported.then(|| {
            Box::new(GovernanceProposalReport {
                record_hash: signed.record.approval_hash(&chain_ref()),
                approvals: signed.approvals.clone(),
                reason_not_voting_yet: None,
            })
        })
    }
}
