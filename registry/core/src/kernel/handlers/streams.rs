//! Handles control streams, and the answers that nodes send to directives.
//!
//! A *control stream* is the long-lived response on which the registry sends signed directives to
//! one node. Each stream remembers what it has sent, so that it sends only changes.
//!
//! A *registry start* identifies one run of a registry by a counter. Nodes refuse directives from a
//! start that is older than the newest one they have accepted.

use axolotl_common::{
    Epoch, Fork, NodeId, PublicKey, SignedRecord, SupportedVersions,
    membership::RecordKind,
    recovery::{MAX_COUNTER_STEP, RegistryStart, max_counter_before_generation},
    registry_api::{
        ControlAnswer, Directive, MAX_DIRECTIVE_NUMBER, MAX_OWNER_CHANGES_BYTES, Notice, PeerEntry,
        RecoveryAnswer, SignedDirective,
    },
};

use super::notices;
use crate::{
    kernel::{
        discovery, membership::chain::TrackedChain, observe::access, recovery::Recovery,
        settings::CoreSettings, signatures, state::KernelState,
    },
    types::{
        call::{CallError, VerifiedCaller},
        effect::{Effect, EffectCollector},
        refusal::{CallRefusal, RequestFieldFault},
    },
};

/// The highest attempt number that is believed in a ballot that a node reports. A registry that
/// takes over continues above the reported numbers, and the other nodes must still accept those.
const MAX_ATTEMPTS: u64 = MAX_COUNTER_STEP / 2;
/// A reported start may exceed the newest known one by the counters that the authority's generation
/// has left, divided by this number. That allows a gap of 262,144 at first, and still one of 800
/// after a validator has lied at twenty takeovers.
const COUNTER_GAP_DIVISOR: u64 = 4;

/// An open control stream of one node. It ends when the same node opens a newer one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlStream {
    label: NodeId,
    key: PublicKey,
    stream_number: u64,
}

impl ControlStream {
    /// Returns the label under which the node opened the stream.
    pub fn label(&self) -> &NodeId {
        &self.label
    }

    /// Returns the key of that node.
    pub fn key(&self) -> &PublicKey {
        &self.key
    }
}

/// What has been sent on a control stream, so that only changes are sent.
#[derive(Clone, Debug, Default)]
pub struct SentDirectives {
    /// The number of the last directive; at first, of the last one that the node had accepted. Each
    /// node has its own sequence, so that a number reported by one node cannot raise another's.
    last_directive_number: u64,
    /// The registry start that was last introduced to the node.
    last_announced_registry_start: Option<RegistryStart>,
    /// The number of the recovery record that was last sent.
    recovery_record_epoch: Option<Epoch>,
    peers: Option<Vec<PeerEntry>>,
    barred_keys: Option<Vec<PublicKey>>,
    /// The numbers of the records that were sent, and still wait for a block to carry them.
    pending_record_epochs: Vec<Epoch>,
}

impl SentDirectives {
    /// Returns the state of a new stream to a node whose last accepted directive had this number.
    pub fn after(last_directive_number: u64) -> Self {
        Self {
            last_directive_number,
            ..Self::default()
        }
    }

    /// Returns directives for the lists and records that have changed, and notes them as sent.
    /// Leaves out what a node with these `versions` could not read.
    fn take_changes(
        &mut self,
        state: &KernelState,
        versions: &SupportedVersions,
    ) -> Vec<Directive> {
        let chain = state.membership.chain();
        let record_directive = |record: &SignedRecord| Directive::EpochRecord {
            record: record.clone(),
        };
        let mut directives = Vec::new();

        // Send the newest recovery record, in case the node was away during that recovery.
        let recovery_record = chain.and_then(TrackedChain::newest_recovery);
        let recovery_epoch = recovery_record.map(|signed| signed.record.number);
        if self.recovery_record_epoch != recovery_epoch {
            self.recovery_record_epoch = recovery_epoch;
            directives.extend(recovery_record.map(record_directive));
        }

        let peers = discovery::peers(state);
        if self.peers.as_ref() != Some(&peers) {
            self.peers = Some(peers.clone());
            directives.push(Directive::Peers { peers });
        }

        let keys = discovery::barred_keys(state);
        if self.barred_keys.as_ref() != Some(&keys) {
            self.barred_keys = Some(keys.clone());
            directives.push(Directive::Bar { keys });
        }

        // Up to two epoch records wait to be included in a block: the open governance proposal, and
        // a change of the validators that was signed after it.
        let pending = chain.and_then(|chain| chain.pending_epoch_record.as_ref());
        let earlier_proposal = chain
            .and_then(TrackedChain::open_proposal)
            .map(|proposal| proposal.signed_record)
            .filter(|proposal| Some(*proposal) != pending);
        let already_sent = std::mem::take(&mut self.pending_record_epochs);
        for signed in earlier_proposal.into_iter().chain(pending) {
            if !can_send_record(signed, versions) {
                continue;
            }
            self.pending_record_epochs.push(signed.record.number);
            if !already_sent.contains(&signed.record.number) {
                directives.push(record_directive(signed));
            }
        }

        directives
    }
}

/// Returns whether a record has its signature, and a node with these `versions` can read it.
fn can_send_record(signed: &SignedRecord, versions: &SupportedVersions) -> bool {
    let supports_kind = match &signed.record.kind {
        RecordKind::Fork(_) => versions.newest_fork > Fork::PRAGUE,
        RecordKind::Params(change) => versions.newest_params_version >= change.version(),
        _ => true,
    };
    supports_kind && !signed.authority_signature.is_missing()
}

/// Returns the records that changed the owners after `epoch`, oldest first, as many as fit into one
/// directive.
fn owner_changes_after(chain: &TrackedChain, epoch: Epoch) -> Vec<SignedRecord> {
    let mut changes = Vec::new();
    let mut total_bytes = 0;
    for signed in chain.owner_changes(epoch) {
        total_bytes += signed.size();
        if total_bytes > MAX_OWNER_CHANGES_BYTES {
            break;
        }
        changes.push(signed.clone());
    }
    changes
}

/// Opens and closes control streams, and decides what is sent on them.
pub(crate) struct ControlStreamHandler<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) recovery: &'a Recovery,
    pub(crate) settings: &'a CoreSettings,
    pub(crate) out: &'a mut EffectCollector,
}

impl ControlStreamHandler<'_> {
    /// Opens a stream with this `number` for the node that signed the request, and ends the node's
    /// older stream. `last_accepted` is the number of the last directive that the node accepted.
    pub(crate) fn open(
        &mut self,
        signed: VerifiedCaller,
        last_accepted: u64,
        number: u64,
    ) -> Result<ControlStream, CallError> {
        self.state.nodes.check_replay_and_rate(
            self.out.input_time.monotonic_now,
            &signed.key,
            signed.request_counter,
        )?;
        if last_accepted > MAX_DIRECTIVE_NUMBER {
            let fault = RequestFieldFault::TooLarge {
                max: MAX_DIRECTIVE_NUMBER,
            };
            let field = "after";
            return Err(CallRefusal::Invalid { field, fault }.into());
        }

        let node = self
            .state
            .nodes
            .by_key(&signed.key)
            .ok_or(CallRefusal::UnknownKey)?;
        let has_older_stream = node.volatile.control_stream_number != 0;
        let label = node.record.label.clone();
        self.state.nodes.set_stream(&label, number);

        // Wake the older stream, so that it notices that it was replaced.
        if has_older_stream {
            self.out.push(Effect::NotifyStreams);
        }

        tracing::debug!(node = %label, "control stream opened");
        Ok(ControlStream {
            label,
            key: signed.key,
            stream_number: number,
        })
    }

    /// Signs and returns the directives that are to be sent on a stream now, with the updated
    /// `sent`: changed lists, records that wait for a block, and the node's queued directives.
    /// Returns `None` if a newer stream has replaced this one.
    pub(crate) fn next_directives(
        &mut self,
        stream: &ControlStream,
        mut sent: SentDirectives,
    ) -> Option<(Vec<SignedDirective>, SentDirectives)> {
        let node = self.state.nodes.by_key(&stream.key)?;
        if node.volatile.control_stream_number != stream.stream_number {
            return None;
        }
        let recipient = node.record.public_key;
        let label = node.record.label.clone();
        let node_epoch = node
            .last_heartbeat()
            .map(|heartbeat| heartbeat.epoch)
            .unwrap_or_default();
        let mut directives = Vec::new();

        // Send the introduction first. It identifies this run (start) of the registry, and the node
        // decides from it whether to accept the other directives.
        let current_start = self.recovery.durable().registry_starts.last().copied();
        if sent.last_announced_registry_start != current_start {
            sent.last_announced_registry_start = current_start;
            directives.push(self.recovery.introduction());

            // Send the peers and the barred keys again. If the node refused the registry's previous
            // start, it has dropped both lists.
            sent.peers = None;
            sent.barred_keys = None;
        }

        if access::check_access(self.state, &node.record).is_ok() {
            directives.extend(sent.take_changes(self.state, &node.record.supported_versions));
        }

        // A node obeys this registry because the chain's owners have appointed its key. A node that
        // lags may not know those owners yet, and would reject the list of peers that it needs to
        // catch up. So attach the records that changed the owners to that list.
        let chain = self.state.membership.chain();
        let is_peer_list = |directive: &Directive| matches!(directive, Directive::Peers { .. });
        let needs_owner_changes =
            self.settings.authority_appointment.is_some() && directives.iter().any(is_peer_list);
        let mut owner_changes = match chain {
            Some(chain) if needs_owner_changes => owner_changes_after(chain, node_epoch),
            _ => Vec::new(),
        };

        directives.extend(self.state.nodes.take_queued_directives(&label));

        let chain_id = chain.map_or(0, |chain| chain.genesis_document.chain().id.0);
        let form = signatures::directive_form(self.state, self.settings, &recipient);
        let mut signed_directives = Vec::with_capacity(directives.len());
        for directive in directives {
            let attached_owner_changes = if is_peer_list(&directive) {
                std::mem::take(&mut owner_changes)
            } else {
                Vec::new()
            };

            sent.last_directive_number += 1;
            let unsigned = SignedDirective::unsigned(
                chain_id,
                recipient,
                sent.last_directive_number,
                directive,
            );
            let signature = self
                .settings
                .authority_signer
                .sign(&unsigned.signable().bytes(form));
            signed_directives.push(SignedDirective {
                signature,
                signer_appointment: self.settings.authority_appointment.clone(),
                owner_change_records: attached_owner_changes,
                ..unsigned
            });
        }
        Some((signed_directives, sent))
    }

    /// Records that a stream has closed. That suggests, but never proves, that the node has exited.
    pub(crate) fn close(&mut self, stream: &ControlStream) {
        if let Some(node) = self.state.nodes.by_key(&stream.key)
            && node.volatile.control_stream_number == stream.stream_number
        {
            let label = node.record.label.clone();
            self.state.nodes.set_stream(&label, 0);
            tracing::debug!(node = %label, "control stream closed");
        }
    }

    /// Checks and logs a node's answer to a directive. If the answer concerns a recovery, returns
    /// that part, with the node's reason if it refused the directive.
    pub(crate) fn on_answer(
        &mut self,
        signed: VerifiedCaller,
        answer: ControlAnswer,
    ) -> Result<Option<(RecoveryAnswer, Option<Notice>)>, CallError> {
        self.state.nodes.check_replay_and_rate(
            self.out.input_time.monotonic_now,
            &signed.key,
            signed.request_counter,
        )?;
        self.state.nodes.check_label(&signed.key, &answer.node_id)?;

        let refusal = answer.refusal;
        notices::check("refusal", refusal.as_ref())?;

        if let Some(recovery) = &answer.recovery_answer {
            let seal_preview = recovery.seal_preview.as_ref();
            notices::check(
                "veto",
                seal_preview.and_then(|preview| preview.seal_refusal_reason.as_ref()),
            )?;

            let known_starts = &self.recovery.durable().registry_starts;
            if !is_credible(recovery, known_starts, self.state.authority_generation) {
                return Err(CallRefusal::Invalid {
                    field: "recovery",
                    fault: RequestFieldFault::NotCredible,
                }
                .into());
            }
        }

        match &refusal {
            None => {
                tracing::debug!(node = %answer.node_id, number = answer.directive_number, "order carried out");
            }
            Some(why) => tracing::warn!(
                node = %answer.node_id,
                number = answer.directive_number,
                code = ?why.code,
                "{} did not execute a directive: {:?}",
                answer.node_id,
                why.message
            ),
        }
        Ok(answer.recovery_answer.map(|recovery| (*recovery, refusal)))
    }
}

/// Returns whether the registry starts and ballots that a node reports are plausible.
///
/// A takeover continues above the reported numbers, so a lying node could otherwise exhaust them.
/// Numbers from before this authority's `generation` are always plausible: a thief of an earlier
/// key may have used every counter of that key's generation, with any number of attempts.
fn is_credible(answer: &RecoveryAnswer, known_starts: &[RegistryStart], generation: u64) -> bool {
    let last_of_earlier_generations = max_counter_before_generation(generation);
    let last_of_this_generation = max_counter_before_generation(generation.saturating_add(1));
    let highest_known_counter = known_starts
        .iter()
        .map(|start| start.start_number)
        .fold(last_of_earlier_generations, u64::max);
    let counters_left = last_of_this_generation.saturating_sub(highest_known_counter);
    let max_credible_counter = highest_known_counter + counters_left / COUNTER_GAP_DIVISOR;

    let staged_ballot = answer.staged_draft.as_ref().map(|staged| staged.ballot);
    let ballots = || answer.promised_ballot.into_iter().chain(staged_ballot);

    let are_starts_credible = answer
        .newest_registry_start
        .into_iter()
        .chain(ballots().map(|ballot| ballot.opening_registry_run))
        .all(|start| start.start_number <= max_credible_counter);
    let are_attempts_credible = ballots().all(|ballot| {
        ballot.attempt_number <= MAX_ATTEMPTS
            || ballot.opening_registry_run.start_number <= last_of_earlier_generations
    });
    are_starts_credible && are_attempts_credible
}

#[cfg(test)]
mod tests;
