//! An application that depends on block numbers: a token with vote checkpoints, and a time lock.

use alloy_primitives::{Address, B256, Bytes, TxKind, U64, U256, hex};
use alloy_sol_types::SolCall;
use anyhow::{Context, ensure};
use axolotl_client::json_rpc::{JsonRpcClient, RpcError, quantity};
use axolotl_tests::{application::Application, checks, cluster::START, load};
use serde_json::{Value, json};

mod abi {
    #![allow(missing_docs, unreachable_pub, reason = "the macro writes the code")]

    alloy_sol_types::sol! {
        function transfer(address receiver, uint256 amount) external;
        function drip(address receiver, uint256 amount) external;
        function balanceOf(address holder) external;
        function getPastVotes(address holder, uint256 height) external;
        function release(address asset) external;
    }
}

const VOTES: &str = include_str!("../../../../clients/votes.hex");
const TIME_LOCK: &str = include_str!("../../../../clients/time_lock.hex");
/// Code that returns the `BLOCKHASH` of its call data.
const BLOCK_HASH: &[u8] = &hex!("5f35405f5260205ff3");
/// Blocks that `BLOCKHASH` reaches back.
const HASH_WINDOW: u64 = 256;
const VOTER: Address = Address::repeat_byte(0xab);
/// Transactions on the old chain, and the logs of each.
const DRIPS: usize = 10;
const DRIP_LOGS: u64 = 1_000;
/// The idle old chain takes longer for these blocks than an import may take.
const LOCK_BLOCKS: u64 = 50;
const LOCKED_TOKENS: u64 = 77;
const GAS: u64 = 3_000_000;

/// The contracts, and what their transactions have done on both chains.
pub(super) struct Dao {
    pub(super) app: Application,
    pub(super) token: Address,
    lock: Address,
    hashes: Address,
    /// Origin of the old chain.
    earliest: u64,
    opens_at: u64,
    /// Height and amount of each payment to the voter.
    payments: Vec<(u64, u64)>,
    receipts: Vec<Value>,
}

fn height_of(receipt: &Value) -> anyhow::Result<u64> {
    quantity(&receipt["blockNumber"]).context("no block number")
}

/// Returns the parameters of `eth_call`.
fn call_at(height: u64, to: Address, input: Vec<u8>) -> Value {
    json!([{ "to": to, "data": Bytes::from(input) }, U64::from(height)])
}

/// Sends transfers until the head is at a height.
async fn advance(rpc: &JsonRpcClient, height: u64) -> anyhow::Result<()> {
    while rpc.block_number().await? < height {
        load::transact(rpc, 1, START).await?;
    }
    Ok(())
}

/// Returns the address and the height of a new contract.
async fn create(app: &Application, code: &str, arguments: &[u8]) -> anyhow::Result<(Address, u64)> {
    let input = [hex::decode(code.trim())?.as_slice(), arguments].concat();
    let receipt = app.send(TxKind::Create, &input, GAS).await?;
    ensure!(receipt["status"] == "0x1", "{receipt}");
    let address = serde_json::from_value(receipt["contractAddress"].clone())?;
    Ok((address, height_of(&receipt)?))
}

impl Dao {
    /// Gives a chain more blocks than `BLOCKHASH` reaches, locked tokens, and 10,000 logs.
    pub(super) async fn deploy(rpc: &JsonRpcClient) -> anyhow::Result<Self> {
        let earliest = checks::origin(rpc).await?;
        advance(rpc, earliest + HASH_WINDOW).await?;
        let app = Application::funded(rpc).await?;
        let hashes = app.deploy(BLOCK_HASH).await?;
        let (token, _) = create(&app, VOTES, &[]).await?;
        let delay = U256::from(LOCK_BLOCKS).to_be_bytes_vec();
        let (lock, locked_at) = create(&app, TIME_LOCK, &delay).await?;
        let mut dao = Self {
            app,
            token,
            lock,
            hashes,
            earliest,
            opens_at: locked_at + LOCK_BLOCKS,
            payments: Vec::new(),
            receipts: Vec::new(),
        };
        let deposit = abi::transferCall {
            receiver: lock,
            amount: U256::from(LOCKED_TOKENS),
        };
        dao.send(token, &deposit.abi_encode()).await?;
        let drip = abi::dripCall {
            receiver: VOTER,
            amount: U256::from(DRIP_LOGS),
        };
        for _ in 0..DRIPS {
            let height = dao.send(token, &drip.abi_encode()).await?;
            dao.payments.push((height, DRIP_LOGS));
        }
        Ok(dao)
    }

    async fn send(&mut self, to: Address, input: &[u8]) -> anyhow::Result<u64> {
        let receipt = self.app.send(to.into(), input, GAS).await?;
        ensure!(receipt["status"] == "0x1", "{receipt}");
        let height = height_of(&receipt)?;
        self.receipts.push(receipt);
        Ok(height)
    }

    /// Returns the parameters of a query for all logs of the token up to a block.
    pub(super) fn logs_until(&self, last: &Value) -> Value {
        json!([{ "address": self.token, "fromBlock": U64::from(self.earliest), "toBlock": last }])
    }

    /// Returns what indexers and wallets ask about the first and the latest transaction.
    pub(super) fn queries(&self) -> anyhow::Result<Vec<(&'static str, Value)>> {
        let first = json!([U64::from(self.earliest), false]);
        let mut queries = vec![("eth_getBlockByNumber", first)];
        let (sender, balance) = (
            self.app.account.address(),
            abi::balanceOfCall { holder: VOTER },
        );
        for receipt in self
            .receipts
            .first()
            .into_iter()
            .chain(self.receipts.last())
        {
            let [hash, number, block] =
                ["transactionHash", "blockNumber", "blockHash"].map(|field| &receipt[field]);
            queries.extend([
                ("eth_getBlockByNumber", json!([number, true])),
                ("eth_getBlockByHash", json!([block, false])),
                ("eth_getBlockTransactionCountByNumber", json!([number])),
                ("eth_getBlockReceipts", json!([number])),
                ("eth_getTransactionByHash", json!([hash])),
                (
                    "eth_getTransactionByBlockHashAndIndex",
                    json!([block, "0x0"]),
                ),
                ("eth_getTransactionReceipt", json!([hash])),
                ("eth_getLogs", json!([{ "blockHash": block }])),
                ("eth_getLogs", self.logs_until(number)),
                ("eth_getBalance", json!([sender, number])),
                (
                    "eth_getTransactionCount",
                    json!([sender, { "blockHash": block }]),
                ),
                ("eth_getCode", json!([self.token, number])),
                ("eth_getStorageAt", json!([self.lock, "0x1", number])),
                (
                    "eth_call",
                    call_at(height_of(receipt)?, self.token, balance.abi_encode()),
                ),
                (
                    "debug_traceTransaction",
                    json!([hash, { "tracer": "callTracer" }]),
                ),
            ]);
        }
        Ok(queries)
    }

    /// Pays the voter, and checks its votes before and after each payment so far.
    pub(super) async fn transfer_and_check_votes(&mut self) -> anyhow::Result<()> {
        let transfer = abi::transferCall {
            receiver: VOTER,
            amount: U256::from(5),
        };
        let paid_at = self.send(self.token, &transfer.abi_encode()).await?;
        self.payments.push((paid_at, 5));
        advance(&self.app.rpc, paid_at + 1).await?;
        let mut votes = 0;
        for &(at, amount) in &self.payments {
            for (height, expected) in [(at - 1, votes), (at, votes + amount)] {
                let past = abi::getPastVotesCall {
                    holder: VOTER,
                    height: U256::from(height),
                };
                let call = call_at(paid_at + 1, self.token, past.abi_encode());
                let found: U256 = self.app.rpc.get("eth_call", call).await?;
                ensure!(
                    found == U256::from(expected),
                    "{found} votes at {height} instead of {expected}"
                );
            }
            votes += amount;
        }
        Ok(())
    }

    /// Checks that one query returns the logs of every receipt, in order.
    pub(super) async fn check_logs(&self) -> anyhow::Result<()> {
        let query = self.logs_until(&json!("latest"));
        let found: Vec<Value> = self.app.rpc.get("eth_getLogs", query).await?;
        let logs = self
            .receipts
            .iter()
            .filter_map(|receipt| receipt["logs"].as_array());
        let expected = Vec::from_iter(logs.flatten());
        ensure!(
            found.len() > 10_000 && found.len() == expected.len(),
            "{} logs of {}",
            found.len(),
            expected.len()
        );
        for (found, expected) in found.iter().zip(expected) {
            ensure!(found == expected, "{found} instead of {expected}");
        }
        Ok(())
    }

    /// Checks that `BLOCKHASH` in a block follows the parent hashes for 256 blocks, and no further.
    pub(super) async fn check_block_hashes(&self, at: u64) -> anyhow::Result<()> {
        let rpc = &self.app.rpc;
        for height in at - HASH_WINDOW - 1..at {
            let call = call_at(at, self.hashes, U256::from(height).to_be_bytes_vec());
            let found: B256 = rpc.get("eth_call", call).await?;
            let expected = match at - height > HASH_WINDOW {
                true => B256::ZERO,
                false => {
                    rpc.block(height + 1)
                        .await?
                        .context("no block")?
                        .parent_hash
                }
            };
            ensure!(
                found == expected,
                "BLOCKHASH({height}) in block {at} is {found} instead of {expected}"
            );
        }
        Ok(())
    }

    /// Checks that the lock opens exactly at the height that the old chain has set, and empties it.
    pub(super) async fn open_lock(&mut self, origin: u64) -> anyhow::Result<()> {
        ensure!(self.opens_at > origin, "the lock opened on the old chain");
        let rpc = &self.app.rpc;
        advance(rpc, self.opens_at).await?;
        let release = abi::releaseCall { asset: self.token }.abi_encode();
        let [early, due] = [self.opens_at - 1, self.opens_at]
            .map(|height| call_at(height, self.lock, release.clone()));
        let early = rpc.call("eth_call", early).await;
        ensure!(
            matches!(
                early,
                Err(RpcError::Refused {
                    revert: Some(_),
                    ..
                })
            ),
            "{early:?}"
        );
        let released: U256 = rpc.get("eth_call", due).await?;
        ensure!(released == U256::from(LOCKED_TOKENS), "{released} tokens");
        self.send(self.lock, &release).await.map(drop)
    }
}
