//! Executes the directives of the registry.

use std::sync::Arc;

use anyhow::{Context, bail};
use axolotl_common::{
    Epoch, SignedRecord,
    registry_api::{ControlAnswer, Directive, Notice, RecoveryAnswer, SignedDirective},
};
use axolotl_consensus::agent::DirectiveError;
use axolotl_storage::DataDir;
use tokio::{
    sync::{Notify, mpsc},
    task::block_in_place,
};
use tokio_util::sync::CancellationToken;

use super::{ObeyedAuthority, RegistryClient, control::LastDirective, peers::PeerList};
use crate::{history::HistoryRequest, node::Node};

/// Name of the small record with the [`LastDirective`].
pub(super) const DIRECTIVE_RECORD: &str = "directive";

/// Why a directive is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum DirectiveRefusal {
    /// Consensus refuses the directive.
    #[error(transparent)]
    Directive(#[from] DirectiveError),
    /// The node has refused the registry's current start (its current run on its store). The
    /// registry may introduce itself again.
    #[error("rejected this registry start: {0}")]
    Registry(DirectiveError),
}

impl DirectiveRefusal {
    fn notice(&self) -> Notice {
        let code = match self {
            Self::Directive(why) => why.code(),
            Self::Registry(_) => "registry_refused",
        };
        Notice::new(code, self)
    }
}

/// Executes directives whose signature and number were checked.
pub(super) struct DirectiveExecutor {
    pub(super) client: RegistryClient,
    pub(super) authority: ObeyedAuthority,
    pub(super) node: Arc<Node>,
    pub(super) peers: Arc<PeerList>,
    /// Requests a heartbeat ahead of schedule.
    pub(super) heartbeat_trigger: Arc<Notify>,
    pub(super) shutdown: CancellationToken,
    /// Why this node refused the registry's current start, if it did.
    pub(super) registry_start_refusal: Option<DirectiveError>,
}

impl DirectiveExecutor {
    /// Executes directives one after the other as they arrive.
    pub(super) async fn run(
        mut self,
        mut directives: mpsc::Receiver<SignedDirective>,
    ) -> anyhow::Result<()> {
        while let Some(signed) = directives.recv().await {
            let number = signed.sequence_number;

            // Check the authority again, because an epoch record of another authority may have
            // become final while the directive was queued.
            let appointment = signed.signer_appointment.as_deref();
            let is_authority_replaced = self.authority.appointed(appointment).is_none()
                && self
                    .authority
                    .appointed_by_unsynced_owners(&signed)
                    .is_none();
            if is_authority_replaced {
                tracing::warn!(number, "rejected a directive from a replaced authority");
                continue;
            }

            let is_introduction = matches!(signed.directive, Directive::Meet { .. });
            let is_peer_or_bar_list = matches!(
                signed.directive,
                Directive::Peers { .. } | Directive::Bar { .. }
            );
            let stop_reason = match &signed.directive {
                Directive::Stop { reason } => Some(*reason),
                _ => None,
            };

            let start_refusal = self.registry_start_refusal.as_ref();
            let (outcome, recovery) = match refusal(start_refusal, &signed.directive) {
                Some(why) => {
                    // Take only addresses from a refused registry, and admit no keys: its store may
                    // be a copy from before a key was revoked. After a takeover, the registry sends
                    // the list again.
                    if let Directive::Peers { peers } = &signed.directive {
                        self.peers.hint(peers);
                    }
                    (Err(why), None)
                }
                None if is_peer_or_bar_list => {
                    // Let other tasks leave this thread, so that votes do not wait for the disk.
                    let admitted = block_in_place(|| self.peers.admit(&signed));
                    admitted.context("the list of registered nodes could not be stored")?;
                    (Ok(()), None)
                }
                None => self.carry_out(signed.directive).await,
            };

            if is_introduction {
                self.registry_start_refusal = match &outcome {
                    Err(DirectiveRefusal::Directive(why)) => Some(why.clone()),
                    _ => None,
                };
            }
            let accepted_stop_reason = stop_reason.filter(|_| outcome.is_ok());

            let answer = ControlAnswer {
                node_id: self.node.label(),
                directive_number: number,
                refusal: outcome.err().map(|why| why.notice()),
                recovery_answer: recovery,
            };
            if let Err(error) = self.client.answer(&answer).await {
                tracing::debug!(%error, "a directive was not answered");
            }

            if let Some(reason) = accepted_stop_reason {
                tracing::info!(%reason, "the registry ordered this node to stop");
                self.shutdown.cancel();
            }
        }
        Ok(())
    }

    /// Performs the part of a directive that precedes the answer.
    async fn carry_out(
        &self,
        directive: Directive,
    ) -> (Result<(), DirectiveRefusal>, Option<Box<RecoveryAnswer>>) {
        if let Some(epoch) = epoch_in_force(&directive) {
            self.node.state_sync_trust.note_signed_epoch(epoch);
        }

        match directive {
            // The caller applies these lists itself.
            Directive::Peers { .. } | Directive::Bar { .. } => {}
            Directive::Probe => self.heartbeat_trigger.notify_one(),
            Directive::KeepHistory => self.node.history_retention.request(HistoryRequest::Keep),
            Directive::Prune {
                below,
                full_copy_holders: copies,
            } => {
                let request = HistoryRequest::Prune { below, copies };
                self.node.history_retention.request(request);
            }
            Directive::Successor { epoch } => {
                let answer = RecoveryAnswer {
                    successor_record: self.successor(epoch).await.map(Box::new),
                    ..RecoveryAnswer::default()
                };
                return (Ok(()), Some(Box::new(answer)));
            }
            directive @ (Directive::EpochRecord { .. }
            | Directive::Meet { .. }
            | Directive::SealPreview { .. }
            | Directive::Seal { .. }
            | Directive::Stage { .. }
            | Directive::Stop { .. }) => {
                let answer = self.node.engine.execute_directive(directive).await;
                if let Ok(done) = &answer.outcome {
                    tracing::debug!(%done, "a directive is carried out");
                }
                let outcome = answer.outcome.map(drop);
                return (
                    outcome.map_err(DirectiveRefusal::from),
                    answer.recovery_answer,
                );
            }
        }
        (Ok(()), None)
    }

    /// Returns the record that succeeded an epoch on this node's chain.
    async fn successor(&self, epoch: Epoch) -> Option<SignedRecord> {
        let chain = self.node.chain.clone();
        match tokio::task::spawn_blocking(move || chain.epochs().successor(epoch)).await {
            Ok(Ok(successor)) => successor.map(|change| change.signed_record),
            Ok(Err(error)) => {
                tracing::warn!(%epoch, %error, "the record that succeeded an epoch cannot be read");
                None
            }
            Err(error) => {
                tracing::error!(%epoch, %error, "the search for the record that succeeded an epoch failed");
                None
            }
        }
    }
}

/// Returns the epoch that was in force when the authority signed `directive`, if the directive
/// reveals it. A planned record does not, because it may never take force.
fn epoch_in_force(directive: &Directive) -> Option<Epoch> {
    match directive {
        Directive::Successor { epoch } => Some(*epoch),
        Directive::EpochRecord { record } if record.record.kind.takes_effect_between_blocks() => {
            Some(record.record.number)
        }
        _ => None,
    }
}

/// Returns the refusal for `directive`, if this node has refused the registry's current start. Such
/// a registry may still introduce itself again, and ask for the successor of an epoch.
fn refusal(
    start_refusal: Option<&DirectiveError>,
    directive: &Directive,
) -> Option<DirectiveRefusal> {
    match directive {
        // From these answers, a registry with an outdated store learns what it is missing.
        Directive::Meet { .. } | Directive::Successor { .. } => None,
        _ => start_refusal.cloned().map(DirectiveRefusal::Registry),
    }
}

/// Returns what the data directory keeps of the last accepted directive.
///
/// # Errors
/// When the record cannot be read. The node then cannot know which authorities have been replaced.
pub(crate) fn last_directive(data: &DataDir) -> anyhow::Result<LastDirective> {
    let Some(bytes) = data.record(DIRECTIVE_RECORD)? else {
        return Ok(LastDirective::default());
    };
    match borsh::from_slice(&bytes) {
        Ok(last) => Ok(last),
        Err(_) => bail!(
            "record `{DIRECTIVE_RECORD}` of the data directory: not readable; keep the directory, and let the node rejoin with a new one"
        ),
    }
}

#[cfg(test)]
mod tests {
    use axolotl_common::{
        ChainId, ChainRef, EpochRecord, Hash, Height, KeyPair, membership::RecordKind,
        registry_api::StopReason,
    };

    use super::*;

    #[test]
    fn unplanned_records_and_successor_requests_reveal_the_epoch_in_force() {
        let authority = KeyPair::from_seed(&[9; 32]);
        let chain = ChainRef {
            id: ChainId(1),
            genesis_hash: Hash([1; 32]),
        };
        let directive = |kind| {
            let record = EpochRecord {
                number: Epoch(5),
                kind,
                predecessor_hash: Hash([2; 32]),
                members: Vec::new(),
                starts_after_height: Height(7),
                expiry_height: None,
                lost_epoch_handover: None,
                ownership: None,
            };
            Directive::EpochRecord {
                record: record.sign(&chain, &authority),
            }
        };
        for (directive, expected) in [
            (directive(RecordKind::Recovery), Some(Epoch(5))),
            (directive(RecordKind::Forced), Some(Epoch(5))),
            (directive(RecordKind::Planned), None),
            (Directive::Successor { epoch: Epoch(4) }, Some(Epoch(4))),
            (Directive::Probe, None),
        ] {
            assert_eq!(epoch_in_force(&directive), expected, "{directive:?}");
        }
    }

    #[test]
    fn a_node_ignores_directives_of_a_refused_registry_except_a_new_handshake() {
        let why = DirectiveError::BadSignature;
        let meet = Directive::Meet {
            registry_start_history: Vec::new(),
            take_over: true,
        };
        let stop = Directive::Stop {
            reason: StopReason::TakenOut,
        };
        let peers = Directive::Peers { peers: Vec::new() };
        for (directive, heard) in [
            (peers, false),
            (meet, true),
            (stop, false),
            (Directive::Probe, false),
        ] {
            assert_eq!(refusal(None, &directive), None, "{directive:?}");
            assert_eq!(
                refusal(Some(&why), &directive).is_none(),
                heard,
                "{directive:?}"
            );
        }
    }
}
