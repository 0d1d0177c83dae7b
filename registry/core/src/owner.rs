//! [`Core`]: the registry's knowledge and decisions, with one method for each input.

use axolotl_common::{
    Appointment, ChainRef, EpochRecord, Member, NodeId, PublicKey, SignedRecord,
    genesis::{GenesisError, GenesisTemplate},
    recovery::StartId,
    registry_api::{
        Coded, ConsensusFailure, ControlAnswer, DiscoverResponse, Event, HealthResponse, Heartbeat,
        MembershipResponse, Notice, RefusalProof, RegisterRequest, RegisterResponse,
        SignedDirective, StatusResponse,
    },
    tokens::TokenId,
};

use crate::{
    Now, Rules,
    announce::{Announced, Announcer},
    effect::{Effect, Moment, Outcome, Output},
    healing::{self, Healing, Progress},
    instance::{Capabilities, Change, Command, Crash, Exit, Found, Instance},
    inventory::{Inventory, Sightings},
    lifecycle::Lifecycle,
    membership::Membership,
    observed::KeptStep,
    occurrence::Occurrence,
    operator::Operator,
    plan::{Action, Plan, SeatChange, Waiting},
    recovery::Recovery,
    registrar::Registrar,
    registration::Refusal,
    signer::AuthoritySigner,
    state::State,
    stored::{StartRecord, Stored, Write},
    streams::{ControlStream, Sent, Streams},
    upgrade::steps::Upgrader,
    view::Overview,
};

mod data;
mod engine;
mod operators;
mod signing;

/// Events of one start of the registry are numbered `start << 32 | n`: the numbers grow across restarts without a
/// write for each.
const NUMBERS_PER_START_BITS: u32 = 32;

/// Settings that do not change while the process runs.
#[derive(Debug)]
pub struct Settings {
    /// Settings of the rules.
    pub rules: Rules,
    /// What a genesis formed here is made from.
    pub genesis: GenesisTemplate,
    /// What signs for the authority.
    pub authority: AuthoritySigner,
    /// Its appointment by the offline keys, unless the key is the one in the genesis.
    pub appointment: Option<Box<Appointment>>,
}

impl Settings {
    /// Signs a record.
    pub fn sign(&self, chain: &ChainRef, record: EpochRecord) -> SignedRecord {
        let signature = self.authority.sign(&record.sign_bytes(chain));
        SignedRecord {
            appointment: self.appointment.clone(),
            ..record.with_signature(signature)
        }
    }
}

/// Signer and counter of a request. The signature was checked.
#[derive(Clone, Copy, Debug)]
pub struct Signed {
    /// The signer.
    pub key: PublicKey,
    /// Counter of the request.
    pub counter: u64,
}

/// Why a call failed.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The caller is at fault, or called at the wrong time.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// Another process holds the caller's key.
    #[error("{refusal}")]
    OtherProcess {
        /// The refusal.
        refusal: Refusal,
        /// The authority's signature over the refusal.
        proof: Box<RefusalProof>,
    },
    /// The genesis that was built is invalid: a fault of this program, after which it ends.
    #[error("the genesis that was built: {0}")]
    Genesis(#[from] GenesisError),
}

/// The registry's state. The documentation of the crate lists the obligations of callers.
#[derive(Debug)]
pub struct Core {
    settings: Settings,
    state: State,
    recovery: Recovery,
    start: StartRecord,
    next_number: u64,
    next_stream: u64,
    sightings: Sightings,
    /// Fault of the runtime, if there is one.
    runtime_fault: Option<Notice>,
    /// Why nobody signs for the authority now, if it is so.
    signing_fault: Option<Notice>,
    announced: Announced,
    /// Reasons for waiting in the last plan.
    waiting: Vec<Waiting>,
    /// Progress of a recovery that was logged last.
    logged: Option<Progress>,
}

impl Core {
    /// Restores the core from a store. `fresh` names this start.
    ///
    /// # Errors
    /// When the stored genesis, or the one that is formed now, is invalid.
    pub fn open(
        mut stored: Stored,
        settings: Settings,
        fresh: StartId,
        at: Moment,
    ) -> Result<Outcome<Self>, GenesisError> {
        let start = stored.next_start(fresh, at.wall_ms);
        stored.starts.insert(start.start(), start.clone());
        let mut effects = vec![Effect::Persist(Write::Start(start.clone()))];
        if stored.authority.is_none() {
            let key = settings.authority.public();
            effects.push(Effect::Persist(Write::Authority(key)));
        }
        if stored.join_token.is_none() {
            let id = fresh.0;
            let token = TokenId::Issued(std::array::from_fn(|place| id[place]));
            effects.push(Effect::Persist(Write::JoinToken(token.clone())));
            stored.join_token = Some(token);
        }
        let recovery = Recovery::new(stored.recovery());
        let state = stored.restore(&settings.rules, at.wall_ms)?;
        let mut core = Self {
            sightings: Sightings::new(state.max_number()),
            state,
            recovery,
            settings,
            next_number: (start.counter << NUMBERS_PER_START_BITS) + 1,
            start,
            next_stream: 1,
            runtime_fault: None,
            signing_fault: None,
            announced: Announced::default(),
            waiting: Vec::new(),
            logged: None,
        };
        let started = core.turn(at, |core, out| {
            if let Some(warning) = core.state.trust_warning() {
                tracing::warn!(code = warning.code(), "{warning}");
            }
            out.event(&core.started());
            core.registrar(out).form_if_ready()
        });
        started.answer?;
        effects.extend(started.effects);
        Ok(Outcome {
            effects,
            answer: core,
        })
    }

    fn started(&self) -> Occurrence {
        let (state, start) = (&self.state, self.start.counter);
        let nodes = state.nodes.len();
        match (&state.chain, state.foreign) {
            (Some(chain), _) => Occurrence::Started {
                start,
                chain_id: chain.document.chain().id,
                nodes,
            },
            (None, Some(genesis)) => Occurrence::StartedWithoutStore { start, genesis },
            (None, None) => Occurrence::StartedForming {
                start,
                wanted: state.rules.genesis_nodes,
                nodes,
            },
        }
    }

    /// Handles one input, then announces what changed.
    fn turn<T>(
        &mut self,
        at: Moment,
        handle: impl FnOnce(&mut Self, &mut Output) -> T,
    ) -> Outcome<T> {
        let mut out = Output::new(at, self.next_number);
        let answer = handle(self, &mut out);
        Announcer {
            state: &mut self.state,
            last: &mut self.announced,
            out: &mut out,
        }
        .announce();
        let (effects, next_number) = out.finish();
        self.next_number = next_number;
        Outcome { effects, answer }
    }

    fn registrar<'a>(&'a mut self, out: &'a mut Output) -> Registrar<'a> {
        Registrar {
            state: &mut self.state,
            settings: &self.settings,
            out,
        }
    }

    fn lifecycle<'a>(&'a mut self, out: &'a mut Output) -> Lifecycle<'a> {
        Lifecycle {
            state: &mut self.state,
            out,
        }
    }

    fn membership<'a>(&'a mut self, out: &'a mut Output) -> Membership<'a> {
        Membership {
            state: &mut self.state,
            settings: &self.settings,
            out,
        }
    }

    fn healing<'a>(&'a mut self, out: &'a mut Output) -> Healing<'a> {
        Healing {
            state: &mut self.state,
            recovery: &mut self.recovery,
            logged: &mut self.logged,
            settings: &self.settings,
            out,
        }
    }

    fn operator<'a>(&'a mut self, out: &'a mut Output) -> Operator<'a> {
        Operator {
            state: &mut self.state,
            recovery: &self.recovery,
            out,
        }
    }

    fn upgrader<'a>(&'a mut self, out: &'a mut Output) -> Upgrader<'a> {
        Upgrader {
            state: &mut self.state,
            out,
        }
    }

    fn streams<'a>(&'a mut self, out: &'a mut Output) -> Streams<'a> {
        Streams {
            state: &mut self.state,
            recovery: &self.recovery,
            settings: &self.settings,
            out,
        }
    }

    /// Announces what changed through the passing of time.
    pub fn wake(&mut self, at: Moment) -> Outcome<()> {
        self.turn(at, |_, _| ())
    }
}

/// Calls of nodes.
impl Core {
    /// `POST /register`; `token` names the token that the signer has proven to have.
    pub fn register(
        &mut self,
        at: Moment,
        signed: Signed,
        token: Option<&TokenId>,
        request: &RegisterRequest,
    ) -> Outcome<Result<RegisterResponse, CallError>> {
        self.turn(at, |core, out| {
            core.registrar(out).register(signed, token, request)
        })
    }

    /// `POST /health`.
    pub fn heartbeat(
        &mut self,
        at: Moment,
        signed: Signed,
        beat: Heartbeat,
    ) -> Outcome<Result<HealthResponse, CallError>> {
        self.turn(at, |core, out| core.registrar(out).heartbeat(signed, beat))
    }

    /// `GET /health`: returns the known state; counts as a heartbeat when the node signed the request.
    pub fn bare_heartbeat(
        &mut self,
        at: Moment,
        signed: Option<Signed>,
        label: &NodeId,
    ) -> Outcome<Result<HealthResponse, CallError>> {
        self.turn(at, |core, out| {
            core.registrar(out).bare_heartbeat(signed, label)
        })
    }

    /// `POST /consensus-failure`; `signed` is `None` when an operator reports the failure. Returns the
    /// reaction.
    pub fn consensus_failure(
        &mut self,
        at: Moment,
        signed: Option<Signed>,
        report: &ConsensusFailure,
    ) -> Outcome<Result<Notice, CallError>> {
        self.turn(at, |core, out| core.healing(out).failure(signed, report))
    }

    /// `GET /control`: opens the stream of the node that signed; `after` is the number of the last directive
    /// that it accepted.
    pub fn open_control(
        &mut self,
        at: Moment,
        signed: Signed,
        after: u64,
    ) -> Outcome<Result<ControlStream, CallError>> {
        self.turn(at, |core, out| {
            let number = core.next_stream;
            core.next_stream += 1;
            core.streams(out).open(signed, after, number)
        })
    }

    /// Returns the directives for a stream since `sent`; `None` when a newer stream replaced it.
    pub fn orders(
        &mut self,
        at: Moment,
        stream: &ControlStream,
        sent: Sent,
    ) -> Outcome<Option<(Vec<SignedDirective>, Sent)>> {
        self.turn(at, |core, out| core.streams(out).orders(stream, sent))
    }

    /// A control stream is closed.
    pub fn close_control(&mut self, at: Moment, stream: &ControlStream) -> Outcome<()> {
        self.turn(at, |core, out| core.streams(out).close(stream))
    }

    /// `POST /control/answers`.
    pub fn control_answer(
        &mut self,
        at: Moment,
        signed: Signed,
        answer: ControlAnswer,
    ) -> Outcome<Result<(), CallError>> {
        self.turn(at, |core, out| {
            let label = answer.node_id.clone();
            if let Some((answer, refusal)) = core.streams(out).answer(signed, answer)? {
                core.healing(out).hear(&label, signed.key, answer, refusal);
            }
            Ok(())
        })
    }
}

/// The runtime: its instances, its commands, and their results.
impl Core {
    /// Handles the first answer of the runtime, or its return after changes may have been missed.
    pub fn meet_runtime(&mut self, at: Moment, runtime: Capabilities) -> Outcome<()> {
        self.turn(at, |core, out| core.lifecycle(out).bootstrap(runtime))
    }

    /// Records the fault of the runtime, or that there is none.
    pub fn runtime_fault(&mut self, at: Moment, fault: Option<Notice>) -> Outcome<()> {
        self.turn(at, |core, out| {
            let code = |fault: &Option<Notice>| fault.as_ref().map(|fault| fault.code.clone());
            if code(&fault) != code(&core.runtime_fault) {
                out.event(&match fault.clone() {
                    Some(fault) => Occurrence::RuntimeFailed { fault },
                    None => Occurrence::RuntimeReturned,
                });
            }
            core.runtime_fault = fault;
        })
    }

    /// Handles a listing of all instances. Returns the duplicates, which must be stopped.
    ///
    /// An end that was `missed` counts as it is found. Otherwise the runtime will report the change together
    /// with its true cause; the end counts only when the next listing finds it too.
    pub fn observe(
        &mut self,
        at: Moment,
        found: Vec<Found>,
        missed: bool,
    ) -> Outcome<Vec<Instance>> {
        self.turn(at, |core, out| {
            Inventory {
                state: &mut core.state,
                sightings: &mut core.sightings,
                out,
            }
            .observe(found, missed)
        })
    }

    /// Handles one change.
    pub fn changed(&mut self, at: Moment, change: Change) -> Outcome<()> {
        self.turn(at, |core, out| {
            let since = core.sightings.since(at.now);
            let mut lifecycle = core.lifecycle(out);
            match change {
                // The report may be late: it does not say that the instance runs on.
                Change::Started(found) if lifecycle.is_stopping(&found.instance) => {}
                Change::Started(found) => lifecycle.runs(found, since),
                Change::Ended { node, token, exit } => {
                    let managed = lifecycle.state.managed.get(&node);
                    let runs = managed.is_some_and(|managed| managed.running.is_some());
                    // What was found to have ended is reported once more.
                    if runs && lifecycle.is_present(&node, &token) {
                        lifecycle.ended(&node, exit);
                    }
                }
                Change::Removed { node, token } => lifecycle.vanished(&node, &token),
                Change::Look => {}
            }
        })
    }

    /// Returns the plan for now. Each new reason for waiting becomes one event.
    pub fn plan(&mut self, at: Moment) -> Outcome<Plan> {
        self.turn(at, |core, out| {
            let plan = core.current_plan(at.now);
            let proposes = |action: &Action| matches!(action, Action::Propose { .. });
            if !plan.actions.iter().any(proposes) {
                core.state.disruption.give_up();
            }
            let before = std::mem::replace(&mut core.waiting, plan.waiting.clone());
            let is_news = |waiting: &&Waiting| {
                !waiting.is_passing() && !before.iter().any(|other| waiting.repeats(other))
            };
            for waiting in plan.waiting.iter().filter(is_news) {
                out.event(&Occurrence::Waiting(waiting.clone()));
            }
            plan
        })
    }

    /// Starts an action of a plan. Returns the command for the runtime, if there is one.
    pub fn begin(&mut self, at: Moment, action: Action) -> Outcome<Option<Command>> {
        self.turn(at, |core, out| match action {
            Action::Start(label) => core.lifecycle(out).start(&label),
            Action::Stop(label) => core.lifecycle(out).stop(&label),
            Action::Remove { label, why } => core.lifecycle(out).remove(&label, why),
            Action::Dismiss(label) => core.lifecycle(out).dismiss(&label),
            Action::Spawn { why } => {
                core.lifecycle(out).add(why);
                None
            }
            Action::Propose { members, why } => {
                if core.state.is_protected(&members, out) {
                    core.state.note_swap(&why, out);
                    core.membership(out).propose(members, why);
                }
                None
            }
            Action::DestroyKey(label) => core
                .state
                .is_due(&label, KeptStep::DestroyKey, out.at.now)
                .then_some(Command::DestroyKey(label)),
            Action::Erase(label) => core
                .state
                .is_due(&label, KeptStep::Erase, out.at.now)
                .then_some(Command::Erase(label)),
            Action::Probe => {
                core.membership(out).probe();
                None
            }
            Action::Upgrade(step) => core.upgrader(out).perform(step),
        })
    }

    /// The runtime completed [`Command::Spawn`].
    pub fn spawned(&mut self, at: Moment, instance: Instance) -> Outcome<()> {
        self.turn(at, |core, out| core.lifecycle(out).started(instance))
    }

    /// The runtime could not start a node; it is tried again after a growing back-off.
    pub fn spawn_failed(&mut self, at: Moment, label: &NodeId, fault: Notice) -> Outcome<()> {
        self.turn(at, |core, out| {
            if let Some(managed) = core.state.managed.get_mut(label) {
                // The registry may have stopped the last instance, and not this one.
                managed.stopping = false;
            }
            let how = Crash::StartFailed { fault };
            core.lifecycle(out).ended(label, Exit::Crash(how));
        })
    }

    /// The runtime completed [`Command::Remove`]; `has_data` says whether data of the node is left.
    pub fn removed(&mut self, at: Moment, label: &NodeId, has_data: bool) -> Outcome<()> {
        self.turn(at, |core, out| core.lifecycle(out).removed(label, has_data))
    }
}

/// Lost quorums and changes of the validators.
impl Core {
    /// Takes the steps of a recovery that are due.
    pub fn recover(&mut self, at: Moment) -> Outcome<()> {
        self.turn(at, |core, out| core.healing(out).recover())
    }

    /// Signs a record with these members, unless one is pending.
    pub fn propose(&mut self, at: Moment, members: Vec<Member>, why: SeatChange) -> Outcome<()> {
        self.turn(at, |core, out| core.membership(out).propose(members, why))
    }
}

/// Views of the state.
impl Core {
    fn current_plan(&mut self, now: Now) -> Plan {
        let fence = self.state.fence(&self.recovery, now);
        self.state.plan(now, fence)
    }

    /// `GET /status`. The caller passes the newest decisions and steps of recoveries from the store, newest
    /// first.
    pub fn status(
        &mut self,
        at: Moment,
        decisions: Vec<Event>,
        steps: Vec<Event>,
    ) -> Outcome<StatusResponse> {
        self.turn(at, |core, _| {
            let mut warnings = core.obstacles(at.now);
            warnings.extend(core.state.warnings().iter().map(Notice::from));
            warnings.extend(core.state.disk_warnings().iter().map(Notice::from));
            let plan = core.current_plan(at.now);
            warnings.extend(plan.alerts());
            let overview = Overview {
                warnings,
                plan: plan.shown(),
                decisions,
                recovery: healing::shown(&core.recovery, steps),
            };
            core.state.status(at.now, overview)
        })
    }

    /// `GET /discover`.
    pub fn discover(&self, now: Now) -> DiscoverResponse {
        self.state.discover(now)
    }

    /// `GET /membership`. The caller passes the newest steps of recoveries from the store, newest first.
    pub fn membership_shown(&self, steps: Vec<Event>) -> MembershipResponse {
        let recovery = healing::shown(&self.recovery, steps);
        let authority = self.settings.authority.public();
        self.state.membership(authority, recovery)
    }

    /// Returns the genesis document, once formed.
    pub fn genesis(&self) -> Option<&serde_json::Value> {
        let chain = self.state.chain.as_ref()?;
        Some(chain.document.value())
    }

    /// Returns the obstacles to the registry's work; empty when there are none.
    pub fn obstacles(&self, now: Now) -> Vec<Notice> {
        let faults = self.runtime_fault.iter().chain(&self.signing_fault);
        self.state.obstacles(&self.recovery, faults, now)
    }

    /// Returns the state of nodes and chain.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Returns the state of recoveries.
    pub fn recovery(&self) -> &Recovery {
        &self.recovery
    }
}

#[cfg(test)]
mod tests;
