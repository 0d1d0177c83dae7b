//! Nodes with the real chain, pool and JSON-RPC server, but a network that the test controls: it decides when blocks and
//! gossip arrive, and which connections break.

use std::{
    io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use alloy_primitives::{Address, U256};
use axolotl_chain::{Chain, StorageOptions};
use axolotl_common::{
    Appointment, Approval, CommitCertificate, Epoch, Hash, Height, KeyPair, Member, NodeId,
    PublicKey, Round, VolumeId, VoteKind,
    certificate::vote_sign_bytes,
    genesis::{GenesisDocument, dev_genesis},
    head_mark::{HEAD_HEADER, HeadMark},
    registry_api::NodeSelfStatus,
};
use axolotl_ledger::{
    AccountRole, Block, BlockAttributes, ChainSpec, NoTimeLimit, Tx, state::account_key,
};
use axolotl_rpc::{NodeHandle, RpcContext, RpcLimits};
use axolotl_service::http_server::bind;
use axolotl_tests::cluster::START;
use axolotl_txpool::{SenderState, TxOrigin, TxPool, TxPoolLimits};
use axum::{
    Json, Router,
    body::{Body, Bytes},
    http::{HeaderMap, StatusCode, header::CONTENT_LENGTH},
    response::{IntoResponse, Response},
    routing::post,
};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

/// Far slower than a client, but within the two seconds that the gateway assumes.
const GOSSIP_DELAY: Duration = Duration::from_secs(1);

enum Event {
    Transaction(Tx, Instant),
    Block(Box<Block>),
}

/// What was broadcast, and the current faults. Nodes are named by index.
#[derive(Default)]
pub(super) struct Conditions {
    events: Vec<Event>,
    /// The node whose connections break.
    pub(super) down: Option<u64>,
    /// The node that receives no blocks.
    pub(super) lagging: Option<u64>,
    /// Sends that will be executed but not answered.
    pub(super) lost_answers: u64,
    /// Log searches that will be refused as under overload.
    pub(super) refused_searches: u64,
}

/// A handle to the network between nodes.
#[derive(Clone, Default)]
pub(super) struct Network(Arc<Mutex<Conditions>>);

impl Network {
    pub(super) fn conditions(&self) -> MutexGuard<'_, Conditions> {
        self.0.lock()
    }
}

fn validator() -> KeyPair {
    KeyPair::from_seed(&[1; 32])
}

fn broken_connection() -> Response {
    let reset = io::Result::<Bytes>::Err(io::ErrorKind::ConnectionReset.into());
    let body = Body::from_stream(futures::stream::iter([reset]));
    ([(CONTENT_LENGTH, "100")], body).into_response()
}

fn consume(count: &mut u64) -> bool {
    std::mem::replace(count, count.saturating_sub(1)) > 0
}

/// One node.
pub(super) struct Replica {
    /// Its address, without faults.
    pub(super) url: String,
    chain: Chain,
    pool: TxPool,
    network: Network,
    /// Events that it has received.
    received: Mutex<usize>,
}

impl Replica {
    pub(super) fn start(directory: &Path, network: &Network) -> anyhow::Result<Arc<Self>> {
        let member = Member {
            node_id: NodeId::numbered(1),
            public_key: validator().public(),
            volume_id: VolumeId([1; 16]),
        };
        let settings = serde_json::from_value(json!({ "validators": [member] }))?;
        let genesis = GenesisDocument::from_value(dev_genesis(&settings, 1_700_000_000))?;
        let (spec, state) = ChainSpec::from_document(genesis)?;
        std::fs::create_dir(directory)?;
        let listener = bind(([127, 0, 0, 1], 0).into())?;
        let replica = Arc::new(Self {
            url: format!("http://{}", listener.local_addr()?),
            pool: TxPool::new(spec.clone(), TxPoolLimits::default()),
            chain: Chain::open(
                directory,
                spec,
                state,
                StorageOptions::default(),
                &mut |_| {},
            )?,
            network: network.clone(),
            received: Mutex::new(0),
        });
        let context = RpcContext {
            chain: replica.chain.clone(),
            txpool: replica.pool.clone(),
            node: replica.clone(),
            limits: RpcLimits {
                call_timeout: START,
                ..RpcLimits::default()
            },
            cors_origins: Default::default(),
            access: Default::default(),
            metrics: Default::default(),
        };
        tokio::spawn(axolotl_rpc::serve(
            listener,
            None,
            context,
            CancellationToken::new(),
        )?);
        Ok(replica)
    }

    /// Returns a second address, at which the network's faults apply.
    pub(super) fn expose(self: Arc<Self>, index: u64, http: reqwest::Client) -> io::Result<String> {
        let listener = bind(([127, 0, 0, 1], 0).into())?;
        let url = format!("http://{}", listener.local_addr()?);
        let forward = move |headers, body| async move {
            let response = self.forward(index, &http, headers, body).await;
            response.expect("the node answers")
        };
        tokio::spawn(axum::serve(listener, Router::new().route("/", post(forward))).into_future());
        Ok(url)
    }

    async fn forward(
        &self,
        index: u64,
        http: &reqwest::Client,
        headers: HeaderMap,
        body: Bytes,
    ) -> anyhow::Result<Response> {
        let call: Value = serde_json::from_slice(&body)?;
        let loses_answer = {
            let mut network = self.network.conditions();
            if network.down == Some(index) {
                return Ok(broken_connection());
            }
            self.receive(&network.events, network.lagging == Some(index))?;
            let seen = headers
                .get(HEAD_HEADER)
                .and_then(|seen| seen.to_str().ok()?.parse::<HeadMark>().ok());
            if seen.is_some_and(|seen| seen.height() > self.height()) {
                // The node would say so after 500 ms.
                return Ok(StatusCode::SERVICE_UNAVAILABLE.into_response());
            }
            if call["method"] == "eth_getLogs" && consume(&mut network.refused_searches) {
                let error = json!({ "code": -32005, "message": "limit exceeded; try again" });
                return Ok(
                    Json(json!({ "jsonrpc": "2.0", "id": call["id"], "error": error }))
                        .into_response(),
                );
            }
            let first = call.get(0).unwrap_or(&call);
            first["method"] == "eth_sendRawTransaction" && consume(&mut network.lost_answers)
        };
        let answer = http
            .post(&self.url)
            .headers(headers)
            .body(body)
            .send()
            .await?;
        Ok(match loses_answer {
            true => broken_connection(),
            false => (
                answer.status(),
                answer.headers().clone(),
                answer.bytes().await?,
            )
                .into_response(),
        })
    }

    /// Applies the events that are due, in order. A block brings all gossip before it.
    fn receive(&self, events: &[Event], is_lagging: bool) -> anyhow::Result<()> {
        let mut received = self.received.lock();
        let due = events.iter().rposition(|event| match event {
            Event::Transaction(_, at) => at.elapsed() >= GOSSIP_DELAY,
            Event::Block(_) => true,
        });
        while Some(*received) <= due {
            match &events[*received] {
                Event::Transaction(tx, _) => {
                    // It may be known, replaced or final already.
                    let _ = self
                        .pool
                        .add(tx.clone(), TxOrigin::Peer, self.sender(tx.sender()));
                }
                Event::Block(_) if is_lagging => break,
                Event::Block(block) => self.commit(block)?,
            }
            *received += 1;
        }
        Ok(())
    }

    /// Commits a block of this node's pool, and broadcasts it. Returns its transactions.
    pub(super) fn mine(&self, network: &Network) -> anyhow::Result<Vec<Tx>> {
        let attributes = BlockAttributes {
            timestamp_secs: self.chain.head().header.timestamp + 1,
            builder_key: validator().public(),
            requests: Vec::new(),
        };
        let mut best = self.pool.best(self.base_fee());
        let block = self.chain.build(attributes, &mut best, &NoTimeLimit)?.block;
        self.commit(&block)?;
        network
            .conditions()
            .events
            .push(Event::Block(block.clone().into()));
        Ok(block.transactions)
    }

    fn commit(&self, block: &Block) -> anyhow::Result<()> {
        let executed = self.chain.execute(block.clone(), &NoTimeLimit)?;
        let (epoch, round, height, hash) = (
            Epoch(0),
            Round(0),
            Height(block.header.number),
            Hash(executed.hash.0),
        );
        let vote = vote_sign_bytes(
            &self.chain.spec().chain,
            epoch,
            height,
            round,
            VoteKind::Precommit,
            Some(hash),
        );
        let signatures = vec![(validator().public(), validator().sign(&vote))];
        self.chain.append(
            executed,
            CommitCertificate {
                epoch,
                height,
                round,
                block_hash: hash,
                signatures,
            },
        )?;
        self.chain.publish()?;
        self.pool.on_block(
            &block.transactions,
            &|address| self.sender(address),
            self.base_fee(),
        );
        Ok(())
    }

    fn base_fee(&self) -> u64 {
        self.chain.spec().initial_params.base_fee_floor
    }

    pub(super) fn height(&self) -> u64 {
        self.chain.head().header.number
    }

    /// Returns the nonce after an account's executable transactions.
    pub(super) fn next_nonce(&self, address: Address) -> u64 {
        self.pool
            .pending_nonce(&address)
            .unwrap_or(self.sender(address).nonce)
    }

    fn sender(&self, address: Address) -> SenderState {
        let state = self
            .chain
            .state(Height(self.height()))
            .expect("the head has its state");
        let account = state
            .account(&account_key(&address))
            .expect("the store works");
        SenderState {
            role: AccountRole::Deployer,
            nonce: account.as_ref().map_or(0, |account| account.nonce),
            balance: account.map_or(U256::ZERO, |account| account.balance),
        }
    }
}

impl NodeHandle for Replica {
    fn announce(&self, tx: Tx) {
        self.network
            .conditions()
            .events
            .push(Event::Transaction(tx, Instant::now()));
    }

    fn status(&self) -> NodeSelfStatus {
        let (key, spec) = (validator().public(), self.chain.spec());
        let status = json!({
            "public_key": key, "peer_id": key.peer_id(), "volume_id": VolumeId([1; 16]), "incarnation": 1, "version": "0",
            "chain_id": spec.chain_id(), "genesis_hash": spec.chain.genesis_hash, "height": self.height(), "epoch": 0, "round": 0,
            "is_validator": true, "voting": true, "syncing": false, "ready": true, "peers": 3, "reachable": [],
            "tx_pool_size": self.pool.len(),
        });
        serde_json::from_value(status).expect("all required fields are there")
    }

    fn highest_known(&self) -> Height {
        Height(self.height())
    }

    fn lacks_history(&self) -> bool {
        false
    }

    fn approve(&self, _: Hash, _: Vec<Approval>) -> bool {
        false
    }

    fn authority(&self, _: Option<&Appointment>) -> Option<PublicKey> {
        None
    }
}
