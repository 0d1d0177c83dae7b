//! A chain of one validator in a temporary directory, and the tests that need one.

mod abandoned;
mod access;
mod calls;
mod followers;
mod forms;
mod history;
mod hostile;
mod http;
mod logs;
mod merged;
mod methods;
mod otterscan;
mod pool;
mod snapshot;
mod traces;
mod websocket;

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Instant,
};

use alloy_consensus::{SignableTransaction, Signed, TxEip1559, TxEnvelope};
use alloy_eips::eip2718::Encodable2718;
use alloy_primitives::{Address, B256, Bytes, Signature, TxKind, U256};
use alloy_signer::SignerSync;
use alloy_signer_local::PrivateKeySigner;
use axolotl_chain::{Chain, StorageOptions};
use axolotl_common::{
    CommitCertificate, Epoch, Hash, Height, KeyPair, Member, NodeId, PublicKey, Round,
    SupportedVersions, VolumeId, VoteKind,
    abandonment::Abandonment,
    certificate::vote_sign_bytes,
    genesis::{DEV_CHAIN_ID, GenesisDocument, dev_genesis},
    registry_api::NodeSelfStatus,
};
use axolotl_ledger::{
    AccountRole, BlockAttributes, ChainSpec, NoTimeLimit, Tx, state::account_key,
};
use axolotl_service::rpc_access::RpcAccess;
use axolotl_txpool::{SenderState, TxPool, TxPoolLimits};
use parking_lot::Mutex;
use serde_json::{Value, json, value::RawValue};
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use super::{
    NodeHandle, RpcContext, RpcError, RpcLimits, RpcServerState,
    call::{CallDeadline, Caller, RpcCall},
    dispatch,
    params::Params,
};

/// Seconds since 1970 of block 0.
const GENESIS_TIME: u64 = 1_700_000_000;
/// Key of the first development account, which everybody knows.
const DEV_KEY: &str = "ac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80";

/// Fee cap of the account's transactions, wei per gas.
const MAX_FEE: u128 = 10_000_000_000;

/// The chain, its validator, and one client account.
pub(super) struct Fixture {
    /// The parts of the node that the interface uses.
    pub(super) context: RpcContext,
    /// Whether the node says that it is syncing.
    pub(super) syncing: Arc<AtomicBool>,
    /// Whether the node says that it still fetches older blocks.
    pub(super) lacks_history: Arc<AtomicBool>,
    /// Why the node says that its blocks are not final.
    abandonment: Arc<Mutex<Option<Abandonment>>>,
    /// Transactions handed on to be gossiped.
    pub(super) submitted: Arc<AtomicUsize>,
    /// The first development account.
    pub(super) account: PrivateKeySigner,
    validator: KeyPair,
    nonce: Mutex<u64>,
    appended: Mutex<Vec<Tx>>,
    _directory: TempDir,
}

impl Fixture {
    /// A fresh chain at block 0.
    pub(super) fn new(limits: RpcLimits) -> Self {
        Self::with(limits, StorageOptions::default())
    }

    /// As [`Fixture::new`], with other options of the storage.
    pub(super) fn with(limits: RpcLimits, options: StorageOptions) -> Self {
        Self::of_genesis(limits, options, json!({}))
    }

    /// As [`Fixture::with`], with these fields in the `axolotl` object of the genesis.
    fn of_genesis(limits: RpcLimits, options: StorageOptions, axolotl: Value) -> Self {
        Self::at_origin(limits, options, axolotl, 0)
    }

    /// As [`Fixture::of_genesis`], for a chain that begins at this height.
    fn at_origin(
        limits: RpcLimits,
        options: StorageOptions,
        mut axolotl: Value,
        origin: u64,
    ) -> Self {
        let validator = KeyPair::from_seed(&[1; 32]);
        let member = Member {
            node_id: NodeId::numbered(1),
            public_key: validator.public(),
            volume_id: VolumeId([1; 16]),
        };
        axolotl["validators"] = json!([member]);
        let axolotl = serde_json::from_value(axolotl).unwrap();
        let mut genesis = dev_genesis(&axolotl, GENESIS_TIME);
        if origin > 0 {
            genesis["number"] = json!(format!("{origin:#x}"));
            genesis["parentHash"] = json!(B256::repeat_byte(1));
        }
        let document = GenesisDocument::from_value(genesis).unwrap();
        let (spec, diff) = ChainSpec::from_document(document).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let chain = Chain::open(
            directory.path(),
            Arc::clone(&spec),
            diff,
            options,
            &mut |_| {},
        )
        .unwrap();
        let syncing = Arc::new(AtomicBool::new(false));
        let lacks_history = Arc::new(AtomicBool::new(false));
        let abandonment = Arc::default();
        let submitted = Arc::new(AtomicUsize::new(0));
        let context = RpcContext {
            txpool: TxPool::new(spec, TxPoolLimits::default()),
            node: Arc::new(StandIn {
                chain: chain.clone(),
                key: validator.public(),
                syncing: Arc::clone(&syncing),
                lacks_history: Arc::clone(&lacks_history),
                abandonment: Arc::clone(&abandonment),
                submitted: Arc::clone(&submitted),
            }),
            chain,
            limits,
            cors_origins: crate::AllowedOrigins::default(),
            access: RpcAccess::default(),
            metrics: crate::RpcMetrics::default(),
        };
        Self {
            context,
            syncing,
            lacks_history,
            abandonment,
            submitted,
            account: DEV_KEY.parse().unwrap(),
            validator,
            nonce: Mutex::default(),
            appended: Mutex::default(),
            _directory: directory,
        }
    }

    /// The handlers, without HTTP.
    pub(super) fn rpc(&self) -> Arc<RpcServerState> {
        RpcServerState::new(self.context.clone(), CancellationToken::new())
    }

    /// The account's next nonce, counted here.
    pub(super) fn next_nonce(&self) -> u64 {
        let mut nonce = self.nonce.lock();
        *nonce += 1;
        *nonce - 1
    }

    /// A transaction of any type, signed by the account.
    pub(super) fn sign_any<T>(&self, tx: T) -> Bytes
    where
        T: SignableTransaction<Signature>,
        TxEnvelope: From<Signed<T>>,
    {
        let signature = self.account.sign_hash_sync(&tx.signature_hash()).unwrap();
        TxEnvelope::from(tx.into_signed(signature))
            .encoded_2718()
            .into()
    }

    /// A signed transaction of the account with its next nonce.
    pub(super) fn sign(&self, to: TxKind, value: u64, input: Bytes) -> Bytes {
        self.sign_with_nonce(self.next_nonce(), to, value, input)
    }

    /// As [`Fixture::sign`], with a nonce that is given.
    pub(super) fn sign_with_nonce(
        &self,
        nonce: u64,
        to: TxKind,
        value: u64,
        input: Bytes,
    ) -> Bytes {
        self.sign_any(TxEip1559 {
            chain_id: DEV_CHAIN_ID,
            nonce,
            gas_limit: 200_000,
            max_fee_per_gas: MAX_FEE,
            max_priority_fee_per_gas: 1_000,
            to,
            value: U256::from(value),
            access_list: Default::default(),
            input,
        })
    }

    /// Builds a block of the pending transactions and appends it; it is not visible yet.
    pub(super) fn append(&self) {
        let chain = &self.context.chain;
        let parent = chain.tip().header.clone();
        let base_fee = super::eth::fees::next_block_base_fee(&self.rpc(), &chain.tip());
        let attributes = BlockAttributes {
            timestamp_secs: parent.timestamp + 1,
            builder_key: self.validator.public(),
            requests: Vec::new(),
        };
        let block = chain
            .build(
                attributes,
                &mut self.context.txpool.best(base_fee),
                &NoTimeLimit,
            )
            .unwrap();
        let certificate = self.certify(Height(block.block.header.number), block.hash);
        let txs = block.block.transactions.clone();
        chain.append(block, certificate).unwrap();
        self.appended.lock().extend(txs);
    }

    /// Publishes the appended blocks; returns the height of the head.
    pub(super) fn publish(&self) -> u64 {
        let chain = &self.context.chain;
        chain.publish().unwrap();
        let head = chain.head();
        let txs = std::mem::take(&mut *self.appended.lock());
        let state = chain.state(head.height()).unwrap();
        let sender = |address: Address| {
            let account = state.account(&account_key(&address)).unwrap();
            SenderState {
                role: AccountRole::of(&chain.next_params(), &*state, address).unwrap(),
                nonce: account.as_ref().map_or(0, |a| a.nonce),
                balance: account.map_or(U256::ZERO, |a| a.balance),
            }
        };
        let base_fee = super::eth::fees::next_block_base_fee(&self.rpc(), &head);
        self.context.txpool.on_block(&txs, &sender, base_fee);
        head.header.number
    }

    /// Builds and publishes a block of the pending transactions; returns its height.
    pub(super) fn mine(&self) -> u64 {
        self.append();
        self.publish()
    }

    fn certify(&self, height: Height, hash: B256) -> CommitCertificate {
        let (epoch, round, block) = (Epoch(0), Round(0), Hash(hash.0));
        let chain = self.context.chain.spec().chain;
        let bytes = vote_sign_bytes(
            &chain,
            epoch,
            height,
            round,
            VoteKind::Precommit,
            Some(block),
        );
        CommitCertificate {
            epoch,
            height,
            round,
            block_hash: block,
            signatures: vec![(self.validator.public(), self.validator.sign(&bytes))],
        }
    }
}

/// Stands in for the node around the interface.
struct StandIn {
    chain: Chain,
    key: PublicKey,
    syncing: Arc<AtomicBool>,
    lacks_history: Arc<AtomicBool>,
    abandonment: Arc<Mutex<Option<Abandonment>>>,
    submitted: Arc<AtomicUsize>,
}

impl NodeHandle for StandIn {
    fn announce(&self, _tx: Tx) {
        self.submitted.fetch_add(1, Ordering::SeqCst);
    }

    fn abandonment(&self) -> Option<Abandonment> {
        *self.abandonment.lock()
    }

    fn serves_followers(&self) -> bool {
        true
    }

    fn highest_known(&self) -> Height {
        Height(1_000)
    }

    fn lacks_history(&self) -> bool {
        self.lacks_history.load(Ordering::SeqCst)
    }

    fn approve(&self, _: axolotl_common::Hash, _: Vec<axolotl_common::Approval>) -> bool {
        true
    }

    fn authority(&self, _: Option<&axolotl_common::Appointment>) -> Option<PublicKey> {
        Some(snapshot::authority().public())
    }

    fn status(&self) -> NodeSelfStatus {
        let head = self.chain.head();
        let syncing = self.syncing.load(Ordering::SeqCst);
        NodeSelfStatus {
            node_id: Some(NodeId::numbered(1)),
            public_key: self.key,
            peer_id: self.key.peer_id(),
            volume_id: VolumeId([1; 16]),
            data_directory_start_count: 1,
            software_version: "0".into(),
            supported_versions: SupportedVersions::of_this_program(1),
            chain_id: Some(DEV_CHAIN_ID),
            is_marked_for_development: false,
            genesis_hash: Some(self.chain.spec().chain.genesis_hash),
            height: Height(head.header.number),
            head_hash: Some(Hash(head.hash.0)),
            epoch: Epoch(0),
            forks: self.chain.forks().unwrap(),
            round: Round(0),
            head_block_builder: None,
            is_validator: true,
            is_voting: true,
            unfit_to_vote_reason: None,
            sealed_epoch: None,
            pending_record_epoch: None,
            pending_records: Vec::new(),
            equivocators: Vec::new(),
            genesis_height: axolotl_common::Origin::ZERO,
            oldest_block: Height(1),
            oldest_state_height: Height(0),
            chain_halt: None,
            damaged_block_count: 0,
            syncing,
            is_ready_for_transactions: !syncing,
            peer_count: 3,
            reachable_peers: Vec::new(),
            tx_pool_size: 0,
            last_commit_age_ms: None,
            received_votes: Vec::new(),
            validator_latencies: Vec::new(),
            conditions: None,
            chain_view: None,
            block_proposal_faults: Vec::new(),
        }
    }
}

/// Carries out one call without HTTP.
pub(super) async fn call(
    rpc: &Arc<RpcServerState>,
    method: &str,
    params: Value,
) -> Result<Value, RpcError> {
    call_from(rpc, Caller::default(), method, params).await
}

/// As [`call`], for a client with or without subscriptions.
async fn call_from(
    rpc: &Arc<RpcServerState>,
    caller: Caller,
    method: &str,
    params: Value,
) -> Result<Value, RpcError> {
    let text = text(rpc, caller, method, params).await?;
    Ok(serde_json::from_str(&text).expect("answers are JSON"))
}

/// As [`call_from`]; returns the answer as it is sent.
async fn text(
    rpc: &Arc<RpcServerState>,
    caller: Caller,
    method: &str,
    params: Value,
) -> Result<String, RpcError> {
    let raw = RawValue::from_string(params.to_string()).unwrap();
    let params = Params::parse(Some(&raw))?;
    let deadline = CallDeadline::at(Instant::now() + rpc.limits().call_timeout);
    let call = RpcCall::new(rpc, caller, deadline);
    let answer = dispatch::call(&call, method, &params).await?;
    Ok(answer.text())
}

/// Carries out a call that succeeds.
async fn ok(rpc: &Arc<RpcServerState>, method: &str, params: Value) -> Value {
    match call(rpc, method, params.clone()).await {
        Ok(value) => value,
        Err(error) => panic!("{method} {params}: {} {error}", error.code()),
    }
}

/// Carries out a call that fails; returns code and message.
async fn err(rpc: &Arc<RpcServerState>, method: &str, params: Value) -> (i64, String) {
    match call(rpc, method, params.clone()).await {
        Ok(value) => panic!("{method} {params} gave {value}"),
        Err(error) => (error.code(), error.to_string()),
    }
}

async fn send(rpc: &Arc<RpcServerState>, raw: &Bytes) -> Value {
    ok(rpc, "eth_sendRawTransaction", json!([raw])).await
}

/// Creation code that returns `runtime`.
fn deploy(runtime: &[u8]) -> Bytes {
    // PUSH2 length, DUP1, PUSH1 10, PUSH0, CODECOPY, PUSH0, RETURN
    let length = u16::try_from(runtime.len()).unwrap().to_be_bytes();
    let head = [
        0x61, length[0], length[1], 0x80, 0x60, 10, 0x5f, 0x39, 0x5f, 0xf3,
    ];
    [&head[..], runtime].concat().into()
}

/// Creation code of a contract that logs one topic whenever it is called.
fn logger(topic: B256) -> Bytes {
    // PUSH32 topic, PUSH0, PUSH0, LOG1
    deploy(&[&[0x7f][..], &topic[..], &[0x5f, 0x5f, 0xa1]].concat())
}
