//! Control streams: directives to each node, and the node's answers.

use axolotl_common::{
    Appointment, Epoch, Fork, NodeId, PublicKey, SignedRecord,
    membership::RecordKind,
    recovery::{MAX_COUNTER_STEP, RegistryStart, counters_before},
    registry_api::{
        ControlAnswer, Directive, MAX_DIRECTIVE_NUMBER, Notice, PeerEntry, RecoveryAnswer,
        SignedDirective,
    },
};

use super::notices;
use crate::{
    recovery::Recovery,
    state::State,
    types::{
        call::{CallError, Signed},
        effect::{Effect, Output},
        refusal::{FieldFault, Refusal},
        settings::Settings,
    },
    views::discovery,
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
    record: Option<Epoch>,
}

impl Sent {
    /// Returns the state of a new stream to a node that accepted a directive of this number before.
    pub fn after(number: u64) -> Self {
        Self {
            number,
            ..Self::default()
        }
    }
}

/// Opens and closes control streams, and decides what is sent on them.
pub(crate) struct Streams<'a> {
    pub(crate) state: &'a mut State,
    pub(crate) recovery: &'a Recovery,
    pub(crate) settings: &'a Settings,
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
            return Err(Refusal::Invalid {
                field: "after",
                fault: FieldFault::TooLarge {
                    max: MAX_DIRECTIVE_NUMBER,
                },
            }
            .into());
        }
        let node = self
            .state
            .nodes
            .by_key(&signed.key)
            .ok_or(Refusal::UnknownKey)?;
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
        // Earlier releases cannot read a record about a fork, or about parameters.
        let reads_forks = node.record.versions.fork > Fork::PRAGUE;
        let reads_owners = node.record.versions.owners;
        let reads_params = node.record.versions.params > 0;
        let mut orders = Vec::new();
        // Sent first: the node judges by it whether it accepts the rest.
        let start = self.recovery.memory().starts.last().copied();
        if sent.met != start {
            sent.met = start;
            orders.push(self.recovery.introduction());
            // A node that refused the earlier start accepted no list from it.
            sent.peers = None;
        }
        let chain = self.state.membership.chain();
        let chain_id = chain.map_or(0, |chain| chain.document.chain().id.0);
        // A node that missed a recovery receives its record.
        let recovered = chain.and_then(|chain| chain.newest_recovery());
        let number = recovered.map(|signed| signed.record.number);
        if sent.recovered != number {
            sent.recovered = number;
            let record = recovered.cloned();
            orders.extend(record.map(|record| Directive::EpochRecord { record }));
        }
        let peers = discovery::peers(self.state);
        if sent.peers.as_ref() != Some(&peers) {
            orders.push(Directive::Peers {
                peers: peers.clone(),
            });
            sent.peers = Some(peers);
        }
        let pending = chain.and_then(|chain| chain.pending.as_ref());
        let is_readable = |signed: &&SignedRecord| {
            let is_known = match signed.record.kind {
                RecordKind::Fork(_) => reads_forks,
                RecordKind::Params(_) => reads_params,
                _ => true,
            };
            is_known
                && (reads_owners || signed.record.ownership.is_none())
                && !signed.signature.is_missing()
        };
        let pending = pending.filter(is_readable);
        let number = pending.map(|signed| signed.record.number);
        if sent.record != number {
            sent.record = number;
            let record = pending.cloned();
            orders.extend(record.map(|record| Directive::EpochRecord { record }));
        }
        orders.extend(self.state.nodes.take_orders(&stream.label));
        let sign = |order| {
            sent.number += 1;
            let unsigned = SignedDirective::unsigned(chain_id, to, sent.number, order);
            SignedDirective {
                signature: self.settings.authority.sign(&unsigned.sign_bytes()),
                appointment: self.settings.appointment.clone(),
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
        let survey = answer.recovery.as_ref().and_then(|all| all.survey.as_ref());
        notices::check("veto", survey.and_then(|survey| survey.veto.as_ref()))?;
        let generation = Appointment::generation_of(self.settings.appointment.as_deref());
        let starts = &self.recovery.memory().starts;
        if let Some(recovery) = &answer.recovery
            && !is_credible(recovery, starts, generation)
        {
            return Err(Refusal::Invalid {
                field: "recovery",
                fault: FieldFault::NotCredible,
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
    let earlier = counters_before(generation);
    let newest = known
        .iter()
        .map(|start| start.counter)
        .fold(earlier, u64::max);
    let staged = answer.staged.as_ref().map(|staged| staged.ballot);
    let ballots = || answer.promised.into_iter().chain(staged);
    let mut starts = answer.met.into_iter().chain(ballots().map(|b| b.start));
    let left = counters_before(generation.saturating_add(1)).saturating_sub(newest);
    starts.all(|start| start.counter <= newest + left / MISSED_SHARE)
        && ballots().all(|b| b.attempt <= MAX_ATTEMPTS || b.start.counter <= earlier)
}

#[cfg(test)]
mod tests;
