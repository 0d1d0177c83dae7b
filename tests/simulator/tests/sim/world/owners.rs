//! The owners of the seats, and what a thief with the authority's key and one owner's key tries; see `sim/owners.rs`.

use axolotl_common::{
    ApprovableDecision, Approval, EpochRecord, FaultModel, KeyPair, Member, Origin, SignedRecord,
    owners::{
        Endorsement, GovernanceLink, OwnedSeat, Owner, OwnerName, Ownership, Revocation,
        SeatEntitlement,
    },
    recovery::restart_record,
    registry_api::Directive,
};

use super::{World, members::nodes_of};
use crate::sim::{
    invariants::Violation,
    ledger::{Chain, authority, chain_ref, genesis_record, key, member},
    owners::DRAFTS_ALTERED_UNTIL,
};

/// The nodes that the thief runs.
const THIEF: [usize; 3] = [0, SPARE, REVOKED];
/// The thief's spare.
const SPARE: usize = 4;
/// The spare that the victim has revoked.
const REVOKED: usize = 5;
/// The owner whose seat the thief wants, and the position of that seat.
const VICTIM: usize = 3;
/// An owner that the thief makes up.
const FORGED_OWNER: usize = 9;
/// Each spare with its owner.
const SPARES: [(usize, usize); 3] = [(SPARE, 0), (REVOKED, VICTIM), (6, 2)];
/// Number of the ways in which [`annex`] alters a record.
const WAYS: usize = 8;

pub(crate) fn owner_key(owner: usize) -> KeyPair {
    key(220 + owner)
}

pub(crate) fn name(owner: usize) -> OwnerName {
    format!("owner{owner}").parse().unwrap()
}

pub(crate) fn endorsement(node: usize, owner: usize) -> Endorsement {
    Endorsement::new(&chain_ref(), &member(node), &owner_key(owner))
}

fn seat(owner: usize, tenure: SeatEntitlement) -> OwnedSeat {
    let owner = name(owner);
    OwnedSeat {
        owner,
        entitlement: tenure,
    }
}

pub(crate) fn owned_genesis(
    origin: Origin,
    n: usize,
    model: Option<FaultModel>,
    has_motions: bool,
) -> EpochRecord {
    let owner = |owner| Owner::new(name(owner), owner_key(owner).public());
    let mut ownership = Ownership {
        owners: (0..n).map(owner).collect(),
        seats: (0..n)
            .map(|owner| seat(owner, SeatEntitlement::Held))
            .collect(),
        charter: model.map(Into::into),
        governance: has_motions.then_some(GovernanceLink::Renews),
    };
    let revocation = Revocation::new(&chain_ref(), key(REVOKED).public(), &owner_key(VICTIM));
    ownership.owners[VICTIM]
        .node_revocations
        .extend(model.is_none().then_some(revocation));
    EpochRecord {
        ownership: Some(Box::new(ownership)),
        ..genesis_record(origin, n)
    }
}

/// Alters a record so that a second node of the thief has a seat.
fn annex(record: &mut EpochRecord, way: usize) {
    let Some(ownership) = record.ownership.as_deref_mut() else {
        return;
    };
    let own = SeatEntitlement::Endorsed(endorsement(SPARE, 0).signature);
    let revoked = SeatEntitlement::Endorsed(endorsement(REVOKED, VICTIM).signature);
    let (node, taken) = match way % WAYS {
        0 => (SPARE, seat(VICTIM, own)),
        1 => (SPARE, seat(0, own)),
        2 => (REVOKED, seat(VICTIM, revoked)),
        3 => {
            ownership.owners[VICTIM].node_revocations.clear();
            (REVOKED, seat(VICTIM, revoked))
        }
        4 => {
            let forged = key(219);
            ownership.owners[VICTIM] = Owner::new(name(VICTIM), forged.public());
            let endorsement = Endorsement::new(&chain_ref(), &member(SPARE), &forged);
            (
                SPARE,
                seat(VICTIM, SeatEntitlement::Endorsed(endorsement.signature)),
            )
        }
        5 => (SPARE, seat(VICTIM, SeatEntitlement::Held)),
        6 => {
            ownership.seats.push(seat(0, own));
            return record.members.push(member(SPARE));
        }
        _ => {
            record.ownership = None;
            record.members[VICTIM] = member(SPARE);
            return;
        }
    };
    ownership.seats[VICTIM] = taken;
    record.members[VICTIM] = member(node);
}

/// Signs a record with the authority's key, and approves it three times with the thief's owner key.
fn signed_by_thief(record: EpochRecord) -> SignedRecord {
    let hash = record.hash(&chain_ref());
    let approval = Approval::new(
        &chain_ref(),
        &ApprovableDecision::Record { hash },
        &owner_key(0),
    );
    SignedRecord {
        approvals: vec![approval; 3],
        ..record.sign(&chain_ref(), &authority())
    }
}

impl World {
    /// Gives the genesis its owners, and the stores the endorsements, before anything runs.
    pub(super) fn found_owners(&mut self) {
        let (n, charter) = (self.setup.n, self.setup.charter);
        if !self.setup.owned && charter.is_none() {
            return;
        }
        let record = owned_genesis(self.origin, n, charter, self.setup.has_motions);
        for node in &mut self.nodes {
            node.disk.chain = Chain::of(record.clone(), self.setup.plan.quorum);
        }
        let spares: Vec<_> = match charter {
            Some(_) if self.setup.is_hand_started => (0..n)
                .flat_map(|owner| nodes_of(owner).map(|node| (node, owner)))
                .collect(),
            Some(_) => (n..self.nodes.len()).zip((0..n).rev()).collect(),
            None => SPARES.into(),
        };
        let endorsements = spares
            .into_iter()
            .map(|(node, owner)| (key(node).public(), endorsement(node, owner)));
        for store in &mut self.stores {
            store.stored.genesis.as_mut().unwrap().genesis_epoch_record =
                record.clone().sign(&chain_ref(), &authority());
            store.stored.endorsements.endorsement_by_node_key = endorsements.clone().collect();
        }
    }

    /// Returns the thief's planned records, each with the approval of his owner key. The seed decides which comes first.
    pub(super) fn annexations(&self, node: usize) -> Vec<SignedRecord> {
        let set = &self.nodes[node].disk.chain.set;
        let signed = |way: usize| {
            let mut record = self.draft(node, way as u64 + 1, set.members().to_vec());
            record.ownership = set
                .ownership()
                .map(|owned| Box::new(owned.for_next_epoch()));
            annex(&mut record, way + self.setup.seed as usize % WAYS);
            signed_by_thief(record)
        };
        (0..WAYS).map(signed).collect()
    }

    /// Returns the record of [`Theft::Restart`](crate::sim::thefts::Theft::Restart). It lacks only the owners' approvals.
    pub(super) fn stolen_restart(&self, node: usize) -> SignedRecord {
        let chain = &self.nodes[node].disk.chain;
        let endorsed = |node| {
            let signature = endorsement(node, FORGED_OWNER).signature;
            seat(FORGED_OWNER, SeatEntitlement::Endorsed(signature))
        };
        let forged = Owner::new(name(FORGED_OWNER), owner_key(FORGED_OWNER).public());
        let ownership = Ownership {
            owners: vec![forged],
            seats: [SPARE, REVOKED].map(endorsed).into(),
            charter: None,
            governance: None,
        };

        let head = (chain.height(), chain.head());
        signed_by_thief(EpochRecord {
            ownership: Some(Box::new(ownership)),
            ..restart_record(&chain.set, head, [SPARE, REVOKED].map(member).into())
        })
    }

    /// Lets the thief alter a draft on its way to a node, as a dishonest registry would.
    pub(super) fn alter_draft(&mut self, order: &mut Directive) {
        if let Directive::Stage { draft, .. } = order
            && self.setup.owned
            && self.now < DRAFTS_ALTERED_UNTIL
        {
            annex(draft, self.setup.seed as usize % WAYS);
            self.count("draft altered");
        }
    }

    /// Checks that no node follows a record, or has staged a draft, that seats two nodes of the thief.
    pub(super) fn check_owners(&self) -> Result<(), Violation> {
        let thief = THIEF.map(|node| key(node).public());
        let seats = |members: &[Member]| {
            members
                .iter()
                .filter(|m| thief.contains(&m.public_key))
                .count()
        };
        for node in self.nodes.iter().filter(|_| self.setup.owned) {
            let staged = node.disk.staged.iter().map(|staged| &staged.draft);
            let mut records = staged.chain([&node.disk.chain.record]);
            if let Some(record) = records.find(|record| seats(&record.members) > 1) {
                let what = format!(
                    "node {} takes epoch {}, in which the thief has two seats",
                    node.number, record.number
                );
                return self.broken("owners", what);
            }
        }
        Ok(())
    }
}
