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
    /// The registry's current start was refused. It may introduce itself again.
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
pub(super) struct Servant {
    pub(super) client: RegistryClient,
    pub(super) authority: ObeyedAuthority,
    pub(super) node: Arc<Node>,
    pub(super) peers: Arc<PeerList>,
    pub(super) prompt: Arc<Notify>,
    pub(super) shutdown: CancellationToken,
    /// Why the registry's current start is refused.
    pub(super) refused: Option<DirectiveError>,
}

impl Servant {
    /// Executes directives one after the other as they arrive.
    pub(super) async fn obey(
        mut self,
        mut orders: mpsc::Receiver<SignedDirective>,
    ) -> anyhow::Result<()> {
        while let Some(signed) = orders.recv().await {
            let number = signed.sequence_number;
            // A record of another authority may have become final while the directive waited.
            let appointment = signed.appointment.as_deref();
            if self.authority.appointed(appointment).is_none()
                && self.authority.appointed_ahead(&signed).is_none()
            {
                tracing::warn!(number, "rejected a directive from a replaced authority");
                continue;
            }
            let introduced = matches!(signed.directive, Directive::Meet { .. });
            let reason = match &signed.directive {
                Directive::Stop { reason } => Some(*reason),
                _ => None,
            };
            let (outcome, recovery) = match refusal(self.refused.as_ref(), &signed.directive) {
                Some(why) => {
                    // Its store may be an older copy, from before a key was revoked. After a take-over the list
                    // is sent again.
                    if let Directive::Peers { peers } = &signed.directive {
                        self.peers.hint(peers);
                    }
                    (Err(why), None)
                }
                None if matches!(
                    signed.directive,
                    Directive::Peers { .. } | Directive::Bar { .. }
                ) =>
                {
                    // Votes do not wait for the disk.
                    let admitted = block_in_place(|| self.peers.admit(&signed));
                    admitted.context("the list of registered nodes could not be stored")?;
                    (Ok(()), None)
                }
                None => self.carry_out(signed.directive).await,
            };
            if introduced {
                self.refused = match &outcome {
                    Err(DirectiveRefusal::Directive(why)) => Some(why.clone()),
                    _ => None,
                };
            }
            let stop = reason.filter(|_| outcome.is_ok());
            let answer = ControlAnswer {
                node_id: self.node.label(),
                directive_number: number,
                refusal: outcome.err().map(|why| why.notice()),
                recovery_answer: recovery,
            };
            if let Err(error) = self.client.answer(&answer).await {
                tracing::debug!(%error, "a directive was not answered");
            }
            if let Some(reason) = stop {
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
        if let Some(epoch) = in_force(&directive) {
            self.node.trust.note_signed_epoch(epoch);
        }
        match directive {
            // Lists of peers were applied before.
            Directive::Peers { .. } | Directive::Bar { .. } => {}
            Directive::Probe => self.prompt.notify_one(),
            Directive::KeepHistory => self.node.history.request(HistoryRequest::Keep),
            Directive::Prune {
                below,
                full_copy_holders: copies,
            } => {
                let request = HistoryRequest::Prune { below, copies };
                self.node.history.request(request);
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
}

impl Servant {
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

/// Returns the epoch that was in force when the authority signed the directive, where that follows from it. A planned record may
/// never take force.
fn in_force(directive: &Directive) -> Option<Epoch> {
    match directive {
        Directive::Successor { epoch } => Some(*epoch),
        Directive::EpochRecord { record } if record.record.kind.takes_effect_between_blocks() => {
            Some(record.record.number)
        }
        _ => None,
    }
}

/// Returns why a directive is refused, if the registry's current start was refused. It may introduce
/// itself again.
fn refusal(refused: Option<&DirectiveError>, directive: &Directive) -> Option<DirectiveRefusal> {
    match directive {
        // An older store learns from the answers what it lacks.
        Directive::Meet { .. } | Directive::Successor { .. } => None,
        _ => refused.cloned().map(DirectiveRefusal::Registry),
    }
}

/// Returns what the data directory keeps of the last accepted directive.
///
/// # Errors
/// When the record cannot be read: then this node does not know which authority it must not obey any more.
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
    fn a_record_that_stands_alone_was_in_force_when_it_was_sent() {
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
                base_height: Height(7),
                expiry_height: None,
                handover: None,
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
            assert_eq!(in_force(&directive), expected, "{directive:?}");
        }
    }

    #[test]
    fn a_refused_registry_may_only_introduce_itself_again() {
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
