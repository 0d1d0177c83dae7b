//! A node whose engine is driven by hand, one turn after the other.

use std::{
    collections::BTreeMap,
    sync::Arc,
    thread::JoinHandle,
    time::{Duration, Instant},
};

use alloy_primitives::Bytes;
use axolotl_chain::{Chain, StorageOptions};
use axolotl_common::{
    Epoch, EpochRecord, Hash, Height, KeyPair, Member, NodeId, PublicKey, Round, SignedRecord,
    VolumeId, VoteKind,
    genesis::{AxolotlGenesis, GenesisDocument, dev_genesis},
    membership::RecordKind,
    recovery::{
        Ballot, DraftAcknowledgement, EpochHandover, RegistryStart, SealStatement, SignedSealNote,
        SignedSealStatement, StartId,
    },
    registry_api::{Directive, RecoveryAnswer},
};
use axolotl_consensus::{
    AmnesiaCheckAnswer, Input, Message,
    agent::DirectiveAnswer,
    message::{Payload, SignedVote, Vote},
};
use axolotl_ledger::ChainSpec;
use axolotl_network::{Network, NetworkConfig, NetworkEvent, PeerStatus};
use axolotl_storage::{ConsensusLog, DataDir};
use axolotl_txpool::{TxPool, TxPoolLimits};
use parking_lot::{Mutex, MutexGuard};
use prometheus_client::registry::Registry;
use tokio::{
    sync::{mpsc, oneshot},
    task::JoinHandle as TaskHandle,
    time::timeout,
};

use crate::engine::{
    EngineError, EngineParts, PeerStatusData, PreviousRunState, RunnerMessage,
    SharedPeerStatusData, WORKER_OUTPUT_QUEUE_CAPACITY,
    runner::EngineRunner,
    worker::{BlockWorker, JOB_QUEUE_CAPACITY, WorkerOutput},
};

const DEADLINE: Duration = Duration::from_secs(30);
/// Interval at which a turn checks timers and conditions.
const GLANCE: Duration = Duration::from_millis(20);

pub(super) fn key(seed: u8) -> KeyPair {
    KeyPair::from_seed(&[seed; 32])
}

pub(super) fn start() -> RegistryStart {
    RegistryStart {
        start_number: 1,
        id: StartId([1; 16]),
    }
}

pub(super) fn other_start() -> RegistryStart {
    RegistryStart {
        start_number: 2,
        id: StartId([2; 16]),
    }
}

pub(super) fn ballot(attempt: u64) -> Ballot {
    Ballot {
        opening_registry_run: start(),
        attempt_number: attempt,
    }
}

fn authority() -> KeyPair {
    key(99)
}

fn member(seed: u8) -> Member {
    Member {
        node_id: NodeId::numbered(u64::from(seed)),
        public_key: key(seed).public(),
        volume_id: VolumeId([seed; 16]),
    }
}

/// The node, with what its engine is connected to.
pub(super) struct Bench {
    pub(super) runner: EngineRunner,
    pub(super) key: KeyPair,
    own: Member,
    dir: tempfile::TempDir,
    document: GenesisDocument,
    book: SharedPeerStatusData,
    answers: mpsc::Receiver<WorkerOutput>,
    worker: JoinHandle<()>,
    events: mpsc::Receiver<NetworkEvent>,
    network_task: TaskHandle<()>,
    /// The answer to peers that request a block that is not final.
    given: Arc<Mutex<Option<Bytes>>>,
    /// Whether timers elapse.
    pub(super) timers: bool,
}

impl Bench {
    /// Validator 1 of 1 to 4, whose key is its directory's; the keys of the others are known.
    pub(super) async fn new() -> Self {
        Self::build(None, None).await
    }

    /// The same, but the genesis names another volume for it.
    pub(super) async fn with_volume(named: VolumeId) -> Self {
        Self::build(Some(named), None).await
    }

    /// A node of the same chain that is no member.
    pub(super) async fn learner(&self) -> Self {
        Self::build(None, Some(self.document.clone())).await
    }

    /// A node of a chain that starts with this base fee, wei.
    pub(super) async fn with_base_fee(base_fee: u64) -> Self {
        let axolotl = serde_json::json!({ "validators": [member(2)] });
        let mut genesis = dev_genesis(&serde_json::from_value(axolotl).unwrap(), 1);
        genesis["baseFeePerGas"] = format!("{base_fee:#x}").into();
        Self::build(None, Some(GenesisDocument::from_value(genesis).unwrap())).await
    }

    /// A node that follows the test chain with this one validator. The timeouts are so long that no
    /// execution ends early on a busy machine.
    pub(super) async fn following(validator: u8) -> Self {
        let (spec, _) = axolotl_test_chain::spec_of(1, &[validator]);
        let mut genesis = spec.genesis.value().clone();
        genesis["axolotl"]["timing"]["proposeMs"] = 60_000.into();
        genesis["axolotl"]["timing"]["maxTimeoutMs"] = 60_000.into();
        Self::build(None, Some(GenesisDocument::from_value(genesis).unwrap())).await
    }

    /// Returns the worker's next output, without passing it to the runner.
    pub(super) async fn next_worker_output(&mut self) -> WorkerOutput {
        let output = timeout(DEADLINE, self.answers.recv()).await;
        output.unwrap().unwrap()
    }

    async fn build(named: Option<VolumeId>, document: Option<GenesisDocument>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path()).unwrap();
        let own = Member {
            node_id: NodeId::numbered(1),
            public_key: data.key().public(),
            volume_id: named.unwrap_or(data.volume_id()),
        };
        let document = document.unwrap_or_else(|| {
            let axolotl: AxolotlGenesis = serde_json::from_value(serde_json::json!({
                "validators": [own, member(2), member(3), member(4)],
                "authorityKey": authority().public(),
            }))
            .unwrap();
            GenesisDocument::from_value(dev_genesis(&axolotl, 1)).unwrap()
        });
        Self::open(dir, data, document, own).await
    }

    async fn open(
        dir: tempfile::TempDir,
        data: DataDir,
        document: GenesisDocument,
        own: Member,
    ) -> Self {
        let data = Arc::new(data);
        let key = data.key().clone();
        let (spec, diff) = ChainSpec::from_document(document.clone()).unwrap();
        let options = StorageOptions::default();
        let chain = Chain::open(dir.path(), spec, diff, options, &mut |_| {}).unwrap();
        let (log, report) = ConsensusLog::open(&data.consensus_dir()).unwrap();
        assert!(report.damaged_ranges.is_empty());
        let txpool = TxPool::new(Arc::clone(chain.spec()), TxPoolLimits::default());
        let previous = PreviousRunState::read(&data, &log, &chain).unwrap();
        let book = Arc::new(Mutex::new(PeerStatusData::at_startup(&previous, &chain)));
        let (shown, facts) = (chain.clone(), Arc::clone(&book));
        let (network, mut incoming, network_task) = Network::start(
            NetworkConfig {
                key: key.clone(),
                chain: chain.spec().chain,
                listen_address: "127.0.0.1:0".parse().unwrap(),
                advertised_addresses: Vec::new(),
                max_block_bytes: usize::try_from(chain.next_params().max_block_bytes).unwrap(),
                peer_book_path: None,
                agent_version: "axolotl/test".to_owned(),
            },
            Arc::new(move |peer: &PublicKey| {
                let (head, facts) = (shown.head(), facts.lock());
                PeerStatus {
                    chain: shown.spec().chain,
                    height: head.height(),
                    oldest_held_height: Height(1),
                    head_hash: Hash(head.hash.0),
                    epoch: head.next_block_validators.epoch(),
                    sealed_epoch: facts.highest_sealed_epoch,
                    is_unfit_to_vote: facts.is_unfit_to_vote,
                    software_version: String::new(),
                    receiver_highest_vote: facts.encoded_highest_votes.get(peer).cloned(),
                    receiver_sealed_note: facts.encoded_seal_notes.get(peer).cloned(),
                }
            }),
            &mut Registry::default(),
        )
        .await
        .unwrap();
        let given: Arc<Mutex<Option<Bytes>>> = Arc::default();
        let (sender, events) = mpsc::channel(1_024);
        let gives = Arc::clone(&given);
        tokio::spawn(async move {
            while let Some(event) = incoming.recv().await {
                match event {
                    NetworkEvent::LockedWanted { reply, .. } => {
                        reply.send_items(gives.lock().clone());
                    }
                    event => drop(sender.send(event).await),
                }
            }
        });
        let (jobs, queue) = mpsc::channel(JOB_QUEUE_CAPACITY);
        let (done, answers) = mpsc::channel(WORKER_OUTPUT_QUEUE_CAPACITY);
        let worker = BlockWorker::new(chain.clone(), txpool.clone(), key.public(), done);
        let worker = std::thread::spawn(move || worker.run(queue));
        let parts = EngineParts {
            key: key.clone(),
            chain,
            txpool,
            consensus_log: log,
            previous_run: previous.clone(),
            volume: data.volume_id(),
            network,
            data_dir_start_count: data.incarnation(),
            peer_status_data: Arc::clone(&book),
            data_dir: data,
            last_obeyed_authority: tokio::sync::watch::channel(
                axolotl_common::LastObeyedAuthority::default(),
            )
            .1,
            metrics: Default::default(),
        };
        let (runner, status) = EngineRunner::new(parts, jobs).unwrap();
        drop(status);
        let mut bench = Self {
            runner,
            key,
            own,
            dir,
            document,
            book,
            answers,
            worker,
            events,
            network_task,
            given,
            timers: false,
        };
        bench.settle();
        bench.runner.replay(previous).await.unwrap();
        bench
    }

    /// The process ends, and starts again on the same directory.
    pub(super) async fn restarted(self) -> Self {
        let Self {
            runner,
            dir,
            document,
            own,
            worker,
            network_task,
            answers,
            ..
        } = self;
        runner.network.shutdown();
        drop((runner, answers));
        worker.join().unwrap();
        network_task.await.unwrap();
        let data = DataDir::open(dir.path()).unwrap();
        Self::open(dir, data, document, own).await
    }

    /// The process has run for a while.
    pub(super) fn settle(&mut self) {
        let minute = Duration::from_mins(1);
        self.runner.started_at = Instant::now().checked_sub(minute).unwrap();
    }

    pub(super) fn book(&self) -> MutexGuard<'_, PeerStatusData> {
        self.book.lock()
    }

    pub(super) async fn input(&mut self, input: Input) {
        self.runner.feed(input).await.unwrap();
    }

    /// Handles one thing that happened, or waits for a moment.
    pub(super) async fn turn(&mut self) {
        tokio::select! {
            Some(done) = self.answers.recv() => self.runner.on_worker_output(done).await.unwrap(),
            Some(task) = self.runner.agent_tasks.join_next() => self.runner.on_agent_task_finished(task.unwrap()).await.unwrap(),
            Some(event) = self.events.recv() => self.event(event).await,
            // A poll of timers that are due.
            () = tokio::time::sleep(GLANCE) => {
                if self.timers {
                    self.runner.on_timers().await.unwrap();
                }
            }
        }
    }

    async fn event(&mut self, event: NetworkEvent) {
        let inbound = match event {
            NetworkEvent::Record { from, bytes, token } => RunnerMessage::RecordGossiped {
                from,
                bytes,
                token,
                _inbox_reservation: Default::default(),
            },
            NetworkEvent::Connected(peer) => RunnerMessage::PeerConnected(peer),
            _ => return,
        };
        self.runner.on_inbound_batch(vec![inbound]).await.unwrap();
    }

    /// Executes a directive and returns its answer.
    pub(super) async fn answer(&mut self, order: Directive) -> DirectiveAnswer {
        let (reply, mut answer) = oneshot::channel();
        let what = format!("{order:.60?}");
        self.runner.on_directive(order, reply).await.unwrap();
        let answered = async {
            loop {
                tokio::select! {
                    biased;
                    answer = &mut answer => return answer.unwrap(),
                    () = self.turn() => {}
                }
            }
        };
        let answered = timeout(DEADLINE, answered).await;
        answered.unwrap_or_else(|_| panic!("no answer to {what}"))
    }

    pub(super) async fn obeyed(&mut self, order: Directive) -> RecoveryAnswer {
        let answer = self.answer(order).await;
        answer.outcome.unwrap();
        *answer.recovery_answer.unwrap()
    }

    /// Executes a directive that is refused, and returns the code of the refusal.
    pub(super) async fn refused(&mut self, order: Directive) -> &'static str {
        let answer = self.answer(order).await;
        let said = answer.recovery_answer.unwrap();
        assert!(said.seal_statement.is_none() && said.seal_preview.is_none());
        assert!(said.draft_acknowledgement.is_none());
        answer.outcome.unwrap_err().code()
    }

    /// Executes a directive that ends the engine, and returns its error.
    pub(super) async fn ended(&mut self, order: Directive) -> EngineError {
        let (reply, _answer) = oneshot::channel();
        self.runner.on_directive(order, reply).await.unwrap();
        loop {
            let done = timeout(DEADLINE, self.answers.recv()).await.unwrap();
            if let Err(error) = self.runner.on_worker_output(done.unwrap()).await {
                return error;
            }
        }
    }

    /// A vote of round 0 of the present height arrives.
    pub(super) async fn vote(&mut self, key: &KeyPair, kind: VoteKind, block: Option<Hash>) {
        let vote = Vote {
            epoch: self.runner.validator.driver().epoch().unwrap(),
            height: self.runner.validator.driver().height().unwrap(),
            round: Round(0),
            kind,
            block_hash: block,
            validator: key.public(),
        };
        let signature = key.sign(&vote.sign_bytes(&self.runner.chain.spec().chain));
        let payload = Payload::Vote(SignedVote { vote, signature });
        self.input(Input::Message(Message {
            gossip_dedup_nonce: 0,
            payload,
        }))
        .await;
    }

    /// Proposes a block, and precommits to it with the prevotes of 2 and 3.
    pub(super) async fn lock(&mut self) -> Hash {
        for peer in [2, 3] {
            let (from, vote) = (key(peer).public(), None);
            self.input(testimony(from, vote)).await;
        }
        let me = self.key.public();
        assert_eq!(self.runner.validator.driver().proposer(), Some(me));
        self.input(Input::HasWork(true)).await;
        let prevoted = |bench: &Self| {
            let vote = bench.runner.validator.driver().highest_vote_of(&me);
            vote.and_then(|signed| signed.vote.block_hash)
        };
        wait("its own prevote", self, |bench| prevoted(bench).is_some()).await;
        let block = prevoted(self).unwrap();
        for peer in [2, 3] {
            self.vote(&key(peer), VoteKind::Prevote, Some(block)).await;
        }
        assert_eq!(
            self.runner
                .validator
                .driver()
                .lock()
                .map(|lock| lock.block_hash),
            Some(block)
        );
        block
    }

    /// Votes decide a block.
    pub(super) async fn decide(&mut self) {
        let block = self.lock().await;
        for peer in [2, 3] {
            self.vote(&key(peer), VoteKind::Precommit, Some(block))
                .await;
        }
        wait("the block", self, |b| {
            b.runner.chain.head().height() == Height(1)
        })
        .await;
    }

    /// What validator `seed` states at height 0, with the last vote that is known of it.
    pub(super) fn statement_of(&self, seed: u8, ballot: Ballot) -> SignedSealStatement {
        let chain = &self.runner.chain;
        let author = key(seed).public();
        let statement = SealStatement {
            author,
            volume_id: VolumeId([seed; 16]),
            sealed_epoch: Epoch(0),
            ballot,
            head_height: Height(0),
            head_hash: Hash(chain.spec().genesis_block_hash().0),
            head_certificate: None,
            epoch_of_next_block: Epoch(0),
            lock: None,
            last_vote: self
                .runner
                .validator
                .driver()
                .highest_vote_of(&author)
                .copied(),
            highest_peer_votes: Vec::new(),
        };
        statement.sign(&chain.spec().chain, &key(seed))
    }

    /// Returns the node's signed note that it is sealed, as if it had been sealed before.
    pub(super) fn own_seal_note(&self, epoch: Epoch) -> SignedSealNote {
        let mut statement = self.statement_of(2, ballot(1)).statement;
        statement.author = self.key.public();
        statement.sealed_epoch = epoch;
        let chain = &self.runner.chain.spec().chain;
        statement.sign(chain, &self.key).seal_note()
    }

    /// The draft of epoch 1: the authors of the statements, 5 and 6.
    pub(super) fn draft(
        &self,
        ballot: Ballot,
        statements: &[SignedSealStatement],
        adopted: Option<Hash>,
    ) -> EpochRecord {
        let chain = &self.runner.chain;
        let head = chain.head();
        let known = [self.own.clone(), member(2), member(3), member(4)];
        let authors = known.into_iter().filter(|member| {
            let mut authors = statements.iter().map(|s| s.statement.author);
            authors.any(|author| author == member.public_key)
        });
        let base = adopted.unwrap_or(statements[0].statement.head_hash);
        EpochRecord {
            number: Epoch(1),
            kind: RecordKind::Recovery,
            predecessor_hash: head.next_block_validators.record_hash(),
            members: authors.chain([member(5), member(6)]).collect(),
            starts_after_height: Height(u64::from(adopted.is_some())),
            expiry_height: None,
            lost_epoch_handover: Some(Box::new(EpochHandover {
                ballot,
                seal_statements: statements.to_vec(),
                base_block_hash: base,
                finalizes_locked_base_block: adopted.is_some(),
            })),
            ownership: None,
        }
    }

    /// The record, acknowledged by this node, if it is a member, and by `others`.
    pub(super) fn sign(&self, draft: &EpochRecord, ballot: Ballot, others: &[u8]) -> SignedRecord {
        let chain = &self.runner.chain.spec().chain;
        let hash = draft.hash(chain);
        let mut keys: Vec<KeyPair> = others.iter().map(|seed| key(*seed)).collect();
        let me = self.key.public();
        if draft.members.iter().any(|member| member.public_key == me) {
            keys.insert(0, self.key.clone());
        }
        let mut signed = draft.clone().sign(chain, &authority());
        let acknowledged = keys
            .iter()
            .map(|key| DraftAcknowledgement::new(chain, ballot, &hash, key));
        signed.draft_acknowledgements = acknowledged.collect();
        signed
    }

    /// Sets the answer to peers that request a block that is not final.
    pub(super) fn give_locked(&self, bytes: Bytes) {
        *self.given.lock() = Some(bytes);
    }

    /// The two nodes let each other in and are connected.
    pub(super) async fn connect(&mut self, other: &Self) {
        let (one, two) = (&self.runner.network, &other.runner.network);
        for (here, there) in [(one, two), (two, one)] {
            let list = BTreeMap::from([(there.key(), there.local_addresses())]);
            here.set_allowed(list).await;
        }
        let begin = Instant::now();
        let reaches = |here: &Network, there: &Network| {
            let peers = here.peers();
            peers
                .iter()
                .any(|p| p.key == there.key() && p.is_connected && p.is_subscribed_to_consensus)
        };
        while !(reaches(one, two) && reaches(two, one)) {
            assert!(
                begin.elapsed() < DEADLINE,
                "not connected: {:#?}",
                one.peers()
            );
            // A poll of the condition above.
            tokio::time::sleep(GLANCE).await;
        }
    }
}

/// Turns until the condition holds.
pub(super) async fn wait(what: &str, bench: &mut Bench, condition: impl Fn(&Bench) -> bool) {
    let begin = Instant::now();
    while !condition(bench) {
        assert!(
            begin.elapsed() < DEADLINE,
            "no {what}: {:?}",
            bench.runner.status.borrow()
        );
        bench.turn().await;
    }
}

/// Returns a fit peer's answer to the amnesia check.
pub(super) fn testimony(from: PublicKey, vote: Option<SignedVote>) -> Input {
    Input::HighestVoteSeen(AmnesiaCheckAnswer {
        from,
        highest_vote_of_asker: vote,
        head_height: Height(0),
        may_have_lost_votes: false,
    })
}
