//! The life of a Rust program with an unmodified alloy, over HTTP, over WebSocket, and at the gateway while nodes are killed: it
//! looks around, sends transactions of every type, deploys a contract, and follows what happens to it.

use std::{cell::Cell, fmt::Debug, time::Duration};

use alloy_consensus::{Transaction as _, TxType};
use alloy_eips::{
    BlockId, BlockNumberOrTag,
    eip2930::{AccessList, AccessListItem},
    eip7702::Authorization,
};
use alloy_primitives::{Address, B256, Bytes, U256, hex, keccak256};
use alloy_provider::{
    CallItem, DynProvider, Provider, ProviderBuilder, WsConnect,
    bindings::IMulticall3,
    ext::{DebugApi, TxPoolApi},
    network::{EthereumWallet, TransactionBuilder},
};
use alloy_rpc_types_eth::{
    Filter, TransactionReceipt, TransactionRequest,
    simulate::{SimBlock, SimulatePayload},
};
use alloy_rpc_types_trace::geth::{CallConfig, GethDebugTracingOptions};
use alloy_signer::SignerSync;
use alloy_signer_local::PrivateKeySigner;
use alloy_sol_types::{SolCall, SolEvent};
use anyhow::{Context, ensure};
use axolotl_client::accounts::{DEV_SECRETS, SigningAccount, TRANSFER_GAS};
use axolotl_common::genesis::DEV_CHAIN_ID;
use axolotl_tests::{
    Cluster,
    cluster::{CALL, START},
    load::FEES,
    wait,
};
use contract::{Stored, storeCall, storedCall};
use futures::StreamExt;

/// How often alloy asks for news over HTTP.
const POLL: Duration = Duration::from_millis(20);

/// The interface of the contract.
mod contract {
    #![allow(missing_docs, unreachable_pub, reason = "the macro writes the code")]

    alloy_sol_types::sol! {
        event Stored(uint256 value);

        function store(uint256 value) external;
        function stored() external view returns (uint256);
    }
}

/// Returns the contract: `store` writes the value to slot 0 and logs it, any other call returns what is there.
///
/// ```text
///  0  CALLDATASIZE PUSH1 36 EQ PUSH1 15 JUMPI
///  7  PUSH0 SLOAD PUSH0 MSTORE PUSH1 32 PUSH0 RETURN
/// 15  JUMPDEST PUSH1 4 CALLDATALOAD DUP1 PUSH0 SSTORE PUSH0 MSTORE
/// 24  PUSH32 topic PUSH1 32 PUSH0 LOG1 STOP
/// ```
fn runtime() -> Vec<u8> {
    let code = hex!("36602414600f575f545f5260205ff35b600435805f555f527f");
    let end = hex!("60205fa100");
    [&code[..], &Stored::SIGNATURE_HASH[..], &end].concat()
}

/// Returns code that creates a contract of less than 256 bytes.
fn creation(runtime: &[u8]) -> anyhow::Result<Vec<u8>> {
    // PUSH1 length DUP1 PUSH1 9 PUSH0 CODECOPY PUSH0 RETURN
    let length = u8::try_from(runtime.len())?;
    let head = [0x60, length, 0x80, 0x60, 9, 0x5f, 0x39, 0x5f, 0xf3];
    Ok([&head[..], runtime].concat())
}

/// Checks and prints what a step gave.
fn same<T: PartialEq + Debug>(step: &str, found: T, expected: T) -> anyhow::Result<()> {
    println!("{step}: {found:?}");
    ensure!(found == expected, "{step}: {found:?} is not {expected:?}");
    Ok(())
}

/// The program.
struct Program {
    provider: DynProvider,
    /// Its account.
    me: Address,
    /// An account that signs for itself.
    other: SigningAccount,
}

impl Program {
    async fn send(&self, transaction: TransactionRequest) -> anyhow::Result<TransactionReceipt> {
        let pending = self.provider.send_transaction(transaction).await?;
        let pending = pending.with_timeout(Some(START));
        let receipt = pending.get_receipt().await?;
        ensure!(receipt.status(), "it failed: {receipt:?}");
        Ok(receipt)
    }

    fn transfer(&self, to: Address, value: u64) -> TransactionRequest {
        TransactionRequest::default()
            .with_from(self.me)
            .with_to(to)
            .with_value(U256::from(value))
    }

    fn call(&self, contract: Address, call: &impl SolCall) -> TransactionRequest {
        self.transfer(contract, 0).with_call(call)
    }

    async fn looks_around(&self) -> anyhow::Result<()> {
        let node = &self.provider;
        let version = node.get_client_version().await?;
        ensure!(version.starts_with("Axolotl/"), "{version}");
        same("net version", node.get_net_version().await?, DEV_CHAIN_ID)?;
        same("chain id", node.get_chain_id().await?, DEV_CHAIN_ID)?;
        let history = node.get_fee_history(2, BlockNumberOrTag::Latest, &[50.0]);
        let history = history.await?;
        let blocks = history.gas_used_ratio.len();
        same("fees", history.base_fee_per_gas.len(), blocks + 1)?;
        let rewards = history.reward.context("no rewards")?;
        same("rewards", rewards.len(), blocks)
    }

    async fn sends_transactions(&self) -> anyhow::Result<()> {
        let node = &self.provider;
        let to = SigningAccount::random().address();
        let first = node.get_transaction_count(self.me).await?;
        // The nonces, fees and gas limits are alloy's. Neither waits for the other.
        let one = node.send_transaction(self.transfer(to, 1)).await?;
        let two = node.send_transaction(self.transfer(to, 2)).await?;
        let hashes = [*one.tx_hash(), *two.tx_hash()];
        same(
            "watch",
            two.with_timeout(Some(START)).watch().await?,
            hashes[1],
        )?;
        for (nonce, hash) in (first..).zip(hashes) {
            let sent = node.get_transaction_by_hash(hash).await?;
            let sent = sent.context("the transaction is gone")?;
            same("nonce filler", sent.nonce(), nonce)?;
            same("gas filler", sent.gas_limit(), TRANSFER_GAS)?;
            same("type", sent.inner.inner().tx_type(), TxType::Eip1559)?;
        }
        same("balance", node.get_balance(to).await?, U256::from(3))?;

        let price = 2 * node.get_gas_price().await?;
        let legacy = self.transfer(to, 4).with_gas_price(price);
        let receipt = self.send(legacy.clone()).await?;
        same("legacy", receipt.transaction_type(), TxType::Legacy)?;
        let list = AccessList(vec![AccessListItem {
            address: to,
            storage_keys: vec![B256::ZERO],
        }]);
        let receipt = self.send(legacy.with_access_list(list)).await?;
        same("EIP-2930", receipt.transaction_type(), TxType::Eip2930)?;
        // An address and a key in the list cost 2,400 and 1,900 gas.
        same("its gas", receipt.gas_used, TRANSFER_GAS + 4_300)?;
        same("balance", node.get_balance(to).await?, U256::from(11))
    }

    async fn sends_signed_transactions(&self) -> anyhow::Result<()> {
        let node = &self.provider;
        let nonce = node.get_transaction_count(self.other.address()).await?;
        let sign = |nonce| {
            let value = U256::from(1);
            self.other
                .transfer(DEV_CHAIN_ID, nonce, self.me, value, FEES)
        };
        let (first, second) = (sign(nonce), sign(nonce + 1));
        let second = node.send_raw_transaction(&second.raw).await?;
        self.pool_holds(1).await?;
        let receipt = node.send_raw_transaction_sync(&first.raw).await?;
        same("raw, sync", receipt.transaction_hash, first.hash)?;
        let block = receipt.block_number.context("no block")?;
        let all = node.get_block_receipts(BlockId::number(block)).await?;
        let all = all.context("no receipts")?;
        ensure!(all.contains(&receipt), "{receipt:?} is not in {all:?}");
        second.with_timeout(Some(START)).watch().await?;
        self.pool_holds(0).await
    }

    /// Waits until the pool holds so many transactions that others must come before, and none else: what is final
    /// leaves it a moment after its receipt is there.
    async fn pool_holds(&self, queued: u64) -> anyhow::Result<()> {
        wait::until("the pool", START, async || {
            let status = self.provider.txpool_status().await?;
            same("txpool", (status.pending, status.queued), (0, queued))
        })
        .await
    }

    /// Deploys the contract, and has it store 7.
    async fn deploys(&self) -> anyhow::Result<(Address, TransactionReceipt)> {
        let node = &self.provider;
        let nonce = node.get_transaction_count(self.me).await?;
        let create = TransactionRequest::default().with_deploy_code(creation(&runtime())?);
        let deployed = self.send(create).await?;
        let contract = deployed.contract_address.context("no contract")?;
        same("deploy", contract, self.me.create(nonce))?;
        same("code", node.get_code_at(contract).await?, runtime().into())?;

        let store = storeCall {
            value: U256::from(7),
        };
        let store = self.call(contract, &store);
        let filled = node.fill_transaction(store.clone()).await?.tx;
        same("fill", filled.nonce(), nonce + 1)?;
        let estimate = node.estimate_gas(store.clone()).await?;
        let receipt = self.send(store).await?;
        // A limit that is just enough, not one that is always enough.
        let enough = receipt.gas_used..=receipt.gas_used * 11 / 10;
        ensure!(
            enough.contains(&estimate),
            "{estimate} is not in {enough:?}"
        );
        let log = receipt.inner.logs().first().context("no log")?;
        let value = log.log_decode::<Stored>()?.inner.data.value;
        same("log of the receipt", value, U256::from(7))?;
        Ok((contract, receipt))
    }

    async fn reads(&self, contract: Address, stored: &TransactionReceipt) -> anyhow::Result<()> {
        let node = &self.provider;
        let seven = U256::from(7);
        let height = stored.block_number.context("no block")?;
        let read = self.call(contract, &storedCall {});
        let output = node.call(read.clone()).await?;
        same("call", storedCall::abi_decode_returns(&output)?, seven)?;
        let slot = node.get_storage_at(contract, U256::ZERO).await?;
        same("storage", slot, seven)?;
        let filter = Filter::new().address(contract).from_block(0_u64);
        let filter = filter.event_signature(Stored::SIGNATURE_HASH);
        let logs = node.get_logs(&filter).await?;
        let senders: Vec<_> = logs.iter().map(|log| log.transaction_hash).collect();
        same("logs", senders, vec![Some(stored.transaction_hash)])?;

        let block = node.get_block_by_number(height.into()).await?;
        let block = block.context("no block")?;
        let proof = node.get_proof(contract, vec![B256::ZERO]).number(height);
        let proof = proof.await?;
        let root = proof.account_proof.first().map(keccak256);
        same("proof", root, Some(block.header.state_root))?;
        same("proven code", proof.code_hash, keccak256(runtime()))?;
        let slot = proof.storage_proof.first().context("no slot")?;
        same("proven value", slot.value, seven)?;
        let root = slot.proof.first().map(keccak256);
        same("proof of the slot", root, Some(proof.storage_hash))?;

        let list = node.create_access_list(&read).await?.access_list;
        let expected = AccessListItem {
            address: contract,
            storage_keys: vec![B256::ZERO],
        };
        same("access list", list.0, vec![expected])?;
        let store = storeCall {
            value: U256::from(8),
        };
        let calls = [self.call(contract, &store), read];
        let payload = SimulatePayload::default().extend(SimBlock::default().extend_calls(calls));
        let simulated = node.simulate(&payload).await?;
        let last = simulated.first().and_then(|block| block.calls.last());
        let output = &last.context("no call")?.return_data;
        let value = storedCall::abi_decode_returns(output)?;
        same("simulation", value, U256::from(8))?;

        let options = GethDebugTracingOptions::call_tracer(CallConfig::default().with_log());
        let trace = node.debug_trace_transaction_call(stored.transaction_hash, options);
        let trace = trace.await?;
        same("trace", (trace.from, trace.to), (self.me, Some(contract)))?;
        same("its gas", trace.gas_used, U256::from(stored.gas_used))?;
        same("its logs", trace.logs.len(), 1)
    }

    /// Several calls in one, by the contract whose code alloy brings along.
    async fn calls_many(&self, contract: Address) -> anyhow::Result<()> {
        let code = IMulticall3::BYTECODE.clone();
        let deployed = TransactionRequest::default().with_deploy_code(code);
        let deployed = self.send(deployed).await?.contract_address;
        let input: Bytes = storedCall {}.abi_encode().into();
        let calls = self.provider.multicall();
        let calls = calls.address(deployed.context("no contract")?);
        let calls = calls
            .get_chain_id()
            .get_eth_balance(contract)
            .add_call(CallItem::<storedCall>::new(contract, input));
        let expected = (U256::from(DEV_CHAIN_ID), U256::ZERO, U256::from(7));
        same("multicall", calls.aggregate().await?, expected)
    }

    /// An account without a contract of its own uses this one (EIP-7702).
    async fn delegates(&self, contract: Address) -> anyhow::Result<()> {
        let signer = PrivateKeySigner::random();
        let authorization = Authorization {
            chain_id: U256::from(DEV_CHAIN_ID),
            address: contract,
            nonce: 0,
        };
        let signature = signer.sign_hash_sync(&authorization.signature_hash())?;
        let store = storeCall {
            value: U256::from(5),
        };
        let mut store = self.call(signer.address(), &store);
        store.authorization_list = Some(vec![authorization.into_signed(signature)]);
        let receipt = self.send(store).await?;
        same("EIP-7702", receipt.transaction_type(), TxType::Eip7702)?;
        let code = self.provider.get_code_at(signer.address()).await?;
        let designator = [&hex!("ef0100")[..], &contract[..]].concat();
        same("delegation", code, designator.into())?;
        let slot = self.provider.get_storage_at(signer.address(), U256::ZERO);
        same("its storage", slot.await?, U256::from(5))
    }

    async fn polls(&self) -> anyhow::Result<()> {
        let blocks = self.provider.watch_blocks().await?.with_poll_interval(POLL);
        let mut blocks = blocks.into_stream().flat_map(futures::stream::iter);
        let block = self.send(self.transfer(self.me, 0)).await?.block_hash;
        let block = block.context("no block")?;
        while blocks.next().await.context("no more blocks")? != block {}
        Ok(())
    }

    /// Subscriptions, which only a WebSocket has.
    async fn subscribes(&self, contract: Address) -> anyhow::Result<()> {
        let node = &self.provider;
        let filter = Filter::new().address(contract);
        let mut heads = node.subscribe_blocks().await?;
        let mut logs = node.subscribe_logs(&filter).await?;
        let mut pending = node.subscribe_pending_transactions().await?;
        let store = storeCall {
            value: U256::from(9),
        };
        let receipt = self.send(self.call(contract, &store)).await?;
        same("pending", pending.recv().await?, receipt.transaction_hash)?;
        let log = logs.recv().await?.log_decode::<Stored>()?;
        same("log", log.inner.data.value, U256::from(9))?;
        while Some(heads.recv().await?.hash) != receipt.block_hash {}
        Ok(())
    }
}

/// Runs the program from its first question on. Returns it with its contract.
async fn live(provider: DynProvider, place: usize) -> anyhow::Result<(Program, Address)> {
    provider.client().set_poll_interval(POLL);
    let program = Program {
        provider,
        me: SigningAccount::dev(place).address(),
        other: SigningAccount::dev(place + 2),
    };
    Box::pin(program.looks_around()).await?;
    Box::pin(program.sends_transactions()).await?;
    let (contract, stored) = Box::pin(program.deploys()).await?;
    Box::pin(program.reads(contract, &stored)).await?;
    Box::pin(program.calls_many(contract)).await?;
    Box::pin(program.delegates(contract)).await?;
    Box::pin(program.polls()).await?;
    Ok((program, contract))
}

/// An alloy over HTTP, with the keys of a development account.
fn over_http(url: &str, place: usize) -> anyhow::Result<DynProvider> {
    let http = axolotl_service::http_client::builder()
        .no_proxy()
        .timeout(CALL)
        .build()?;
    let provider = ProviderBuilder::new()
        .wallet(wallet(place)?)
        .connect_reqwest(http, url.parse()?);
    Ok(provider.erased())
}

fn wallet(place: usize) -> anyhow::Result<EthereumWallet> {
    let signer = PrivateKeySigner::from_bytes(&DEV_SECRETS[place].into());
    signer.map(EthereumWallet::from).ok().context("no key")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unmodified_alloy_works_over_http_and_websocket() -> anyhow::Result<()> {
    let cluster = Cluster::start(4).await?;
    let http = over_http(cluster.rpc("node1")?.url(), 0)?;
    let life = Box::pin(async {
        let (program, _) = Box::pin(live(http, 0)).await?;
        Box::pin(program.sends_signed_transactions()).await
    });
    let ended = tokio::time::timeout(START, life).await;
    ended.context("over HTTP")?.context("over HTTP")?;

    let url = cluster.rpc("node2")?.url().replacen("http", "ws", 1);
    let websocket = ProviderBuilder::new().wallet(wallet(1)?);
    let websocket = websocket.connect_ws(WsConnect::new(url)).await?;
    let life = Box::pin(async {
        let (program, contract) = Box::pin(live(websocket.erased(), 1)).await?;
        Box::pin(program.sends_signed_transactions()).await?;
        Box::pin(program.subscribes(contract)).await
    });
    let ended = tokio::time::timeout(START, life).await;
    ended.context("over WebSocket")?.context("over WebSocket")?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unmodified_alloy_works_at_the_gateway_while_each_node_is_killed() -> anyhow::Result<()>
{
    let mut cluster = Cluster::start(4).await?;
    let gateway = cluster.start_gateway().await?;
    let all_killed = Cell::new(false);
    let killing = async {
        for label in cluster.validators().await? {
            cluster.crash(&label).await?;
        }
        all_killed.set(true);
        anyhow::Ok(())
    };
    let living = async {
        while !all_killed.get() {
            Box::pin(live(over_http(gateway.url(), 0)?, 0)).await?;
        }
        anyhow::Ok(())
    };
    tokio::try_join!(Box::pin(killing), Box::pin(living))?;
    cluster.finish().await
}
