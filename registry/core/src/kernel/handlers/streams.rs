//! Control streams: directives to each node, and the node's answers.

use axolotl_common::{
    Epoch, Fork, NodeId, PublicKey, SignedRecord, Versions,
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
        call::{CallError, Signed},
        effect::{Effect, Output},
        refusal::{CallRefusal, RequestFieldFault},
    },
};

/// Most attempts of one start that are believed of a node. A registry that takes over continues above what the nodes report,
/// and the others must accept its numbers.
const MAX_ATTEMPTS: u64 = MAX_COUNTER_STEP / 2;
/// The starts that a store lacks may use one in so many of the counters that its generation has left: 262,144 at first, and
/// still 800 after a validator has lied at twenty take-overs.
const MISSED_SHARE: u64 = 4;

/// An open control stream of one node. A newer one of the same node ends it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControlStream {
    label: NodeId,
    key: PublicKey,
    number: u64,
}

impl ControlStream {
    /// Returns the label of the node that has the stream.
    pub fn label(&self) -> &NodeId {
        &self.label
    }

    /// Returns the key of that node.
    pub fn key(&self) -> &PublicKey {
        &self.key
    }
}

/// What was sent on a stream, so that only changes are sent.
#[derive(Clone, Debug, Default)]
pub struct Sent {
    /// Number of the last directive; at first, that of the last one that the node accepted before. Each
    /// node's directives are numbered for themselves: so the claims of one do not raise the numbers of another.
    number: u64,
    met: Option<RegistryStart>,
    recovered: Option<Epoch>,
    peers: Option<Vec<PeerEntry>>,
    barred: Option<Vec<PublicKey>>,
    /// The records that wait for a block.
    records: Vec<Epoch>,
}

impl Sent {
    /// Returns the state of a new stream to a node that accepted a directive of this number before.
    pub fn after(number: u64) -> Self {
        Self {
            number,
            ..Self::default()
        }
    }

    /// Returns the lists and records that have changed since they were last sent to a node of this release.
    fn update(&mut self, state: &KernelState, versions: &Versions) -> Vec<Directive> {
        let (chain, mut orders) = (state.membership.chain(), Vec::new());
        let directive = |record: &SignedRecord| Directive::EpochRecord {
            record: record.clone(),
        };
        // A node that missed a recovery receives its record.
        let recovered = chain.and_then(TrackedChain::newest_recovery);
        let number = recovered.map(|signed| signed.record.number);
        if std::mem::replace(&mut self.recovered, number) != number {
            orders.extend(recovered.map(directive));
        }
        let peers = discovery::peers(state);
        if self.peers.as_ref() != Some(&peers) {
            self.peers = Some(peers.clone());
            orders.push(Directive::Peers { peers });
        }
        let keys = discovery::barred(state);
        if versions.charter && self.barred.as_ref() != Some(&keys) {
            self.barred = Some(keys.clone());
            orders.push(Directive::Bar { keys });
        }

        let pending = chain.and_then(|chain| chain.pending.as_ref());
        let proposal = chain
            .and_then(TrackedChain::open_proposal)
            .map(|proposal| proposal.signed);
        let waiting = proposal
            .filter(|_| proposal != pending)
            .into_iter()
            .chain(pending);
        let known = std::mem::take(&mut self.records);
        for signed in waiting.filter(|signed| is_readable(signed, versions)) {
            self.records.push(signed.record.number);
            orders.extend((!known.contains(&signed.record.number)).then(|| directive(signed)));
        }
        orders
    }
}

/// Whether a record is signed, and of a form that a release knows.
fn is_readable(signed: &SignedRecord, versions: &Versions) -> bool {
    let is_known = match &signed.record.kind {
        RecordKind::Fork(_) => versions.fork > Fork::PRAGUE,
        RecordKind::Params(change) => versions.params >= change.version(),
        _ => true,
    };
    is_known
        && signed
            .record
            .ownership
            .as_deref()
            .is_none_or(|owned| versions.supports_ownership(owned))
        && !signed.signature.is_missing()
}

/// Returns the changes of the owners after an epoch, as many as a directive holds.
fn owner_changes(chain: &TrackedChain, after: Epoch) -> Vec<SignedRecord> {
    let mut bytes = 0;
    let fits = |signed: &&SignedRecord| {
        bytes += signed.size();
        bytes <= MAX_OWNER_CHANGES_BYTES
    };
    chain
        .owner_changes(after)
        .into_iter()
        .take_while(fits)
        .cloned()
        .collect()
}

/// Opens and closes control streams, and decides what is sent on them.
pub(crate) struct Streams<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) recovery: &'a Recovery,
    pub(crate) settings: &'a CoreSettings,
    pub(crate) out: &'a mut Output,
}

impl Streams<'_> {
    /// Opens stream `number` of the node that signed; `after` is the number of the last directive that it
    /// accepted. An older stream of the node ends.
    pub(crate) fn open(
        &mut self,
        signed: Signed,
        after: u64,
        number: u64,
    ) -> Result<ControlStream, CallError> {
        self.state
            .nodes
            .count(self.out.at.now, &signed.key, signed.counter)?;
        if after > MAX_DIRECTIVE_NUMBER {
            return Err(CallRefusal::Invalid {
                field: "after",
                fault: RequestFieldFault::TooLarge {
                    max: MAX_DIRECTIVE_NUMBER,
                },
            }
            .into());
        }
        let node = self
            .state
            .nodes
            .by_key(&signed.key)
            .ok_or(CallRefusal::UnknownKey)?;
        let replaced = node.live.stream != 0;
        let label = node.record.label.clone();
        self.state.nodes.set_stream(&label, number);
        if replaced {
            self.out.push(Effect::NotifyStreams);
        }
        tracing::debug!(node = %label, "control stream opened");
        Ok(ControlStream {
            label,
            key: signed.key,
            number,
        })
    }

    /// Returns the directives that a node has not received on this stream yet: its peers, a record that waits
    /// for a block, and directives that are sent once. Returns `None` when a newer stream replaced this one.
    pub(crate) fn orders(
        &mut self,
        stream: &ControlStream,
        mut sent: Sent,
    ) -> Option<(Vec<SignedDirective>, Sent)> {
        let node = self.state.nodes.all().get(&stream.label);
        let node = node.filter(|node| node.live.stream == stream.number)?;
        let to = node.record.public_key;
        let (versions, has_access) = (
            node.record.versions,
            access::check_access(self.state, &node.record).is_ok(),
        );
        let synced = node
            .live
            .beat
            .as_ref()
            .map(|(_, beat)| beat.epoch)
            .unwrap_or_default();
        let mut orders = Vec::new();
        // Sent first: the node judges by it whether it accepts the rest.
        let start = self.recovery.memory().starts.last().copied();
        if sent.met != start {
            sent.met = start;
            orders.push(self.recovery.introduction());
            // A node that refused the earlier start accepted no list from it.
            (sent.peers, sent.barred) = (None, None);
        }
        let chain = self.state.membership.chain();
        let chain_id = chain.map_or(0, |chain| chain.document.chain().id.0);
        if has_access {
            orders.extend(sent.update(self.state, &versions));
        }
        let has_peers = orders
            .iter()
            .any(|order| matches!(order, Directive::Peers { .. }));
        let mut owner_changes = chain
            .filter(|_| has_peers && self.settings.appointment.is_some())
            .map(|chain| owner_changes(chain, synced));
        orders.extend(self.state.nodes.take_orders(&stream.label));
        let form = signatures::directive_form(self.state, self.settings, &to);
        let sign = |order| {
            sent.number += 1;
            let unsigned = SignedDirective::unsigned(chain_id, to, sent.number, order);
            SignedDirective {
                signature: self
                    .settings
                    .authority
                    .sign(&unsigned.signable().bytes(form)),
                appointment: self.settings.appointment.clone(),
                owner_changes: owner_changes
                    .take_if(|_| matches!(unsigned.directive, Directive::Peers { .. }))
                    .unwrap_or_default(),
                ..unsigned
            }
        };
        let signed = orders.into_iter().map(sign).collect();
        Some((signed, sent))
    }

    /// Closes a stream: a hint, never proof that the node ended.
    pub(crate) fn close(&mut self, stream: &ControlStream) {
        if let Some(node) = self.state.nodes.all().get(&stream.label)
            && node.live.stream == stream.number
        {
            self.state.nodes.set_stream(&stream.label, 0);
            tracing::debug!(node = %stream.label, "control stream closed");
        }
    }

    /// Checks and records a node's answer to a directive. Returns what the answer says of a recovery, and
    /// why the node did not carry out the directive, if it did not.
    pub(crate) fn answer(
        &mut self,
        signed: Signed,
        answer: ControlAnswer,
    ) -> Result<Option<(RecoveryAnswer, Option<Notice>)>, CallError> {
        self.state
            .nodes
            .count(self.out.at.now, &signed.key, signed.counter)?;
        self.state.nodes.speaks_for(&signed.key, &answer.node_id)?;
        let refusal = answer.refusal;
        notices::check("refusal", refusal.as_ref())?;
        let survey = answer
            .recovery
            .as_ref()
            .and_then(|all| all.seal_preview.as_ref());
        notices::check("veto", survey.and_then(|survey| survey.veto.as_ref()))?;
        let generation = self.state.generation;
        let starts = &self.recovery.memory().starts;
        if let Some(recovery) = &answer.recovery
            && !is_credible(recovery, starts, generation)
        {
            return Err(CallRefusal::Invalid {
                field: "recovery",
                fault: RequestFieldFault::NotCredible,
            }
            .into());
        }
        match &refusal {
            None => {
                tracing::debug!(node = %answer.node_id, number = answer.number, "order carried out");
            }
            Some(why) => tracing::warn!(
                node = %answer.node_id,
                number = answer.number,
                code = ?why.code,
                "{} did not execute a directive: {:?}",
                answer.node_id,
                why.message
            ),
        }
        Ok(answer.recovery.map(|recovery| (*recovery, refusal)))
    }
}

/// Whether the starts and ballots that a node reports are possible, given the known ones and the generation of this authority.
/// A thief of an earlier key may have used every counter of its generation, with any number of attempts.
fn is_credible(answer: &RecoveryAnswer, known: &[RegistryStart], generation: u64) -> bool {
    let earlier = max_counter_before_generation(generation);
    let newest = known
        .iter()
        .map(|start| start.counter)
        .fold(earlier, u64::max);
    let staged = answer.staged.as_ref().map(|staged| staged.ballot);
    let ballots = || answer.promised.into_iter().chain(staged);
    let mut starts = answer
        .newest_registry_start
        .into_iter()
        .chain(ballots().map(|b| b.start));
    let left = max_counter_before_generation(generation.saturating_add(1)).saturating_sub(newest);
    starts.all(|start| start.counter <= newest + left / MISSED_SHARE)
        && ballots().all(|b| b.attempt <= MAX_ATTEMPTS || b.start.counter <= earlier)
}

#[cfg(test)]
mod tests;
