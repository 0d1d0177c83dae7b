//! Nodes of an old chain and of its successor. A block, its transaction, its log and its trace share one hash.

use std::{convert::Infallible, future::pending};

use alloy_primitives::{U64, U256};
use axum::body::Body;

use super::*;
use crate::reply::quantity;

/// The old chain's last block.
pub(super) const LAST: u64 = 1 << 33;
/// Both chains have grown to this height.
pub(super) const HEAD: u64 = LAST + 3;
pub(super) const OLD: u8 = 1;
pub(super) const NEW: u8 = 2;

pub(super) fn hash(chain: u8, height: u64) -> B256 {
    let mut hash = B256::from(U256::from(height));
    hash[0] = chain;
    hash
}

pub(super) fn hex(height: u64) -> Value {
    json!(U64::from(height))
}

#[derive(Default)]
pub(super) struct Ledger {
    /// The first byte of its hashes.
    pub(super) chain: u8,
    pub(super) chain_id: u64,
    pub(super) pooled: Option<B256>,
    pub(super) dropped: Option<B256>,
    pub(super) hangs: bool,
    /// The parent of its genesis, unless that is the last block of [`OLD`].
    pub(super) parent_hash: Option<Value>,
    /// A method, and the body that it gets in chunks.
    pub(super) scripted: Option<(&'static str, String)>,
    /// The HTTP status of that body, unless it is 200.
    pub(super) status: Option<StatusCode>,
    /// If set, it has all early blocks, and those from this height on have a transaction.
    pub(super) used_from: Option<u64>,
    /// Every early block changes the state.
    pub(super) has_rewards: bool,
    /// Finds no early transaction by its hash.
    pub(super) is_unindexed: bool,
    pub(super) requests: Vec<(HeaderMap, Value)>,
}

impl Ledger {
    fn answer(&self, method: &str, params: &Value) -> Result<Value, Value> {
        let item = |height| {
            let (number, hash) = (hex(height), hash(self.chain, height));
            json!({ "number": number, "blockNumber": number, "hash": hash })
        };
        let first = if self.chain == NEW {
            LAST + 1
        } else {
            LAST - 9
        };
        let named = match method {
            "eth_call" => &params[1]["blockHash"],
            "eth_getLogs" | "trace_filter" => &params[0]["fromBlock"],
            _ => &params[0],
        };
        let is_named = |hash: Option<B256>| hash.is_some_and(|hash| json!(hash) == *named);
        let found = (first..=HEAD)
            .find(|height| hex(*height) == *named || is_named(Some(hash(self.chain, *height))));
        if self.chain == NEW && quantity(named).is_some_and(|height| height < first) {
            return Err(not_held());
        }
        if let Some(used_from) = self.used_from.filter(|_| found.is_none()) {
            let named_hash = named.as_str().and_then(|text| text.parse::<B256>().ok());
            let is_early_transaction = named_hash.is_some_and(|hash| hash[0] == OLD);
            match (method, quantity(named)) {
                ("eth_getBlockByNumber", Some(height)) => {
                    let is_used = height >= used_from;
                    let changed = if is_used || self.has_rewards {
                        height
                    } else {
                        0
                    };
                    let transactions = Vec::from_iter(is_used.then(|| hash(OLD, height)));
                    return Ok(
                        json!({ "stateRoot": hash(0, changed), "transactions": transactions }),
                    );
                }
                (RECEIPT, _) if is_early_transaction && !self.is_unindexed => {
                    return Ok(item(used_from));
                }
                _ => {}
            }
        }
        Ok(match method {
            "axolotl_status" => json!({
                "peer_id": "any", "chain_id": self.chain_id, "genesis_hash": Hash([1; 32]), "height": HEAD, "epoch": 0,
                "syncing": false, "ready": true, "origin": first, "oldest_block": first + 1,
            }),
            "eth_chainId" => hex(self.chain_id),
            "eth_blockNumber" => hex(HEAD),
            "eth_getHeaderByNumber" => {
                let parent_hash = self.parent_hash.clone().unwrap_or(json!(hash(OLD, LAST)));
                json!({ "hash": hash(NEW, LAST + 1), "parentHash": parent_hash })
            }
            "eth_getBlockTransactionCountByNumber" => {
                json!(found.map(|height| hex(u64::from(height != LAST + 1))))
            }
            "eth_getUncleByBlockNumberAndIndex" => Value::Null,
            "eth_getTransactionByHash" if is_named(self.pooled) => json!({ "blockNumber": null }),
            "txpool_dropped" => json!(is_named(self.dropped).then_some("replaced")),
            "eth_call" | "debug_traceTransaction" => {
                item(found.ok_or_else(|| refusal("not found"))?)
            }
            "eth_getLogs" | "trace_filter" => {
                let filter = &params[0];
                let blocks = found.unwrap()..=quantity(&filter["toBlock"]).unwrap_or(HEAD);
                let number =
                    |name: &str, default| filter[name].as_u64().unwrap_or(default) as usize;
                blocks
                    .skip(number("after", 0))
                    .take(number("count", 100))
                    .map(item)
                    .collect()
            }
            _ => json!(found.map(item)),
        })
    }
}

async fn respond(
    State(ledger): State<Arc<Mutex<Ledger>>>,
    headers: HeaderMap,
    Json(call): Json<Value>,
) -> Response {
    if ledger.lock().hangs {
        pending::<()>().await;
    }
    let mut ledger = ledger.lock();
    ledger.requests.push((headers, call.clone()));
    let (id, method) = (&call["id"], call["method"].as_str().unwrap());
    if let Some((_, body)) = ledger.scripted.clone().filter(|(name, _)| *name == method) {
        let body = Body::from_stream(futures::stream::iter([Ok::<_, Infallible>(body)]));
        return (ledger.status.unwrap_or(StatusCode::OK), body).into_response();
    }
    let answer = match ledger.answer(method, &call["params"]) {
        Ok(result) => json!({ "jsonrpc": "2.0", "id": id, "result": result }),
        Err(error) => json!({ "jsonrpc": "2.0", "id": id, "error": error }),
    };
    Json(answer).into_response()
}

pub(super) struct Server {
    pub(super) node: Node,
    ledger: Arc<Mutex<Ledger>>,
}

impl Server {
    pub(super) fn start(chain: u8) -> Self {
        let ledger = Arc::new(Mutex::new(Ledger {
            chain,
            chain_id: 5,
            used_from: (chain == OLD).then_some(1),
            ..Ledger::default()
        }));
        let routes = Router::new()
            .route("/", post(respond))
            .with_state(ledger.clone());
        let (address, stop, serving) = serve(routes);
        let node = Node {
            address,
            chain: Arc::default(),
            stop,
            serving,
        };
        Self { node, ledger }
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock()
    }

    /// Returns how often a method was called with this first parameter.
    pub(super) fn calls(&self, method: &str, first: &Value) -> usize {
        let ledger = self.ledger();
        let calls = ledger.requests.iter().map(|(_, call)| call);
        calls
            .filter(|call| call["method"] == method && call["params"][0] == *first)
            .count()
    }

    pub(super) fn script(&self, method: &'static str, body: impl ToString) {
        self.ledger().scripted = Some((method, body.to_string()));
    }
}

/// Starts a gateway with these flags, the old node, and three nodes of the new chain.
pub(super) async fn moved(flags: &[&str]) -> (Client, Server, [Server; 3]) {
    moved_from(Server::start(OLD), flags).await
}

/// As [`moved`], with this old node.
pub(super) async fn moved_from(old: Server, flags: &[&str]) -> (Client, Server, [Server; 3]) {
    let new = [NEW; 3].map(Server::start);
    let url = format!("http://user:swordfish@{}/?key=swordfish", old.node.address);
    let given =
        GatewayArgs::from_flags(&[&["--history-url", url.as_str()][..], flags].concat()).unwrap();
    assert!(!format!("{given:?}").contains("swordfish"));
    let nodes = new.each_ref().map(|server| &server.node);
    let client = Client::with(&nodes, |config| {
        (config.old_chain_history, config.access) = (given.old_chain_history, given.access);
        config.node_token = Some("a-token-of-nodes".parse().unwrap());
    })
    .await;
    (client, old, new)
}
