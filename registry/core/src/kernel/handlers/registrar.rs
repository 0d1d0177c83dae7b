//! Calls of nodes: registration, heartbeats, reports; and the forming of the genesis.

use axolotl_common::{
    Member, NodeId, PublicKey,
    genesis::GenesisError,
    membership::MAX_MEMBERS,
    registry_api::{
        HealthResponse, Heartbeat, RegisterRequest, RegisterResponse, hold_sign_bytes,
        refusal_sign_bytes,
    },
    short_form::{SHORT_FORM_VERSION, SignatureForm},
    tokens::TokenId,
};

use super::{
    heartbeats, misconduct,
    records::Records,
    registration::{self, Caller},
};
use crate::{
    kernel::{
        discovery, fleet::START_GRACE, frontier, nodes::Node, observe::forming,
        settings::CoreSettings, state::KernelState,
    },
    types::{
        call::{CallError, Signed},
        cluster_event::ClusterEvent,
        effect::{Count, Effect, Moment, Output},
        node::NodeRecord,
        refusal::{CallRefusal, LabelOrigin, RequestFieldFault},
        rights::Grant,
        stored::Write,
    },
};

/// Handles calls of nodes.
pub(crate) struct Registrar<'a> {
    pub(crate) state: &'a mut KernelState,
    pub(crate) settings: &'a CoreSettings,
    pub(crate) out: &'a mut Output,
}

impl Registrar<'_> {
    pub(crate) fn register(
        &mut self,
        signed: Signed,
        token: Option<&TokenId>,
        request: &RegisterRequest,
    ) -> Result<RegisterResponse, CallError> {
        let Moment { now, wall_ms } = self.out.at;
        // Checked before the request counter, which belongs to the process that has the key.
        if let Some(refusal) = registration::other_process(self.state, now, &signed.key, request) {
            return Err(self.refuse_process(refusal, &signed.key, request));
        }
        let known = self.state.nodes.by_key(&signed.key);
        // The counter belongs to the incarnation: the first call of a new one starts it from scratch.
        let is_new = known.is_some_and(|node| request.incarnation > node.record.incarnation);
        let grant = token.and_then(|token| self.state.tokens.grant(token, &signed.key, wall_ms));
        let is_approved = self.state.rules.approved_keys.contains(&signed.key);
        let is_trusted = match grant {
            Some(Grant::Validate | Grant::Instance(_)) => true,
            Some(Grant::Connect) => is_approved || known.is_some(),
            None => known.is_some(),
        };
        // A restarted registry reports nodes again that come back to it.
        let heard = known.filter(|node| node.live.heard.is_some());
        let starts = heard.map(|node| node.record.incarnation) != Some(request.incarnation);
        if known.is_none() {
            let is_own = matches!(grant, Some(Grant::Instance(_)))
                || self.state.membership.has_named(&signed.key)
                || self.state.founders.contains(&signed.key)
                || self.state.endorsements.endorsed.contains_key(&signed.key);
            self.state.nodes.count_unknown(now, is_own)?;
        } else if !is_new {
            self.state.nodes.count(now, &signed.key, signed.counter)?;
        }
        let caller = Caller {
            key: signed.key,
            counter: signed.counter,
            grant,
            wall_ms,
        };
        let registered = match registration::register(self.state, now, &caller, request) {
            Ok(registered) => registered,
            Err(refusal) => {
                if let CallRefusal::StoreLost { genesis } = refusal {
                    self.state
                        .membership
                        .note_foreign(genesis, is_trusted, &signed.key, self.out);
                }
                return Err(refusal.into());
            }
        };
        let label = registered.record.label.clone();
        // A runtime that is busy reports the start of a stopped validator later than the validator itself.
        let instance = registered.record.instance.as_ref();
        let managed = instance.and_then(|instance| self.state.fleet.managed().get(instance));
        let was_stopped = managed.is_some_and(|managed| managed.record.stopped.is_some());
        if was_stopped && self.state.membership.has_or_gets_seat(&signed.key) {
            self.state.fleet.hands_off(now, START_GRACE);
        }
        if let Some(token) = token.filter(|_| caller.grant == Some(Grant::Validate)) {
            self.state.tokens.redeem(token, signed.key, self.out);
        }
        if registered.news {
            let mut records = vec![registered.record.clone()];
            records.extend(registered.superseded.clone());
            self.out.persist(Write::Nodes(records));
        }
        if let Some(superseded) = registered.superseded {
            self.state.nodes.apply_record(superseded, None);
        }
        self.state.nodes.apply_record(registered.record, Some(now));
        if starts {
            self.out.event(&ClusterEvent::Registered {
                node: label.clone(),
                incarnation: request.incarnation,
                welcome: registered.welcome.clone(),
            });
        }
        self.form_if_ready()?;
        if registered.news {
            self.out.push(Effect::NotifyStreams);
        }
        self.register_response(&label, &registered.welcome, request)
    }

    /// Returns the signed refusal of a process whose key another one has.
    fn refuse_process(
        &mut self,
        refusal: CallRefusal,
        key: &PublicKey,
        request: &RegisterRequest,
    ) -> CallError {
        let now = self.out.at.now;
        if !self.state.nodes.count_refusal(now, key) {
            return CallRefusal::TooMany.into();
        }
        let Some(chain) = self.state.membership.chain() else {
            return refusal.into();
        };
        let chain_id = chain.document.chain().id.0;
        let notice = refusal_sign_bytes(chain_id, key, &request.process);
        CallError::OtherProcess {
            proof: self.settings.refusal_proof(&notice),
            refusal,
        }
    }

    fn register_response(
        &self,
        label: &NodeId,
        welcome: &LabelOrigin,
        request: &RegisterRequest,
    ) -> Result<RegisterResponse, CallError> {
        let node = self
            .state
            .nodes
            .all()
            .get(label)
            .ok_or(CallRefusal::UnknownKey)?;
        let waiting_for = forming::waiting_for(self.state);
        let is_approved = self.state.may_validate(&node.record);
        let message = match waiting_for {
            _ if !is_approved && node.record.observer => format!(
                "{welcome}; gateways and Prometheus use this node once an operator approves it: axolotl nodes approve \
                 {label}"
            ),
            _ if !is_approved && self.state.membership.ownership().is_some() => format!(
                "{welcome}; this node may become a validator once an owner endorses it: axolotl owner endorse"
            ),
            _ if !is_approved => format!(
                "{welcome}; this node may become a validator once an operator approves it: axolotl nodes approve {label}"
            ),
            0 => welcome.to_string(),
            1 => format!("{welcome}; waiting for 1 more node"),
            k => format!("{welcome}; waiting for {k} more nodes"),
        };
        let chain = self.state.membership.chain();
        let (state, key) = (&*self.state, &node.record.public_key);
        let is_held = request
            .epoch
            .is_some_and(|epoch| frontier::holds(state, epoch));
        let own = chain
            .filter(|_| request.epoch.is_none())
            .and_then(|chain| state.certificates.signed_by(chain, key));
        Ok(RegisterResponse {
            node_id: label.clone(),
            role: self.state.role(&node.record),
            certificate: own.or(state.certified()).cloned().map(Box::new),
            proofs: request
                .epoch
                .map(|epoch| frontier::proofs_for(state, key, epoch))
                .unwrap_or_default(),
            hold: chain.filter(|_| is_held).map(|chain| {
                self.settings.refusal_proof(&hold_sign_bytes(
                    chain.document.chain().id.0,
                    key,
                    &request.process,
                ))
            }),
            reads_archive: state.archives.is_awaited(self.out.at.now),
            genesis: chain.map(|chain| chain.document.value().clone()),
            genesis_hash: chain
                .filter(|chain| !chain.document.has_alloc())
                .map(|chain| chain.document.hash()),
            waiting_for,
            message,
            authority_key: self.settings.authority.public(),
            heartbeat_interval_ms: self.state.rules.timings.heartbeat_interval.as_millis() as u64,
            epoch: chain
                .map(|chain| chain.validators.epoch())
                .unwrap_or_default(),
        })
    }

    /// Builds the genesis once enough nodes have registered.
    pub(crate) fn form_if_ready(&mut self) -> Result<(), GenesisError> {
        if self.state.lapsed(self.out.at.now).is_some() {
            return Ok(());
        }
        let Some(validators) = forming::validators(self.state) else {
            return Ok(());
        };
        let labels = validators.iter().map(|m| m.node_id.clone()).collect();
        let authority = &self.settings.authority;
        let seconds = self.out.at.wall_ms / 1_000;
        let knows_short_form = |member: &Member| {
            let node = self.state.nodes.by_key(&member.public_key);
            node.is_some_and(|node| node.record.versions.params >= SHORT_FORM_VERSION)
        };
        let mut template = self.settings.genesis.clone();
        // Both came with release 0.6, and an earlier one would refuse the genesis.
        if validators.iter().all(knows_short_form) {
            template = template.preferring_compact_storage();
            if self.settings.founds_short() {
                template = template.preferring_short_signatures();
            }
        }
        let document = template.build_genesis(&validators, &authority.public(), seconds)?;
        let chain = document.chain();
        let record = document.first_epoch_record();
        let form = SignatureForm::short_if(document.axolotl().short_signatures);
        let signature = authority.sign(&record.signable(&chain).bytes(form));
        let record = record.with_signature(signature);
        self.state.membership.form(document, record, self.out);
        self.out.event(&ClusterEvent::GenesisFormed {
            chain_id: chain.id,
            genesis: chain.genesis,
            validators: labels,
        });
        self.out.push(Effect::NotifyStreams);
        Ok(())
    }

    pub(crate) fn heartbeat(
        &mut self,
        signed: Signed,
        mut beat: Heartbeat,
    ) -> Result<HealthResponse, CallError> {
        let at = self.out.at;
        self.state
            .nodes
            .count(at.now, &signed.key, signed.counter)?;
        let label = beat.node_id.clone();
        if beat.evidence.len() > MAX_MEMBERS {
            let fault = RequestFieldFault::TooMany { max: MAX_MEMBERS };
            let field = "evidence";
            return Err(CallRefusal::Invalid { field, fault }.into());
        }
        let evidence = std::mem::take(&mut beat.evidence);
        let approvals = beat
            .proposal
            .as_mut()
            .map(|report| (report.record, std::mem::take(&mut report.approvals)));
        let had_lost_data = self
            .state
            .nodes
            .by_key(&signed.key)
            .is_some_and(Node::has_lost_data);
        let certificate = beat.certificate.take().map(|boxed| *boxed);
        let ends = std::mem::take(&mut beat.epoch_ends);
        let past_halt = beat.past_halt.take();
        let (data_lost, archive) = (beat.data_lost, beat.archive);
        heartbeats::heartbeat(self.state, at.now, at.wall_ms, &signed.key, beat)?;
        let record = self
            .state
            .nodes
            .by_key(&signed.key)
            .map(|node| &node.record);
        if let Some(record) = record.filter(|record| self.state.is_trusted(record)) {
            if let Some(chain) = self.state.membership.chain() {
                self.state
                    .certificates
                    .heartbeat(chain, signed.key, certificate, ends, self.out);
            }
            if let Some(halt) = past_halt {
                self.state.progress.note_past(&halt, self.out);
            }
            if data_lost && !had_lost_data {
                self.out.event(&ClusterEvent::DataLost {
                    node: label.clone(),
                });
            }
            if record.archive != archive {
                let record = NodeRecord {
                    archive,
                    ..record.clone()
                };
                self.state.nodes.put(record, self.out);
            }
        }
        misconduct::accuse(self.state, &label, evidence, self.out);
        self.out.push(Effect::Count(Count::Heartbeat));
        let mut records = Records {
            state: self.state,
            settings: self.settings,
            out: self.out,
        };
        if let Some((record, approvals)) = approvals {
            records.approved(&signed.key, record, &approvals);
        }
        records.follow_epochs();
        if let Some(chain) = self.state.membership.chain() {
            self.state.certificates.review(chain);
        }
        // The plan may be waiting for this report.
        self.out.push(Effect::Replan);
        self.health(&label, true)
    }

    /// Returns a node's health; counts as a heartbeat when the node signed the call. An unsigned one may come from any web
    /// page, which could keep a dead node healthy.
    pub(crate) fn bare_heartbeat(
        &mut self,
        signed: Option<Signed>,
        label: &NodeId,
    ) -> Result<HealthResponse, CallError> {
        let at = self.out.at;
        let is_signed = signed.is_some();
        if let Some(signed) = signed {
            self.state
                .nodes
                .count(at.now, &signed.key, signed.counter)?;
            self.state.nodes.speaks_for(&signed.key, label)?;
            self.state.nodes.touch(at.now, at.wall_ms, label);
        }
        self.health(label, is_signed)
    }

    fn health(&self, label: &NodeId, counted: bool) -> Result<HealthResponse, CallError> {
        let health = discovery::health(self.state, self.out.at.now, label, counted);
        Ok(health.ok_or(CallRefusal::UnknownKey)?)
    }
}
