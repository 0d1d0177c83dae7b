//! The parts of online backups that need the core, the store or the authority key.

use axolotl_common::{
    Appointment, Hash, KeyPair, NodeId, Signature,
    registry_api::{ArchiverReport, ArchiverReportResponse, SnapshotReadTicket},
};
use axolotl_registry_core::{AuthoritySigner, CallError, types::refusal::CallRefusal};

use super::{Registry, ServiceError};
use crate::{signing::SigningFault, store::StoreCopy};

/// If the last ticket is further ahead of the clock than this, the clock was set back.
const MAX_TICKET_LEAD_MS: u64 = 1_000;

/// Returns the issue time for the next ticket. Nodes distinguish tickets by that time, so two
/// tickets issued in the same millisecond must get different times.
fn next_ticket_ms(last_ms: u64, now_ms: u64) -> u64 {
    if (now_ms..now_ms + MAX_TICKET_LEAD_MS).contains(&last_ms) {
        last_ms + 1
    } else {
        now_ms
    }
}

impl Registry {
    /// Returns the authority key (`None` if an external program holds it), the key's appointment
    /// and a copy of the store.
    pub(crate) async fn backup_contents(
        &self,
    ) -> Result<(Option<KeyPair>, Option<Box<Appointment>>, StoreCopy), ServiceError> {
        let store = self.copied_store().await?;
        self.run(|owned, _| {
            let settings = owned.core.settings();
            let key = match &settings.authority_signer {
                AuthoritySigner::Key(key) => Some(key.clone()),
                AuthoritySigner::Outside(_) => None,
            };
            Ok((key, settings.authority_appointment.clone(), store))
        })
        .await
    }

    /// Returns the JSON-RPC addresses of a node, and a ticket for one export from that node, or the
    /// reason why the ticket could not be signed.
    pub(crate) async fn snapshot_ticket(
        &self,
        label: NodeId,
        blocks: bool,
        cpu_percent: u8,
    ) -> Result<(Vec<String>, Result<SnapshotReadTicket, SigningFault>), ServiceError> {
        let issued = self.run(move |owned, outside| {
            owned.last_snapshot_ticket_ms =
                next_ticket_ms(owned.last_snapshot_ticket_ms, outside.clocks().wall_ms);

            let core = &owned.core;
            let settings = core.settings();
            let chain = core.state().membership.chain();
            let chain = chain.ok_or(CallError::from(CallRefusal::StillForming))?;
            let Some((node, urls)) = core.views().backup_endpoint(&label) else {
                return Err(CallError::from(CallRefusal::NoSuchNode { node: label }).into());
            };

            let mut ticket = SnapshotReadTicket {
                genesis_hash: chain.genesis_document.hash(),
                readable_node_key: node,
                issued_at_unix_ms: owned.last_snapshot_ticket_ms,
                includes_old_blocks: blocks,
                max_cpu_percent: cpu_percent,
                authority_appointment: settings.authority_appointment.clone(),
                signature: Signature::MISSING,
            };
            ticket.signature = settings.authority_signer.sign(&ticket.sign_bytes());
            Ok((urls, ticket))
        });
        let (urls, ticket) = issued.await?;

        // If an external program holds the authority key, the ticket still needs its signature.
        let Some(command) = &self.0.unlocked.signing_command else {
            return Ok((urls, Ok(ticket)));
        };
        let signature = command.sign(&ticket.sign_bytes()).await;
        let ticket = signature.map(|signature| SnapshotReadTicket {
            signature,
            ..ticket
        });
        Ok((urls, ticket))
    }

    /// `POST /backup/progress`. The revision in the receipt covers the store only.
    pub async fn archive_progressed(
        &self,
        progress: ArchiverReport,
    ) -> Result<ArchiverReportResponse, ServiceError> {
        self.run(move |owned, outside| {
            let outcome = owned
                .core
                .backups()
                .report_archive_progress(outside.clocks(), progress);
            owned.settle(outside, outcome)?;

            let revision_hash = Hash::sha256(&owned.store.revision().to_le_bytes());
            Ok(owned.core.views().archive_receipt(revision_hash))
        })
        .await
    }

    /// `POST /backup/failure`.
    pub(crate) async fn backup_failed(&self, state_only: bool, cause: String) {
        tracing::warn!(state_only, cause, "a backup failed");
        self.note(move |core| core.backups().report_failure(state_only, cause))
            .await;
    }
}
