//! The appointment of another registry, in a file to which owners and holders of offline keys each
//! add a signature.

use std::path::Path;

use anyhow::{Context, ensure};
use axolotl_client::{json_rpc::JsonRpcClient, options::OutputArgs, output};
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
pub(crate) struct AppointmentDraft<'a> {
    path: &'a Path,
    file: AppointmentFile,
    approver: &'a Approver,
}

impl<'a> AppointmentDraft<'a> {
    /// Opens the file that earlier signers wrote, or starts a new appointment. If a new appointment
    /// has no `generation`, [`Self::sign_as_owner`] assigns the next one.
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

    /// Returns the validator set that results from the genesis and the file's records.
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

    /// Signs for the current owner set. Only the first owner needs a node, because the chain's
    /// records are then stored in the file.
    pub(crate) async fn sign_as_owner(
        &mut self,
        node: impl FnOnce() -> anyhow::Result<JsonRpcClient>,
        signing_log: &RecordsArgs,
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

        let set = self.validators()?;
        let key = &self.approver.signing_key;
        let (owners, charter) = set.ownership().zip(set.charter()).context(
            "this chain has no owners with a charter, so only offline keys can appoint a registry; see docs/consortium.md")?;
        ensure!(
            owners.owner_with_key(&key.public()).is_some(),
            "{}: not the key of an owner in epoch {}",
            key.path().display(),
            set.epoch()
        );

        // Generation 0 belongs to the genesis, so here it means that none was specified.
        let appointment = &mut self.file.appointment;
        let anchored = charter.generation();
        if appointment.authority_generation == 0 {
            appointment.authority_generation = anchored.saturating_add(1);
        }
        let generation_step = appointment.authority_generation.saturating_sub(anchored);
        ensure!(
            (1..=MAX_GENERATION_STEP).contains(&generation_step),
            "generation {}: it must be above {anchored}, by at most {MAX_GENERATION_STEP}",
            appointment.authority_generation
        );

        let decision = appointment.decision_of_owners(charter);
        self.sign(decision, signing_log).await
    }

    /// Signs with an offline key.
    pub(crate) async fn sign_as_holder(&mut self, signing_log: &RecordsArgs) -> anyhow::Result<()> {
        self.sign(self.file.appointment.decision(), signing_log)
            .await
    }

    async fn sign(
        &mut self,
        decision: ApprovableDecision,
        signing_log: &RecordsArgs,
    ) -> anyhow::Result<()> {
        let chain = &self.approver.spec.chain;
        let key = &self.approver.signing_key;

        signing_log.reserve_generation(key.path(), chain, &self.file.appointment)?;
        key.approve(chain, &decision, &mut self.file.appointment.approvals)
            .await?;
        write_decision(self.path, &self.file)
    }

    /// Prints who has signed, and how many signatures are still missing.
    pub(crate) fn report(&self, format: &OutputArgs) -> anyhow::Result<()> {
        let set = self.validators()?;
        let appointment = &self.file.appointment;
        let spec = &self.approver.spec;

        let missing_holders = self
            .approver
            .missing_holders(&appointment.decision(), &appointment.approvals);
        let owners_check = set.ownership().zip(set.charter()).map(|(owners, charter)| {
            owners.check_approvals(
                &spec.chain,
                &appointment.decision_of_owners(charter),
                &appointment.approvals,
            )
        });
        let missing_seats = match owners_check {
            Some(Err(OwnerFault::NotApproved {
                approving_seats,
                required_seats,
            })) => required_seats - approving_seats,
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
                "file": self.path,
                "generation": generation,
                "approved_by": signers,
                "missing": missing_holders,
                "missing_seats": missing_seats,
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
        output::print(&super::still_missing(
            self.path,
            missing_holders,
            missing_seats,
        ))
    }
}
