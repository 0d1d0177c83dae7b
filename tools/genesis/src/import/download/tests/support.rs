//! A mock node with the state of [`old`], which answers as the source code of each client does.
//!
//! Accounts 0 (empty) and 1 are in the genesis, 3 is the miner, 6 gets a withdrawal, 9 the block reward, and 12 mined an uncle.
//! Each other account `n` is written by the one transaction of block `10 n`.

use std::{
    fs,
    sync::{Arc, Mutex, MutexGuard},
};

use alloy_primitives::{Address, B256, U64, U256, keccak256};
use axum::{Json, Router, extract::State, http::StatusCode, routing::post};
use base64::{Engine, engine::general_purpose::STANDARD};
use clap::Parser;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use tempfile::TempDir;
use tokio::{net::TcpListener, runtime::Runtime};

use crate::import::{
    run,
    tests::{Line, Old, old},
};

pub(super) const HEAD: u64 = 400;
pub(super) const TIME: u64 = 1_700_000_000;
const UNTRACED: [u64; 6] = [0, 1, 3, 6, 9, 12];
const PAGE_ACCOUNTS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Kind {
    Geth,
    GoQuorum,
    Besu,
}

/// Which preimages the node has.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Known {
    All,
    Addresses,
    Nothing,
}

pub(super) struct Node {
    kind: Kind,
    known: Known,
    pub(super) old: Old,
    pub(super) head: u64,
    pub(super) time: u64,
    /// Blocks with a transaction.
    pub(super) busy: Vec<u64>,
    pub(super) is_archive: bool,
    pub(super) takes_batches: bool,
    /// A method that fails after so many calls.
    pub(super) fails: Option<(&'static str, usize)>,
    /// Whether a block with a transaction arrives with the next `debug_accountRange`.
    pub(super) grows: bool,
    /// Whether `miner` is zero, and account 3 is a signer until block 20 votes it out.
    pub(super) is_clique: bool,
    /// The lowest block whose balances and pages are served.
    pub(super) oldest_state: u64,
    /// HTTP errors for the next calls of `debug_accountRange`.
    pub(super) statuses: Vec<u16>,
    pub(super) calls: Vec<String>,
}

pub(super) fn hash(number: u64) -> B256 {
    keccak256(number.to_be_bytes())
}

impl Node {
    pub(super) fn count(&self, method: &str) -> usize {
        self.calls.iter().filter(|called| *called == method).count()
    }

    pub(super) fn block(&self, number: u64) -> Value {
        let miner = Address::with_last_byte(if self.is_clique { 0 } else { 3 });
        let one_if = |has: bool| Vec::from_iter(has.then_some(B256::ZERO));
        json!({
            "number": U64::from(number), "hash": hash(number), "parentHash": hash(number.wrapping_sub(1)),
            "stateRoot": self.old.root, "timestamp": U64::from(self.time), "miner": miner,
            "transactions": one_if(self.busy.contains(&number)), "uncles": one_if(number == 5),
            "withdrawals": [{ "address": Address::with_last_byte(6) }],
        })
    }

    fn page(&self, start: &str) -> Option<Value> {
        let start = match self.kind {
            Kind::Geth => start.parse().ok()?,
            Kind::GoQuorum => B256::from_slice(&STANDARD.decode(start).ok()?),
            Kind::Besu => return None,
        };
        let key = |account: &Value| B256::deserialize(&account["key"]).unwrap();
        let mut rest = self.old.accounts.clone();
        rest.retain(|account| key(account) >= start);
        rest.sort_by_key(key);
        let next = rest
            .get(PAGE_ACCOUNTS)
            .map(|account| STANDARD.encode(key(account)));
        let accounts = rest.into_iter().take(PAGE_ACCOUNTS).map(|mut account| {
            let address = account["address"].take();
            let name = match (self.known, self.kind) {
                (Known::Nothing, Kind::Geth) => format!("pre({})", key(&account)),
                (Known::Nothing, _) => Address::ZERO.to_string(),
                _ => address.as_str().unwrap().to_owned(),
            };
            if self.known != Known::All {
                account["storage"].take();
            }
            (name, account)
        });
        Some(
            json!({ "root": hex::encode(self.old.root), "accounts": Map::from_iter(accounts), "next": next }),
        )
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
            ("eth_getBlockByNumber", _) => {
                json!((number() <= self.head).then(|| self.block(number())))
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
            ("debug_accountRange", _) => self.page(params[1].as_str()?)?,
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
            return calls.iter().map(|call| self.answer(call)).collect();
        }
        let method = call["method"].as_str().unwrap_or_default();
        self.calls.push(method.to_owned());
        if self.grows && method == "debug_accountRange" {
            (self.grows, self.head) = (false, self.head + 1);
            self.busy.push(self.head);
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

async fn serve(
    State(node): State<Arc<Mutex<Node>>>,
    Json(call): Json<Value>,
) -> Result<Json<Value>, StatusCode> {
    let mut node = node.lock().unwrap();
    if call["method"] == "debug_accountRange"
        && let Some(status) = node.statuses.pop()
    {
        return Err(StatusCode::from_u16(status).unwrap());
    }
    Ok(Json(node.answer(&call)))
}

/// A running node, and a directory with its genesis.
pub(super) struct Site {
    node: Arc<Mutex<Node>>,
    pub(super) url: String,
    pub(super) genesis: Value,
    directory: TempDir,
    _server: Runtime,
}

impl Site {
    pub(super) fn start(kind: Kind, known: Known) -> Self {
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
            calls: Vec::new(),
        }));
        let server = Runtime::new().unwrap();
        let listener = server.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let routes = Router::new()
            .route("/", post(serve))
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

    pub(super) fn node(&self) -> MutexGuard<'_, Node> {
        self.node.lock().unwrap()
    }

    pub(super) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    pub(super) fn save(&self, name: &str, text: &str) -> String {
        fs::write(self.path(name), text).unwrap();
        self.path(name)
    }

    pub(super) fn has_only_the_genesis(&self) -> bool {
        fs::read_dir(self.directory.path()).unwrap().count() == 1
    }

    /// Runs the command, and takes the template away.
    pub(super) fn import(&self, flags: &[&str]) -> anyhow::Result<Value> {
        self.node().calls.clear();
        let (genesis, out) = (
            self.save("genesis.json", &self.genesis.to_string()),
            self.path("chain.json"),
        );
        let line = [&["import", &genesis, "--out", &out], flags].concat();
        run(&Line::try_parse_from(line)?.args)
            .inspect_err(|_| assert!(!fs::exists(&out).unwrap()))?;
        let template = fs::read_to_string(&out)?.parse()?;
        fs::remove_file(out)?;
        Ok(template)
    }

    pub(super) fn download(&self, flags: &[&str]) -> anyhow::Result<Value> {
        self.import(&[&["--from-rpc", &self.url], flags].concat())
    }
}
