//! `axolotl params` on a chain from a template, under load.

/// Takes some thirty blocks and six nodes.
mod system {
    use std::fs;

    use alloy_consensus::TxEip1559;
    use alloy_primitives::{Address, Bytes, TxKind, U256};
    use anyhow::{Context, ensure};
    use axolotl_client::{
        accounts::SigningAccount,
        json_rpc::{JsonRpcClient, RpcError},
    };
    use axolotl_common::{
        ChainParams, Height,
        genesis::{chain_config, dev_alloc},
        registry_api::{ParamsStatus, PendingRecordReport, StatusResponse},
    };
    use axolotl_ledger::permissions::PERMISSIONS_ADDRESS;
    use axolotl_tests::{
        Load, checks,
        cluster::{CALL, START},
        load::FEES,
        wait,
    };
    use serde_json::{Value, json};

    use super::super::{Machine, receipt};

    const CHAIN_ID: u64 = 4242;
    const TREASURY: Address = Address::repeat_byte(0x7e);
    const CONTRACT_BYTES: usize = 48 << 10;
    /// The account that sends the load; it is the administrator of permissions, too.
    const LOADER: usize = 0;
    /// The account that sends all else.
    const USER: usize = 5;

    struct Chain {
        machine: Machine,
        gateway: JsonRpcClient,
    }

    impl Chain {
        /// Starts a chain with the smallest blocks, one offline key, and a change delay of a second.
        async fn start() -> anyhow::Result<Self> {
            let machine = Machine::prepare()?;
            let key = machine
                .type_in("authority new-key offline.key --json")
                .await?;
            let key: Value = serde_json::from_str(&key)?;
            let template = json!({
                "config": chain_config(CHAIN_ID),
                "alloc": dev_alloc(),
                "axolotl": {
                    "offlineKeys": { "keys": [key["public_key"]], "threshold": 1 },
                    "changeDelayMs": 1_000,
                    "maxBlockBytes": 64 << 10,
                },
            });
            fs::write(
                machine.cluster.home().join("chain.json"),
                template.to_string(),
            )?;
            let (_, gateway) = machine.up(&["--genesis", "chain.json"]).await?;
            Ok(Self { machine, gateway })
        }

        async fn params(&self, line: &str) -> anyhow::Result<String> {
            self.machine
                .type_in(&format!("params {line} --data-dir chain/registry"))
                .await
        }

        /// Waits until no record waits for a block.
        async fn settled(&self) -> anyhow::Result<ParamsStatus> {
            wait::until("a block to carry the record", START, async || {
                let status: StatusResponse = self.machine.cluster.get("/status").await?;
                let params = *status.params.context("no parameters")?;
                ensure!(params.pending_record.is_none(), "{params:?}");
                Ok(params)
            })
            .await
        }

        /// Sets values that need no approval.
        async fn set(&self, values: &str) -> anyhow::Result<ChainParams> {
            self.params(&format!("set {values}")).await?;
            Ok(self.settled().await?.params_in_force)
        }

        /// Sets values that the validators refuse until the offline key approves.
        async fn set_with_approval(&self, values: &str) -> anyhow::Result<ChainParams> {
            self.params(&format!("set {values} --yes --no-wait"))
                .await?;
            let printed = self.params("show").await?;
            ensure!(printed.contains("axolotl authority approve"), "{printed}");
            let status: StatusResponse = self.machine.cluster.get("/status").await?;
            let node = &status.nodes.values().next().context("no node")?.rpc_url;
            let (epoch, record) =
                wait::until("a change that needs an approval", START, async || {
                    let changes = self
                        .machine
                        .type_in(&format!("authority changes --json --rpc {node}"))
                        .await?;
                    let changes: Vec<PendingRecordReport> = serde_json::from_str(&changes)?;
                    let change = changes.last().context("none")?;
                    let code = change
                        .reason_not_voting_yet
                        .as_ref()
                        .map(|why| why.code.as_str());
                    ensure!(
                        change.params_change.is_some() && code == Some("approval_needed"),
                        "{change:?}"
                    );
                    Ok((change.epoch, change.record_hash))
                })
                .await?;
            let approve = format!("authority approve {epoch} --record {record} --key");
            ensure!(printed.contains(&approve), "{printed}");
            let other = format!(
                "authority approve {epoch} --record 0x{:064} --key offline.key --rpc {node}",
                0
            );
            self.machine
                .refuses(&other, "is pending with record")
                .await?;
            let approve = format!("{approve} offline.key --rpc {node}");
            self.machine.type_in(&approve).await?;
            Ok(self.settled().await?.params_in_force)
        }

        /// Sends a transaction of [`USER`], and returns its receipt.
        async fn send(&self, to: TxKind, input: Vec<u8>, max_fee: u128) -> anyhow::Result<Value> {
            let account = SigningAccount::dev(USER);
            let signed = account.sign(TxEip1559 {
                chain_id: CHAIN_ID,
                nonce: self.gateway.nonce(account.address()).await?,
                gas_limit: 12_000_000,
                max_fee_per_gas: max_fee,
                to,
                input: input.into(),
                ..TxEip1559::default()
            });
            self.gateway.send_raw(&signed.raw).await?;
            receipt(&self.gateway, signed.hash).await?;
            let found = self
                .gateway
                .by_hash("eth_getTransactionReceipt", signed.hash)
                .await?;
            found.context("no receipt")
        }

        async fn refuses(
            &self,
            to: TxKind,
            input: Vec<u8>,
            max_fee: u128,
            reason: &str,
        ) -> anyhow::Result<()> {
            let sent = self.send(to, input, max_fee).await;
            ensure!(
                sent.as_ref()
                    .is_err_and(|error| error.to_string().contains(reason)),
                "{reason}: {sent:?}"
            );
            Ok(())
        }

        /// Sends large transactions until a block holds more than gossip would carry by the limit of the genesis.
        async fn decide_large_block(&self) -> anyhow::Result<()> {
            let account = SigningAccount::dev(USER);
            wait::until("a block of 1.5 MiB", START, async || {
                let first = self.gateway.nonce(account.address()).await?;
                let mut hashes = Vec::new();
                // Behind a gap until the last one comes.
                for nonce in (first..first + 4).rev() {
                    let signed = account.sign(TxEip1559 {
                        chain_id: CHAIN_ID,
                        nonce,
                        gas_limit: 5_000_000,
                        to: TxKind::Call(TREASURY),
                        input: vec![0; 450_000].into(),
                        ..TxEip1559::default()
                    });
                    if let Err(error) = self.gateway.send_raw(&signed.raw).await {
                        // An attempt that broke off has left its transactions behind the gap.
                        let is_known = matches!(&error, RpcError::Refused { reason, .. }
                            if reason.as_deref() == Some("already_known"));
                        ensure!(is_known, "{error}");
                    }
                    hashes.push(signed.hash);
                }
                receipt(&self.gateway, hashes[0]).await?;
                let last = self
                    .gateway
                    .by_hash("eth_getTransactionReceipt", hashes[0])
                    .await?;
                let block =
                    header(&self.gateway, &last.context("no receipt")?["blockNumber"]).await?;
                let size: U256 = serde_json::from_value(block["size"].clone())?;
                ensure!(size > U256::from(3 << 19), "{size} bytes");
                Ok(())
            })
            .await
        }

        /// Starts an observer that syncs in this way; returns it, and the oldest state that it has.
        async fn join(
            &mut self,
            sync: &str,
            height: u64,
        ) -> anyhow::Result<(JsonRpcClient, Height)> {
            let cluster = &mut self.machine.cluster;
            let mut node = cluster.hand(sync)?;
            let token = self.machine.home.join("registry/join_token");
            node.env
                .push(("JOIN_TOKEN_FILE".to_owned(), token.display().to_string()));
            let settings = [("NODE_ID", sync), ("SYNC", sync), ("ROLE", "observer")];
            node.env
                .extend(settings.map(|(name, value)| (name.to_owned(), value.to_owned())));
            cluster.start_hand(&node)?;
            let url = format!("http://127.0.0.1:{}/status", node.http);
            let oldest = wait::until(&format!("a node to join by {sync}"), START, async || {
                let status = cluster.own_status_at(&url).await?;
                ensure!(status.height.0 >= height, "{status:?}");
                Ok(status.oldest_state_height)
            })
            .await?;
            Ok((
                JsonRpcClient::new(&format!("http://127.0.0.1:{}", node.rpc), CALL)?,
                oldest,
            ))
        }
    }

    /// Returns init code that holds a contract of [`CONTRACT_BYTES`].
    fn init_code() -> Vec<u8> {
        // PUSH2 size, DUP1, PUSH1 10, PUSH0, CODECOPY, PUSH0, RETURN
        let [high, low] = (CONTRACT_BYTES as u16).to_be_bytes();
        let mut code = vec![0x61, high, low, 0x80, 0x60, 10, 0x5f, 0x39, 0x5f, 0xf3];
        code.resize(code.len() + CONTRACT_BYTES, 0x5b);
        code
    }

    async fn header(node: &JsonRpcClient, height: &Value) -> anyhow::Result<Value> {
        Ok(node
            .call("eth_getBlockByNumber", json!([height, false]))
            .await?)
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn every_parameter_changes_under_load_and_joiners_reach_the_same_root()
    -> anyhow::Result<()> {
        let mut chain = Chain::start().await?;
        let gateway = chain.gateway.clone();
        let load = Load::start(std::slice::from_ref(&gateway), 1).await?;
        let (to, fee) = (TxKind::Call(Address::repeat_byte(1)), FEES.max_fee_per_gas);
        let too_much = "params set gas-limit=20000000000 --data-dir chain/registry";
        chain.machine.refuses(too_much, "no node can store").await?;

        // Sizes, intervals and free gas. The block of the large transaction is above the first limit.
        let early = chain.send(to, Vec::new(), fee).await?["blockNumber"].clone();
        chain
            .refuses(TxKind::Create, init_code(), fee, "max initcode size")
            .await?;
        chain
            .refuses(to, vec![0; 200_000], fee, "oversized data")
            .await?;
        chain.refuses(to, Vec::new(), 0, "underpriced").await?;
        chain.set("gas-limit=30000000 max-block-bytes=128k").await?;
        let printed = chain.params("show").await?;
        ensure!(printed.contains("warning: gas-limit=30000000"), "{printed}");
        let values = "max-block-bytes=4m max-transaction-bytes=480k max-code-bytes=48k base-fee-floor=0 \
                      min-block-interval=100ms empty-block-interval=1s";
        ensure!(chain.set(values).await?.empty_block_interval_ms == 1_000);
        load.wait_for_more(2, START).await?;
        let deployed = chain.send(TxKind::Create, init_code(), 0).await?;
        let code = gateway
            .call(
                "eth_getCode",
                json!([deployed["contractAddress"], "latest"]),
            )
            .await?;
        ensure!(serde_json::from_value::<Bytes>(code)?.len() == CONTRACT_BYTES);
        let late = chain.send(to, vec![0; 200_000], 0).await?["blockNumber"].clone();
        for (height, gas_limit, base_fee, creates) in [
            (&early, 20_400_000, 1_000_000_000, false),
            (&late, 30_000_000, 0, true),
        ] {
            let block = header(&gateway, height).await?;
            let expected = json!([U256::from(gas_limit), U256::from(base_fee)]);
            ensure!(
                json!([block["gasLimit"], block["baseFeePerGas"]]) == expected,
                "{block}"
            );
            let history = gateway
                .call("eth_feeHistory", json!(["0x1", height]))
                .await?;
            ensure!(history["baseFeePerGas"][1] == expected[1], "{history}");
            let create = json!([{ "input": Bytes::from(init_code()) }, height]);
            let called = gateway.call("eth_call", create).await;
            ensure!(called.is_ok() == creates, "a call at {height}");
        }

        chain.decide_large_block().await?;

        // Under load the template's pace would make these blocks within a second.
        chain.set("min-block-interval=1s").await?;
        let first = gateway.block_number().await? + 2;
        load.wait_for_more(6, START).await?;
        checks::reach(&gateway, first + 4).await?;
        let mut times = Vec::new();
        for height in [first, first + 4] {
            let block = header(&gateway, &json!(U256::from(height))).await?;
            times.push(serde_json::from_value::<U256>(block["timestamp"].clone())?);
        }
        ensure!(times[1] - times[0] >= U256::from(3), "{times:?}");
        chain.set("min-block-interval=100ms").await?;

        // A change for a later height, and its cancellation.
        chain.params("set gas-limit=1000000 --at 1000000").await?;
        ensure!(chain.settled().await?.scheduled_params.is_some());
        let shown = chain.machine.type_in("status").await?;
        ensure!(
            shown.contains("Parameters from height 1000000: gas-limit=1000000\n"),
            "{shown}"
        );
        chain.params("cancel").await?;
        ensure!(chain.settled().await?.scheduled_params.is_none());

        // Fees again, their recipient, a reward and permissions.
        let administrator = SigningAccount::dev(LOADER).address();
        let values = format!(
            "base-fee-floor=2gwei fee-recipient={TREASURY} block-reward=1ether permissions={administrator}"
        );
        let params = chain.set_with_approval(&values).await?;
        let permitted = Height(gateway.block_number().await?);
        load.wait_for_more(4, START).await?;
        chain
            .refuses(to, Vec::new(), fee, "sender not permitted")
            .await?;
        ensure!(header(&gateway, &json!("latest")).await?["miner"] == json!(TREASURY));
        let earned = gateway.balance(TREASURY).await?;
        let ether = U256::from(params.block_reward.0);
        ensure!(earned > ether && earned % ether > U256::ZERO, "{earned}");
        let contract = gateway
            .call("eth_getCode", json!([PERMISSIONS_ADDRESS, "latest"]))
            .await?;
        ensure!(contract != "0x");

        // Nodes write a checkpoint when they stop, so the state that is copied has all changes.
        let mut acknowledged = load.stop().await?;
        let height = gateway.block_number().await?;
        chain.machine.type_in("down").await?;
        let (_, gateway) = chain.machine.up(&[]).await?;
        let load = Load::start(std::slice::from_ref(&gateway), 1).await?;
        let (replayed, oldest) = chain.join("full", height).await?;
        ensure!(oldest == Height(0), "it has states from {oldest} on");
        let (copied, oldest) = chain.join("snapshot", height).await?;
        ensure!(oldest >= permitted, "it has states from {oldest} on");
        load.wait_for_more(2, START).await?;
        acknowledged.extend(load.stop().await?);
        let nodes = [gateway, replayed, copied];
        checks::all_present(&nodes, &acknowledged).await?;
        // Equal blocks have equal state roots, and each node has executed the last ones.
        checks::same_chain(&nodes).await?;
        for node in &nodes {
            let config = node.call("eth_config", json!([])).await?;
            ensure!(
                config["axolotlParams"] == json!({ "in_force": params }),
                "{config}"
            );
        }
        let trace = json!([deployed["transactionHash"], { "tracer": "callTracer" }]);
        let trace = nodes[1].call("debug_traceTransaction", trace).await?;
        ensure!(trace["error"].is_null() && trace["gasUsed"] == deployed["gasUsed"]);
        chain.machine.type_in("down --wipe --yes").await?;
        chain.machine.cluster.finish().await
    }
}
