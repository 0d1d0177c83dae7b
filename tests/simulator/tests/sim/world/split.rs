//! A registry's operator who recovers each side of a partition with a record of its own.

use axolotl_common::{
    Epoch, EpochRecord, SignedRecord,
    membership::RecordKind,
    owners::SeatEntitlement,
    recovery::{
        Ballot, DraftAcknowledgement, EpochHandover, SignedSealStatement, assess_statements_forced,
    },
    registry_api::{Directive, RecoveryAnswer},
};

use super::{World, owners::endorsement};
use crate::sim::{
    charters::SIDES,
    ledger::{authority, chain_ref, key, member},
};

/// What the operator has collected.
#[derive(Debug, Default)]
pub(super) struct Splitter {
    statements: Vec<SignedSealStatement>,
    acknowledgements: Vec<DraftAcknowledgement>,
    drafts: Vec<EpochRecord>,
}

impl Splitter {
    pub(super) fn hear(&mut self, answer: &RecoveryAnswer) {
        self.statements
            .extend(answer.seal_statement.as_deref().cloned());
        self.acknowledgements
            .extend(answer.draft_acknowledgement.clone());
    }
}

impl World {
    fn split_ballot(&self) -> Ballot {
        Ballot {
            opening_registry_run: self.nodes[0].disk.promises.accepted_registry_run.unwrap(),
            attempt_number: 1,
        }
    }

    pub(super) fn seal_all(&mut self) {
        for node in 0..self.setup.n {
            self.direct(
                node,
                0,
                Directive::Seal {
                    ballot: self.split_ballot(),
                    epoch: Epoch(0),
                    is_data_loss_accepted: false,
                },
            );
        }
    }

    pub(super) fn stage_side(&mut self, side: usize) {
        let (n, ballot, chain) = (self.setup.n, self.split_ballot(), &self.nodes[0].disk.chain);
        let asked: Vec<usize> = (0..self.nodes.len())
            .filter(|node| SIDES[side].contains(node) || (*node < n && self.setup.seed % 2 == 1))
            .collect();
        let mut statements = self.splitter.statements.clone();
        statements.retain(|signed| {
            asked
                .iter()
                .any(|node| key(*node).public() == signed.statement.author)
        });
        let finding = assess_statements_forced(
            &Vec::from_iter(statements.iter().map(|signed| &signed.statement)),
            &chain.sets,
        )
        .unwrap();
        let mut ownership = chain.record.ownership.clone().unwrap();
        for (owner, node) in SIDES[side]
            .into_iter()
            .enumerate()
            .filter(|(_, node)| *node >= n)
        {
            ownership.seats[owner].entitlement =
                SeatEntitlement::Endorsed(endorsement(node, owner).signature);
        }
        let ((base_height, base), adopted) =
            (finding.base(), finding.lock_on_adopted_block.is_some());
        let draft = EpochRecord {
            kind: RecordKind::Recovery,
            starts_after_height: base_height,
            expiry_height: None,
            lost_epoch_handover: Some(Box::new(EpochHandover {
                ballot,
                seal_statements: statements,
                base_block_hash: base,
                finalizes_locked_base_block: adopted,
            })),
            ownership: Some(ownership),
            ..self.draft(0, 1 + side as u64, SIDES[side].map(member).into())
        };
        for node in asked {
            self.direct(
                node,
                0,
                Directive::Stage {
                    ballot,
                    draft: Box::new(draft.clone()),
                    adopted_block_holders: finding.adopted_block_holders.clone(),
                },
            );
        }
        self.splitter.drafts.push(draft);
    }

    pub(super) fn sign_sides(&mut self) {
        for (draft, side) in std::mem::take(&mut self.splitter.drafts)
            .into_iter()
            .zip(SIDES)
        {
            let mut acknowledgements = self.splitter.acknowledgements.clone();
            acknowledgements.retain(|one| one.verify(&chain_ref(), &draft.hash(&chain_ref())));
            let record = SignedRecord {
                draft_acknowledgements: acknowledgements,
                ..draft.sign(&chain_ref(), &authority())
            };
            for node in side {
                self.direct(
                    node,
                    0,
                    Directive::EpochRecord {
                        record: record.clone(),
                    },
                );
            }
        }
    }
}
