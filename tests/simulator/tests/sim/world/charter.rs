//! Owners with a charter: their genesis, proposals and appointments; see `sim/charters.rs`.

use axolotl_common::{
    Appointment, ApprovableDecision, Approval, Epoch, KeyPair, LastObeyedAuthority,
    owners::OwnersCharter,
    recovery::{RegistryStart, StartId, max_counter_before_generation},
    registry_api::{Directive, OwnerChange},
};
use axolotl_consensus::agent::AgentEvent;

use super::{
    World,
    owners::{name, owner_key},
};
use crate::sim::{
    charters::Politics,
    invariants::Violation,
    ledger::{authorities, authority, chain_ref, key},
    node::Reply,
};

pub(super) fn appointee() -> KeyPair {
    key(240)
}

/// Returns an appointment that names the owner set of the genesis.
pub(super) fn appoint(key: &KeyPair, signers: impl Iterator<Item = KeyPair>) -> Appointment {
    let blank = Appointment {
        authority_generation: 1,
        authority_key: key.public(),
        approvals: Vec::new(),
    };
    let decision = blank.decision_of_owners(&OwnersCharter::default());
    Appointment {
        approvals: signers
            .map(|signer| Approval::new(&chain_ref(), &decision, &signer))
            .collect(),
        ..blank
    }
}

impl World {
    /// Stands in for a node's control stream: returns whether it obeys an authority, and keeps its mandate.
    pub(super) fn obeys(&mut self, node: usize, appointment: Option<&Appointment>) -> bool {
        let lowest = self
            .situation(node)
            .map(|situation| situation.obeyed_generation());
        let disk = &mut self.nodes[node].disk;
        let appointed = authorities().appointed_authority(
            &chain_ref(),
            disk.chain.set.ownership(),
            appointment,
        );
        let obeyed = appointed
            .filter(|authority| lowest.is_some_and(|lowest| authority.generation >= lowest));
        obeyed
            .inspect(|authority| {
                disk.mandate = LastObeyedAuthority::of(*authority, &disk.chain.set);
            })
            .is_some()
    }

    pub(super) fn politics(&mut self, what: Politics) -> Result<(), Violation> {
        let new_key = key(241).public();
        match what {
            Politics::ReplaceKey => self.change_owners(OwnerChange::SetKey {
                name: name(0),
                key: new_key,
            })?,
            Politics::AddOwner => self.change_owners(OwnerChange::Add {
                name: name(4),
                key: new_key,
                seats: 1,
            })?,
            Politics::RemoveOwner => self.change_owners(OwnerChange::Remove { name: name(3) })?,
            Politics::Withdraw => self.change_owners(OwnerChange::Withdraw)?,
            Politics::Approve => self.approve_proposal()?,
            Politics::Coup(owners) => self.coup(owners)?,
            Politics::Seal => self.seal_all(),
            Politics::Stage(side) => self.stage_side(side),
            Politics::Split => self.sign_sides(),
        }
        Ok(())
    }

    fn change_owners(&mut self, change: OwnerChange) -> Result<(), Violation> {
        let life = self.registries[0].as_ref().unwrap().life;
        self.input(Reply { slot: 0, life }, false, |core, at| {
            core.governance().change_owners(at, change)
        })?
        .unwrap()
        .unwrap();
        Ok(())
    }

    fn approve_proposal(&mut self) -> Result<(), Violation> {
        let hash = self.stores[0].stored.epoch_records[&Epoch(1)]
            .record
            .hash(&chain_ref());
        let approve = |owner| {
            Approval::new(
                &chain_ref(),
                &ApprovableDecision::Record { hash },
                &owner_key(owner),
            )
        };
        self.notice(
            1,
            AgentEvent::ApprovalsReceived {
                record_hash: hash,
                approvals: (0..self.setup.n).map(approve).collect(),
            },
        )
    }

    fn coup(&mut self, owners: usize) -> Result<(), Violation> {
        let n = self.setup.n;
        let appointment = appoint(
            &key(242),
            (0..owners)
                .map(owner_key)
                .chain((0..n).map(key))
                .chain([authority()]),
        );
        for node in 0..self.nodes.len() {
            if !self.obeys(node, Some(&appointment)) {
                self.count("usurper refused");
                continue;
            }
            if 3 * owners <= 2 * n || self.nodes[node].disk.chain.set.epoch() > Epoch(0) {
                self.broken("appointment", format!("node {node} obeys a usurper"))?;
            }
            self.count("syncing node misled");
            let starts = vec![RegistryStart {
                start_number: max_counter_before_generation(2),
                id: StartId([7; 16]),
            }];
            let directive = Box::new(Directive::Meet {
                registry_start_history: starts,
                take_over: true,
            });
            self.notice(
                node,
                AgentEvent::Directive {
                    directive,
                    ticket: Reply::NOBODY.ticket(),
                },
            )?;
        }
        Ok(())
    }
}
