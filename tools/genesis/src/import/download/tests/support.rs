//! A mock node with the state of [`old`], which answers as the source code of each client does.
//!
//! Accounts 0 (empty) and 1 are in the genesis, 3 is the miner, 6 gets a withdrawal, 9 the block reward, and 12 mined an uncle.
//! Each other account `n` is written by the one transaction of block `10 n`.

use std::{collections::BTreeMap, fs, sync::Arc};

use alloy_primitives::{Address, B256, U64, U256, keccak256};
use axum::{
    Json, Router,
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::post,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Parser;
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tempfile::TempDir;
use tokio::{net::TcpListener, runtime::Runtime};

use crate::import::{
    import,
    report::ImportReport,
    tests::{Line, Old, old},
};

pub(in crate::import) const HEAD: u64 = 400;
pub(in crate::import) const TIME: u64 = 1_700_000_000;
const UNTRACED: [u64; 6] = [0, 1, 3, 6, 9, 12];
pub(in crate::import) const GAS_LIMIT: u64 = 0x100_0000;
const PAGE_ACCOUNTS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::import) enum Kind {
    Geth,
    GoQuorum,
    Besu,
}

/// Which preimages the node has.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::import) enum Known {
    All,
    Addresses,
    Nothing,
}

pub(in crate::import) struct Node {
    kind: Kind,
    known: Known,
    pub(in crate::import) old: Old,
    pub(in crate::import) head: u64,
    pub(in crate::import) time: u64,
    /// Blocks with a transaction.
    pub(in crate::import) busy: Vec<u64>,
    pub(in crate::import) is_archive: bool,
    pub(in crate::import) takes_batches: bool,
    /// A method that fails after so many calls.
    pub(in crate::import) fails: Option<(&'static str, usize)>,
    /// Whether a block with a transaction arrives with the next `eth_getCode`.
    pub(in crate::import) grows: bool,
    /// Whether `miner` is zero, and account 3 is a signer until block 20 votes it out.
    pub(in crate::import) is_clique: bool,
    /// The lowest block whose balances and pages are served.
    pub(in crate::import) oldest_state: u64,
    /// HTTP errors for the next calls of `debug_accountRange`.
    pub(in crate::import) statuses: Vec<u16>,
    /// Blocks with their transactions, in place of the made-up ones. Such a node has only the default APIs.
    pub(in crate::import) recorded: Vec<Value>,
    /// The receipts of those blocks, by height, if they were recorded too.
    pub(in crate::import) receipts: Vec<Vec<Value>>,
    /// The result of `eth_syncing`.
    pub(in crate::import) syncing: Value,
    /// Heights of the blocks that were read with their transactions.
    pub(in crate::import) read_in_full: Vec<u64>,
    /// The head, and its state, once a block was read with its transactions.
    pub(in crate::import) moves_to: Option<(u64, Old)>,
    /// Most slots that the node returns without a timeout.
    pub(in crate::import) max_slots: usize,
    /// Most calls of a batch; Besu refuses more with the code of a rate limit.
    pub(in crate::import) max_batch: usize,
    /// The lowest block whose transactions are found by their hash.
    pub(in crate::import) oldest_indexed: u64,
    /// Blocks that a reorganization has replaced, from this height on.
    pub(in crate::import) replaced_from: u64,
    pub(in crate::import) calls: Vec<String>,
}

pub(in crate::import) fn hash(number: u64) -> B256 {
    keccak256(number.to_be_bytes())
}

impl Node {
    pub(in crate::import) fn count(&self, method: &str) -> usize {
        self.calls.iter().filter(|called| *called == method).count()
    }

    pub(in crate::import) fn block(&self, number: u64) -> Value {
        if let Some(block) = self.recorded.get(number as usize) {
            return block.clone();
        }
        let hash = |number: u64| match number >= self.replaced_from && number <= self.head {
            true => !hash(number),
            false => hash(number),
        };
        let miner = Address::with_last_byte(if self.is_clique { 0 } else { 3 });
        let one_if = |has: bool| Vec::from_iter(has.then_some(B256::from(U256::from(number))));
        json!({
            "number": U64::from(number), "hash": hash(number), "parentHash": hash(number.wrapping_sub(1)),
            "stateRoot": self.old.root, "timestamp": U64::from(self.time), "miner": miner,
            "gasLimit": U64::from(if number == 0 { GAS_LIMIT } else { 2 * GAS_LIMIT }),
            "transactions": one_if(self.busy.contains(&number)), "uncles": one_if(number == 5),
            "withdrawals": [{ "address": Address::with_last_byte(6) }],
        })
    }

    fn page(&self, params: &Value) -> Option<Value> {
        let (start, count) = (
            params[1].as_str()?,
            PAGE_ACCOUNTS.min(params[2].as_u64()? as usize),
        );
        let start = match self.kind {
            Kind::Geth => start.parse().ok()?,
            Kind::GoQuorum => B256::from_slice(&STANDARD.decode(start).ok()?),
            Kind::Besu => return None,
        };
        let key = |account: &Value| B256::deserialize(&account["key"]).unwrap();
        let mut rest = self.old.accounts.clone();
        rest.retain(|account| key(account) >= start);
        rest.sort_by_key(key);
        let next = rest.get(count).map(|account| STANDARD.encode(key(account)));
        let accounts = rest.into_iter().take(count).map(|mut account| {
            let address = account["address"].take();
            let name = match (self.known, self.kind) {
                (Known::Nothing, Kind::Geth) => format!("pre({})", key(&account)),
                (Known::Nothing, _) => Address::ZERO.to_string(),
                _ => address.as_str().unwrap().to_owned(),
            };
            if self.known != Known::All || params[4] == true {
                account["storage"].take();
            }
            (name, account)
        });
        Some(
            json!({ "root": hex::encode(self.old.root), "accounts": Map::from_iter(accounts), "next": next }),
        )
    }

    /// Returns storage as it was before the head, whose transaction creates the slots of its account.
    fn range(&self, params: &Value) -> Option<Value> {
        assert_eq!(params[1], 0);
        let account = self
            .old
            .accounts
            .iter()
            .find(|account| account["address"] == params[2])?;
        let head = self.head_of(&params[0]);
        let is_new =
            self.busy.contains(&head) && self.written(head).get(params[2].as_str()?).is_some();
        let storage = match is_new {
            true => json!({ B256::repeat_byte(7).to_string(): "01" }),
            false => account["storage"].clone(),
        };
        let slots = storage.as_object()?.iter().map(|(slot, value)| {
            let entry = json!({
                "key": (self.known == Known::All).then_some(slot),
                "value": format!("0x{:0>64}", value.as_str().unwrap()),
            });
            (keccak256(slot.parse::<B256>().unwrap()), entry)
        });
        let mut rest = BTreeMap::from_iter(slots)
            .split_off(&B256::deserialize(&params[3]).unwrap())
            .into_iter();
        let page = BTreeMap::from_iter(rest.by_ref().take(params[4].as_u64()? as usize));
        Some(json!({ "storage": page, "nextKey": rest.next().map(|(key, _)| key) }))
    }

    fn head_of(&self, hash: &Value) -> u64 {
        let found = (0..=self.head)
            .rev()
            .find(|number| self.block(*number)["hash"] == *hash);
        found.unwrap()
    }

    fn written(&self, block: u64) -> Value {
        let account = &self.old.accounts[block as usize / 10 % 40];
        let mut storage = account["storage"].clone();
        // A slot that is cleared later, and an account that is destroyed.
        storage[B256::repeat_byte(7).to_string()] = json!("0x1");
        json!({ account["address"].as_str().unwrap(): { "storage": storage }, Address::repeat_byte(7).to_string(): {} })
    }

    fn result(&self, method: &str, params: &Value) -> Option<Value> {
        let is_pruned =
            |block: &Value| U64::deserialize(block).unwrap().to::<u64>() < self.oldest_state;
        let number = || U64::deserialize(&params[0]).unwrap().to::<u64>();
        let account = self
            .old
            .accounts
            .iter()
            .find(|account| account["address"] == params[0]);
        let account = account.unwrap_or(&Value::Null);
        Some(match (method, self.kind) {
            ("eth_chainId", _) => json!(U64::from(4242)),
            ("eth_blockNumber", _) => json!(U64::from(self.head)),
            ("eth_syncing", _) => self.syncing.clone(),
            ("eth_getBlockReceipts", Kind::Geth) => json!(self.receipts.get(number() as usize)?),
            ("eth_getTransactionReceipt", _) if !self.receipts.is_empty() => {
                let mut indexed = self.receipts[self.oldest_indexed as usize..]
                    .iter()
                    .flatten();
                json!(indexed.find(|receipt| receipt["transactionHash"] == params[0]))
            }
            _ if !self.recorded.is_empty() && !method.starts_with("eth_") => return None,
            ("eth_getBlockByNumber", _) if number() > self.head => Value::Null,
            ("eth_getBlockByNumber", _) => {
                let mut block = self.block(number());
                for transaction in block["transactions"].as_array_mut()? {
                    if params[1] == false && transaction.is_object() {
                        *transaction = transaction["hash"].take();
                    }
                }
                block
            }
            ("eth_getUncleByBlockHashAndIndex", _) => {
                let mut uncle = self.block(4);
                uncle["miner"] = json!(Address::with_last_byte(12));
                uncle
            }
            ("clique_getSigners", _) if self.is_clique => {
                json!([Address::with_last_byte(if number() < 20 { 3 } else { 1 })])
            }
            ("debug_accountRange", _) if is_pruned(&params[0]) => return None,
            ("eth_getBalance", _) if is_pruned(&params[1]) => return None,
            ("debug_accountRange", _) => self.page(params)?,
            ("debug_storageRangeAt", Kind::Geth | Kind::GoQuorum) => self.range(params)?,
            ("eth_getTransactionReceipt", _) => {
                let hash = B256::deserialize(&params[0]).unwrap();
                let has = |number: &u64| {
                    self.block(*number)["transactions"]
                        .to_string()
                        .contains(&hash.to_string())
                };
                json!(
                    (self.oldest_indexed..=self.head)
                        .find(has)
                        .map(|_| json!({ "status": "0x1" }))
                )
            }
            ("trace_replayBlockTransactions", Kind::Besu) if !self.is_archive => json!([]),
            ("trace_replayBlockTransactions", Kind::Besu) => {
                json!([{ "stateDiff": self.written(number()) }])
            }
            ("debug_traceBlockByNumber", Kind::GoQuorum)
                if params[1]["tracer"] == "prestateTracer" =>
            {
                json!([{ "result": {} }])
            }
            ("debug_traceBlockByNumber", Kind::Geth)
                if params[1]["tracerConfig"]["diffMode"] != true =>
            {
                return None;
            }
            ("debug_traceBlockByNumber", Kind::Geth | Kind::GoQuorum) => {
                json!([{ "result": { "post": self.written(number()) } }])
            }
            ("eth_getBalance", _) => {
                json!(U256::deserialize(&account["balance"]).unwrap_or_default())
            }
            ("eth_getTransactionCount", _) => {
                json!(U64::from(account["nonce"].as_u64().unwrap_or(0)))
            }
            ("eth_getCode", _) => json!(account["code"].as_str().unwrap_or("0x")),
            ("eth_getStorageAt", _) => json!(format!(
                "0x{:0>64}",
                account["storage"][params[1].as_str()?]
                    .as_str()
                    .unwrap_or("")
            )),
            ("eth_getProof", Kind::Besu) if account.is_null() => return None,
            ("eth_getProof", _) => {
                // The proof of an absent account ends in another one's leaf.
                let leaf = if account.is_null() {
                    &self.old.accounts[0]
                } else {
                    account
                };
                json!({ "accountProof": [leaf["key"]], "storageHash": leaf["root"] })
            }
            _ => return None,
        })
    }

    fn answer(&mut self, call: &Value) -> Value {
        if let Some(calls) = call.as_array().filter(|_| self.takes_batches) {
            if calls.len() > self.max_batch {
                return json!({ "jsonrpc": "2.0", "id": null, "error": { "code": -32005, "message": "batch too long" } });
            }
            return calls.iter().map(|call| self.answer(call)).collect();
        }
        let method = call["method"].as_str().unwrap_or_default();
        self.calls.push(method.to_owned());
        if self.grows && method == "eth_getCode" {
            (self.grows, self.head) = (false, self.head + 1);
            self.busy.push(self.head);
        }
        if method == "eth_getBlockByNumber" && call["params"][1] == true {
            self.read_in_full
                .push(U64::deserialize(&call["params"][0]).unwrap().to());
            if let Some((head, old)) = self.moves_to.take() {
                (self.head, self.oldest_state, self.old) = (head, head, old);
            }
        }
        let fails = self
            .fails
            .is_some_and(|(failing, after)| failing == method && self.count(method) > after);
        match self.result(method, &call["params"]).filter(|_| !fails) {
            Some(result) => json!({ "jsonrpc": "2.0", "id": call["id"], "result": result }),
            None => {
                json!({ "jsonrpc": "2.0", "id": call["id"], "error": { "code": -32000, "message": "refused" } })
            }
        }
    }
}

async fn serve(State(node): State<Arc<Mutex<Node>>>, Json(call): Json<Value>) -> Response {
    let mut node = node.lock();
    if call["method"] == "debug_accountRange"
        && let Some(status) = node.statuses.pop()
    {
        // As hosted nodes answer.
        let error = json!({ "id": call["id"], "error": { "code": -32000, "message": "not now" } });
        return (StatusCode::from_u16(status).unwrap(), Json(error)).into_response();
    }
    let answer = node.answer(&call);
    let slots = |of: &Value| of["storage"].as_object().map_or(0, Map::len);
    let accounts = answer["result"]["accounts"]
        .as_object()
        .into_iter()
        .flat_map(Map::values);
    if slots(&answer["result"]) + accounts.map(slots).sum::<usize>() > node.max_slots {
        let error = json!({ "code": -32002, "message": "request timed out" });
        return Json(json!({ "id": call["id"], "error": error })).into_response();
    }
    Json(answer).into_response()
}

/// A running node, and a directory with its genesis.
pub(in crate::import) struct Site {
    node: Arc<Mutex<Node>>,
    pub(in crate::import) url: String,
    pub(in crate::import) genesis: Value,
    directory: TempDir,
    _server: Runtime,
}

impl Site {
    pub(in crate::import) fn start(kind: Kind, known: Known) -> Self {
        let old = old();
        let alloc = old.accounts[..2].iter().map(|account| {
            (
                account["address"].as_str().unwrap().to_owned(),
                account.clone(),
            )
        });
        let config =
            json!({ "chainId": 4242, "qbft": { "miningbeneficiary": Address::with_last_byte(9) } });
        let genesis =
            json!({ "config": config, "gasLimit": "0x1000000", "alloc": Map::from_iter(alloc) });
        let busy = (0..40)
            .filter(|account| !UNTRACED.contains(account))
            .map(|account| account * 10)
            .collect();
        let node = Arc::new(Mutex::new(Node {
            kind,
            known,
            old,
            head: HEAD,
            time: TIME,
            busy,
            is_archive: true,
            takes_batches: true,
            fails: None,
            grows: false,
            is_clique: false,
            oldest_state: 0,
            statuses: Vec::new(),
            recorded: Vec::new(),
            receipts: Vec::new(),
            syncing: json!(false),
            read_in_full: Vec::new(),
            moves_to: None,
            max_slots: usize::MAX,
            max_batch: usize::MAX,
            oldest_indexed: 0,
            replaced_from: u64::MAX,
            calls: Vec::new(),
        }));
        let server = Runtime::new().unwrap();
        let listener = server.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}/old/", listener.local_addr().unwrap());
        let routes = Router::new()
            .route("/old/", post(serve))
            .with_state(Arc::clone(&node));
        server.spawn(async { axum::serve(listener, routes).await });
        Self {
            node,
            url,
            genesis,
            directory: tempfile::tempdir().unwrap(),
            _server: server,
        }
    }

    pub(in crate::import) fn node(&self) -> MutexGuard<'_, Node> {
        self.node.lock()
    }

    pub(in crate::import) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    pub(in crate::import) fn save(&self, name: &str, text: &str) -> String {
        fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    pub(in crate::import) fn has_only_the_genesis(&self) -> bool {
        fs::read_dir(self.directory.path()).unwrap().count() == 1
    }

    /// Runs the command for the template `out`, and takes that away.
    pub(in crate::import) fn run(
        &self,
        out: &str,
        flags: &[&str],
    ) -> anyhow::Result<(Value, ImportReport, Vec<String>)> {
        self.node().calls.clear();
        self.node().read_in_full.clear();
        let (genesis, out) = (
            self.save("genesis.json", &self.genesis.to_string()),
            self.path(out),
        );
        let line = [&["import", &genesis, "--out", &out], flags].concat();
        let (report, warnings) = import(&Line::try_parse_from(line)?.args)
            .inspect_err(|_| assert!(!fs::exists(&out).unwrap()))?;
        let template = fs::read_to_string(&out)?.parse()?;
        fs::remove_file(out)?;
        Ok((template, report, warnings))
    }

    pub(in crate::import) fn import(&self, flags: &[&str]) -> anyhow::Result<Value> {
        Ok(self.run("chain.json", flags)?.0)
    }

    pub(in crate::import) fn download(&self, flags: &[&str]) -> anyhow::Result<Value> {
        self.import(&[&["--from-rpc", &self.url], flags].concat())
    }
}
