//! The appointment of another registry, in a file to which owners and holders of offline keys each add a signature.

use std::path::Path;

use anyhow::{Context, ensure};
use axolotl_client::{json_rpc::JsonRpc, options::OutputArgs, output};
use axolotl_common::{
    Appointment, ApprovableDecision, PublicKey, ValidatorSet,
    authority::{AppointmentFile, MAX_GENERATION_STEP},
    membership::follow_records,
    owners::OwnerFault,
    proposal::appointment_approvers,
};
use serde_json::json;

use super::{Approver, RecordsArgs, history, read_decision, write_decision};

/// An appointment that is being signed.
pub(crate) struct Nomination<'a> {
    path: &'a Path,
    file: AppointmentFile,
    approver: &'a Approver,
}

impl<'a> Nomination<'a> {
    /// Reads what earlier signers wrote, if any did. A new one without a generation gets the next in [`Self::sign_as_owner`].
    pub(crate) fn open(
        path: &'a Path,
        approver: &'a Approver,
        key: PublicKey,
        generation: Option<u64>,
    ) -> anyhow::Result<Self> {
        let appointment = Appointment {
            authority_generation: generation.unwrap_or(0),
            authority_key: key,
            approvals: Vec::new(),
        };
        let file = read_decision(path)?.unwrap_or(AppointmentFile {
            appointment,
            records_since_genesis: None,
        });
        let found = file.appointment.authority();
        ensure!(
            found.key == key && generation.is_none_or(|generation| generation == found.generation),
            "{}: it appoints {} with generation {}; specify another file",
            path.display(),
            found.key,
            found.generation
        );
        Ok(Self {
            path,
            file,
            approver,
        })
    }

    fn validators(&self) -> anyhow::Result<ValidatorSet> {
        let genesis = &self.approver.spec.genesis;
        follow_records(
            genesis,
            self.file
                .records_since_genesis
                .as_deref()
                .unwrap_or_default(),
        )
        .context("the records and --genesis are not of one chain")
    }

    /// Signs for the current owner set. Only the first owner needs a node: the file then has the chain's records.
    pub(crate) async fn sign_as_owner(
        &mut self,
        node: impl FnOnce() -> anyhow::Result<JsonRpc>,
        log: &RecordsArgs,
    ) -> anyhow::Result<()> {
        if self.file.records_since_genesis.is_none() {
            let past = async { history::fetch(&node()?).await }
                .await
                .context("the first owner to sign needs a node, to learn the current owners")?;
            self.file.records_since_genesis = Some(
                past.into_iter()
                    .map(|change| change.signed_record)
                    .collect(),
            );
        }
        let (set, key) = (self.validators()?, &self.approver.key);
        let (owners, charter) = set.ownership().zip(set.charter()).context(
            "this chain has no owners with a charter, so only offline keys can appoint a registry; see docs/consortium.md")?;
        ensure!(
            owners.owner_with_key(&key.public()).is_some(),
            "{}: not the key of an owner in epoch {}",
            key.path().display(),
            set.epoch()
        );
        let (appointment, anchored) = (&mut self.file.appointment, charter.generation());
        if appointment.authority_generation == 0 {
            appointment.authority_generation = anchored.saturating_add(1);
        }
        ensure!(
            (1..=MAX_GENERATION_STEP)
                .contains(&appointment.authority_generation.saturating_sub(anchored)),
            "generation {}: it must be above {anchored}, by at most {MAX_GENERATION_STEP}",
            appointment.authority_generation
        );
        let decision = appointment.decision_of_owners(charter);
        self.sign(decision, log).await
    }

    pub(crate) async fn sign_as_holder(&mut self, log: &RecordsArgs) -> anyhow::Result<()> {
        self.sign(self.file.appointment.decision(), log).await
    }

    async fn sign(
        &mut self,
        decision: ApprovableDecision,
        log: &RecordsArgs,
    ) -> anyhow::Result<()> {
        let (chain, key) = (&self.approver.spec.chain, &self.approver.key);
        log.reserve_generation(key.path(), chain, &self.file.appointment)?;
        key.approve(chain, &decision, &mut self.file.appointment.approvals)
            .await?;
        write_decision(self.path, &self.file)
    }

    /// Prints who has signed, and who must yet.
    pub(crate) fn report(&self, format: &OutputArgs) -> anyhow::Result<()> {
        let (set, appointment, spec) = (
            self.validators()?,
            &self.file.appointment,
            &self.approver.spec,
        );
        let holders = self
            .approver
            .missing_holders(&appointment.decision(), &appointment.approvals);
        let of_owners = set.ownership().zip(set.charter()).map(|(owners, charter)| {
            owners.check_approvals(
                &spec.chain,
                &appointment.decision_of_owners(charter),
                &appointment.approvals,
            )
        });
        let seats = match of_owners {
            Some(Err(OwnerFault::NotApproved {
                approving_seats: have,
                required_seats: needed,
            })) => needed - have,
            _ => 0,
        };
        let signers = appointment_approvers(
            &spec.chain,
            spec.authorities.offline_keys.as_ref(),
            &set,
            appointment,
        );
        let Appointment {
            authority_generation: generation,
            authority_key: key,
            ..
        } = appointment;
        if format.json {
            return output::print_json(&json!({
                "file": self.path, "generation": generation, "approved_by": signers, "missing": holders, "missing_seats": seats,
            }));
        }
        output::note(&format!(
            "Authority {key}, generation {generation}, for chain {}; signed by {}",
            spec.chain.id,
            signers.join(", ")
        ));
        output::note(
            "The holder of that key can take over at any time, and the appointment lapses when the owners change. Do not appoint in advance.",
        );
        output::print(&super::still_missing(self.path, holders, seats))
    }
}
