//! A burst needs no retry. Overload causes refusals, but no failover and no loss.

pub(super) mod fairness;

use std::time::Duration;

use alloy_primitives::U256;
use anyhow::{bail, ensure};
use axolotl_client::{
    accounts::SigningAccount,
    json_rpc::{JsonRpcClient, RpcError},
};
use axolotl_tests::{Cluster, checks, load::FEES, wait};
use futures::{StreamExt, TryStreamExt, stream};
use serde_json::{Value, json};

const DEADLINE: Duration = Duration::from_mins(2);
const CONNECTIONS: usize = 256;
const SENDERS: usize = 10;

/// The development accounts as clients of a gateway.
struct Senders {
    gateway: JsonRpcClient,
    chain_id: u64,
    nonces: [u64; SENDERS],
}

impl Senders {
    /// Signs `count` transfers, by the first `senders` accounts in turn.
    fn sign(&mut self, senders: usize, count: usize) -> Vec<Value> {
        let accounts: Vec<_> = (0..senders).map(SigningAccount::dev).collect();
        let sign = |from: usize| {
            let (account, nonce) = (&accounts[from], self.nonces[from]);
            self.nonces[from] += 1;
            let signed =
                account.transfer(self.chain_id, nonce, account.address(), U256::ZERO, FEES);
            json!([signed.raw])
        };
        (0..senders).cycle().take(count).map(sign).collect()
    }

    /// Sends transfers concurrently, and returns those refused as `full`. Any other refusal is an error.
    async fn send(&self, transfers: &[Value], batch: usize) -> anyhow::Result<Vec<Value>> {
        let method = "eth_sendRawTransaction";
        let requests = transfers.chunks(batch).map(|chunk| async move {
            match chunk {
                [one] => Ok(vec![self.gateway.call(method, one.clone()).await]),
                _ => self.gateway.batch(method, chunk).await,
            }
        });
        let answers: Vec<_> = stream::iter(requests)
            .buffered(CONNECTIONS)
            .try_concat()
            .await?;
        let mut refused = Vec::new();
        for (transfer, answer) in transfers.iter().zip(answers) {
            match answer {
                Ok(_) => {}
                Err(RpcError::Refused {
                    reason: Some(reason),
                    message,
                    ..
                }) if reason == "full" => {
                    ensure!(message == "txpool is full", "{message}");
                    refused.push(transfer.clone());
                }
                Err(error) => bail!("refused for another reason: {error}"),
            }
        }
        Ok(refused)
    }

    async fn all_mined(&self) -> anyhow::Result<()> {
        wait::until("all transfers to be mined", DEADLINE, async || {
            for (from, signed) in self.nonces.into_iter().enumerate() {
                let mined = self
                    .gateway
                    .nonce(SigningAccount::dev(from).address())
                    .await?;
                ensure!(mined == signed, "sender {from}: {mined} of {signed}");
            }
            Ok(())
        })
        .await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bursts_pass_and_overload_is_refused_without_failover_or_loss() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(4).await?;
    let url = cluster.start_gateway().await?.url().to_owned();
    let gateway = JsonRpcClient::new(&url, DEADLINE)?;
    let mut senders = Senders {
        chain_id: gateway.chain_id().await?,
        gateway,
        nonces: [0; SENDERS],
    };
    for (accounts, batch) in [(1, 1), (1, 1_000), (SENDERS, 1), (SENDERS, 8)] {
        let burst = senders.sign(accounts, 2_000);
        let refused = senders.send(&burst, batch).await?.len();
        ensure!(
            refused == 0,
            "{refused} refused from {accounts} senders in batches of {batch}"
        );
        senders.all_mined().await?;
        // The gateway allows the next burst after an idle second.
        wait::span(Duration::from_secs(2)).await;
    }

    let flood = senders.sign(SENDERS, CONNECTIONS * 64);
    let mut refused = senders.send(&flood, 64).await?;
    ensure!(
        (1..=flood.len() - 2_000).contains(&refused.len()),
        "{} refused",
        refused.len()
    );
    // Only refused transfers are sent again, so a lost one would leave a gap for ever.
    let resend = async {
        while !refused.is_empty() {
            let later = refused.split_off(refused.len().min(500));
            refused = senders.send(&refused, 500).await?;
            if !refused.is_empty() {
                // A client's back-off.
                wait::span(Duration::from_millis(200)).await;
            }
            refused.extend(later);
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(DEADLINE, resend).await??;
    senders.all_mined().await?;

    let failovers = cluster
        .metric_at(
            url.trim_end_matches('/'),
            "axolotl_gateway_lost_nodes_total",
        )
        .await?;
    ensure!(failovers == 0, "{failovers} failovers");
    checks::same_chain(&cluster.rpcs()?).await?;
    cluster.finish().await
}
