//! Calls of nodes: registration, heartbeats and the control stream.

use axolotl_common::{
    NodeId,
    registry_api::{
        AcceptedChangeResponse, ConsensusFailure, ControlAnswer, FrontierRequest, FrontierResponse,
        HealthResponse, Heartbeat, Notice, RegisterRequest, RegisterResponse, SignedDirective,
    },
    tokens::TokenId,
};

use super::RegistryCore;
use crate::{
    Now, check_access,
    features::history::{self, restoration},
    kernel::handlers::{
        refused,
        streams::{ControlStream, SentDirectives},
    },
    types::{
        call::{CallError, VerifiedCaller},
        effect::{ClockReadings, InputOutcome},
        node::DepartureKind,
        refusal::CallRefusal,
    },
};

/// The calls of nodes. [`RegistryCore::nodes`] returns this handle.
#[derive(Debug)]
pub struct NodeInputs<'a> {
    pub(super) core: &'a mut RegistryCore,
}

impl NodeInputs<'_> {
    /// `POST /register`. `token` names the token that the signer has proven to have.
    pub fn register(
        &mut self,
        at: ClockReadings,
        signed: VerifiedCaller,
        token: Option<&TokenId>,
        request: &RegisterRequest,
    ) -> InputOutcome<Result<RegisterResponse, CallError>> {
        self.core.turn(at, |core, out| {
            let answer = core.registrar(out).register(signed, token, request);
            let state = &mut core.cluster.kernel;
            refused::note_outcome(
                state,
                at.monotonic_now,
                signed,
                request.next_block_epoch,
                answer.as_ref().err(),
            );
            answer
        })
    }

    /// `POST /health`.
    pub fn heartbeat(
        &mut self,
        at: ClockReadings,
        signed: VerifiedCaller,
        beat: Heartbeat,
    ) -> InputOutcome<Result<HealthResponse, CallError>> {
        self.core.turn(at, |core, out| {
            let epoch = Some(beat.epoch);
            let answer = core.registrar(out).heartbeat(signed, beat);

            let state = &mut core.cluster.kernel;
            refused::note_outcome(
                state,
                at.monotonic_now,
                signed,
                epoch,
                answer.as_ref().err(),
            );

            let mut health = answer?;
            core.incident_monitor
                .record_heartbeat(&core.cluster.kernel, &signed.key, at);

            health.old_block_offers = restoration::heard(&mut core.cluster, &signed.key, out);
            history::review(
                &mut core.cluster.kernel,
                &core.recovery,
                &signed.key,
                &health.old_block_offers,
                out,
            );
            Ok(health)
        })
    }

    /// `GET /health`: returns the known state of a node. The call counts as a heartbeat if the node
    /// signed it.
    pub fn poll_health(
        &mut self,
        at: ClockReadings,
        signed: Option<VerifiedCaller>,
        label: &NodeId,
    ) -> InputOutcome<Result<HealthResponse, CallError>> {
        self.core.turn(at, |core, out| {
            core.registrar(out).poll_health(signed, label)
        })
    }

    /// `POST /frontier`. The signature need not be recent.
    ///
    /// # Errors
    /// When the key has never had a seat, or asks too often.
    pub fn frontier(
        &mut self,
        now: Now,
        signed: VerifiedCaller,
        request: FrontierRequest,
    ) -> Result<FrontierResponse, CallRefusal> {
        let state = &mut self.core.cluster.kernel;
        refused::answer_frontier_request(state, &self.core.settings, now, signed, request)
    }

    /// `POST /consensus-failure`: returns the registry's reaction. `signed` is `None` when an
    /// operator reports the failure.
    pub fn report_consensus_failure(
        &mut self,
        at: ClockReadings,
        signed: Option<VerifiedCaller>,
        report: &ConsensusFailure,
    ) -> InputOutcome<Result<Notice, CallError>> {
        self.core.turn(at, |core, out| {
            core.healing(out).on_failure_report(signed, report)
        })
    }

    /// `POST /disk-full`: records that the node that signed exits because its disk is full.
    pub fn report_full_disk(
        &mut self,
        at: ClockReadings,
        signed: VerifiedCaller,
    ) -> InputOutcome<Result<(), CallError>> {
        self.core.turn(at, |core, _| {
            let state = &mut core.cluster.kernel;
            if let Some(node) = state.nodes.by_key(&signed.key) {
                check_access(state, &node.record)?;
            }

            let nodes = &mut state.nodes;
            nodes.check_replay_and_rate(at.monotonic_now, &signed.key, signed.request_counter)?;
            Ok(nodes.note_full_disk(at.monotonic_now, &signed.key)?)
        })
    }

    /// Drains a node at its own request: it leaves the validators and is stopped, and its data is
    /// kept.
    pub fn leave(
        &mut self,
        at: ClockReadings,
        signed: VerifiedCaller,
        label: &NodeId,
    ) -> InputOutcome<Result<AcceptedChangeResponse, CallError>> {
        self.core.turn(at, |core, out| {
            let nodes = &mut core.cluster.kernel.nodes;
            nodes.check_replay_and_rate(at.monotonic_now, &signed.key, signed.request_counter)?;
            nodes.check_label(&signed.key, label)?;

            core.operator(out)
                .drain_or_delete(label, DepartureKind::Drain)
        })
    }

    /// `GET /control`: opens the stream of the node that signed. `last_accepted` is the number of
    /// the last directive that the node accepted.
    pub fn open_control_stream(
        &mut self,
        at: ClockReadings,
        signed: VerifiedCaller,
        last_accepted: u64,
    ) -> InputOutcome<Result<ControlStream, CallError>> {
        self.core.turn(at, |core, out| {
            let number = core.next_stream_number;
            core.next_stream_number += 1;
            core.streams(out).open(signed, last_accepted, number)
        })
    }

    /// Returns the directives for a stream since `sent`; `None` when a newer stream has replaced
    /// this one.
    pub fn poll_directives(
        &mut self,
        at: ClockReadings,
        stream: &ControlStream,
        sent: SentDirectives,
    ) -> InputOutcome<Option<(Vec<SignedDirective>, SentDirectives)>> {
        self.core.turn(at, |core, out| {
            core.streams(out).next_directives(stream, sent)
        })
    }

    /// Records that a control stream was closed.
    pub fn close_control_stream(
        &mut self,
        at: ClockReadings,
        stream: &ControlStream,
    ) -> InputOutcome<()> {
        self.core
            .turn(at, |core, out| core.streams(out).close(stream))
    }

    /// `POST /control/answers`.
    pub fn answer_directive(
        &mut self,
        at: ClockReadings,
        signed: VerifiedCaller,
        answer: ControlAnswer,
    ) -> InputOutcome<Result<(), CallError>> {
        self.core.turn(at, |core, out| {
            let label = answer.node_id.clone();
            if let Some((answer, refusal)) = core.streams(out).on_answer(signed, answer)? {
                core.healing(out)
                    .on_node_answer(&label, signed.key, answer, refusal);
            }
            Ok(())
        })
    }
}
