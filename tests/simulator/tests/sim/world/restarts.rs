//! Restarts the chain from a backup, with the store that a real restore builds.

use std::ops::Range;

use axolotl_common::{
    ApprovableDecision, Approval, Fork, ForkActivation, ForkChange, Height, SignedRecord,
    owners::{OwnedSeat, Ownership, SeatEntitlement, complete_charter},
    params::{ParamsRequest, ParamsUpdate},
    recovery::restart_record,
};
use axolotl_registry_core::{
    kernel::membership::adoption::{SurvivingChain, adoption_writes},
    stored::StoreContents,
};

use super::{
    World,
    owners::{endorsement, name, owner_key},
};
use crate::sim::{
    disk::Disk,
    histories::RestartStep,
    invariants::Violation,
    ledger::{Chain, authority, chain_ref, member, volume},
    losses::LossFault,
    node::Reply,
};

/// More blocks than any run has.
const FORK_NOTICE_BLOCKS: u64 = 100_000;

#[derive(Debug, Default)]
pub(super) struct ChainRestart {
    backup: Option<Chain>,
    /// The old nodes, if the new registry accepts none of their tokens.
    pub(super) without_token: Range<usize>,
}

impl World {
    pub(super) fn restart_step(&mut self, step: RestartStep) -> Result<(), Violation> {
        let life = self.registries[0]
            .as_ref()
            .map_or(0, |process| process.life);
        let which = Reply { slot: 0, life };

        match step {
            RestartStep::ScheduleFork => {
                let change = ForkChange::Activate(ForkActivation {
                    fork: Fork::OSAKA,
                    height: Height(self.newest_chain().height().0 + FORK_NOTICE_BLOCKS),
                });
                self.input(which, false, |core, at| {
                    core.governance().change_forks(at, change)
                })?;
            }
            RestartStep::SetParameter => {
                let request = ParamsRequest {
                    new_values: ParamsUpdate {
                        gas_limit: Some(20_000_000),
                        ..ParamsUpdate::default()
                    },
                    activation_height: None,
                };
                self.input(which, false, |core, at| {
                    core.governance().set_params(at, request)
                })?;
            }
            RestartStep::BackUp => self.restart.backup = Some(self.newest_chain().clone()),
            RestartStep::Restore {
                has_records,
                keeps_tokens,
            } => {
                if !keeps_tokens {
                    self.restart.without_token = self.old_machines();
                }
                self.restore(has_records)?;
            }
            RestartStep::Finish => {
                self.check_registry_knows_past()?;
                for node in self.old_machines() {
                    self.crash(node);
                    self.nodes[node].disk.conflict = true;
                }
            }
        }
        Ok(())
    }

    fn old_machines(&self) -> Range<usize> {
        0..2 * self.setup.n
    }

    fn new_machines(&self) -> Range<usize> {
        2 * self.setup.n..3 * self.setup.n
    }

    fn restore(&mut self, has_records: bool) -> Result<(), Violation> {
        let mut chain = self.restart.backup.take().expect("the backup comes first");
        if chain.set.members() != self.newest_chain().set.members() {
            self.count("validators changed after the backup");
        }
        let restart = self.sign_restart(&chain);
        chain.enter(&restart);

        let surviving = SurvivingChain {
            chain: chain_ref(),
            authority_key: authority().public(),
            genesis: self.stores[0].stored.genesis.clone().unwrap(),
            records: if has_records {
                chain.records().cloned().collect()
            } else {
                vec![restart]
            },
        };
        let mut stored = StoreContents::default();
        for write in adoption_writes(&stored, surviving) {
            stored.write(&write).unwrap();
        }
        self.stores[0].stored = stored;
        self.start_registry(0, 0)?;

        for node in self.new_machines() {
            self.nodes[node].disk = Disk::new(chain.clone(), volume(node));
            self.loss_fault(LossFault::Return(node))?;
        }
        Ok(())
    }

    /// Returns the restart record, in which each owner has endorsed one new validator.
    fn sign_restart(&self, backup: &Chain) -> SignedRecord {
        let members = self.new_machines().map(member).collect();
        let mut record = restart_record(&backup.set, (backup.height(), backup.head()), members);

        let seat = |(owner, node)| OwnedSeat {
            owner: name(owner),
            entitlement: SeatEntitlement::Endorsed(endorsement(node, owner).signature),
        };
        record.ownership = backup.set.ownership().map(|old| {
            Box::new(Ownership {
                seats: self.new_machines().enumerate().map(seat).collect(),
                ..old.clone()
            })
        });
        complete_charter(&mut record, backup.set.ownership(), None);
        record.link_to_governance_of(&backup.set);

        let decision = ApprovableDecision::Record {
            hash: record.hash(&chain_ref()),
        };
        let owners = 0..record
            .ownership
            .as_ref()
            .map_or(0, |owned| owned.owners.len());
        SignedRecord {
            approvals: owners
                .map(|owner| Approval::new(&chain_ref(), &decision, &owner_key(owner)))
                .collect(),
            ..record.sign(&chain_ref(), &authority())
        }
    }

    /// Checks that the registry knows the forks, parameters and former validators of its nodes.
    fn check_registry_knows_past(&mut self) -> Result<(), Violation> {
        let nodes = self.newest_chain();
        let registry = self.registries[0].as_ref().unwrap().core.state();
        let known = registry.membership.chain().unwrap();

        let last_params_epoch = nodes
            .records()
            .filter(|signed| signed.record.kind.params().is_some())
            .map(|signed| signed.record.number)
            .max();
        let knows_former_validators = nodes
            .records()
            .flat_map(|signed| &signed.record.members)
            .all(|member| known.has_named(&member.public_key));
        let agrees = known.forks == nodes.forks
            && known.last_params_epoch == last_params_epoch
            && knows_former_validators;
        if !agrees {
            return self.broken("past", "the registry lacks records of its nodes".to_owned());
        }

        if nodes.forks.next_activation.is_some() && last_params_epoch.is_some() {
            self.count("rules survive a restart");
        }
        Ok(())
    }
}
