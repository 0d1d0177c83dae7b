//! The signature limit: how many transactions per second the machine could check if it did nothing
//! else. Every validator checks the signature of every transaction once, so no chain whose
//! validators share this machine can be faster. Unlike a rate, a ratio to this limit can be
//! compared between machines.

use std::time::{Duration, Instant};

use alloy_consensus::{TxEnvelope, transaction::SignerRecoverable};
use alloy_eips::eip2718::Decodable2718;
use alloy_primitives::U256;
use anyhow::Context;
use axolotl_client::accounts::{DEV_SECRETS, Eip1559Fees, SigningAccount};
use serde::Serialize;

/// Time of the measurement.
const MEASUREMENT_DURATION: Duration = Duration::from_millis(500);

/// The signature limit of this machine.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub struct SignatureLimit {
    /// Senders that all cores together recover per second.
    pub recoveries_per_s: f64,
    /// Nodes that share these cores; 1 when none is known to run here.
    #[serde(rename = "nodes")]
    pub nodes_sharing_cores: usize,
    /// Transactions per second that each of these nodes can check.
    #[serde(rename = "transactions_per_s")]
    pub transactions_per_s_per_node: f64,
}

impl SignatureLimit {
    /// Measures the limit of a machine that runs `nodes` nodes. Uses all cores for half a second.
    ///
    /// # Errors
    /// When the measuring thread ends early.
    pub(super) async fn measure(nodes: usize) -> anyhow::Result<Self> {
        let measured = tokio::task::spawn_blocking(recoveries_per_s).await;
        let recoveries_per_s = measured.context("the signature benchmark exited early")?;
        let nodes = nodes.max(1);
        Ok(Self {
            recoveries_per_s,
            nodes_sharing_cores: nodes,
            transactions_per_s_per_node: recoveries_per_s / nodes as f64,
        })
    }
}

fn recoveries_per_s() -> f64 {
    let signed: Vec<TxEnvelope> = (0..DEV_SECRETS.len())
        .filter_map(|index| {
            let account = SigningAccount::dev(index);
            let fees = Eip1559Fees {
                max_fee_per_gas: 1,
                max_priority_fee_per_gas: 1,
            };
            let signed = account.transfer(1, 0, account.address(), U256::ONE, fees);
            TxEnvelope::decode_2718_exact(&signed.raw).ok()
        })
        .collect();

    let started = Instant::now();
    let recover = || {
        let mut count = 0_usize;
        while started.elapsed() < MEASUREMENT_DURATION {
            count += signed
                .iter()
                .filter(|tx| tx.recover_signer().is_ok())
                .count();
        }
        count
    };

    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let count: usize = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..cores).map(|_| scope.spawn(recover)).collect();
        threads
            .into_iter()
            .filter_map(|thread| thread.join().ok())
            .sum()
    });
    count as f64 / started.elapsed().as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_throughput_limit_is_the_machines_signature_recovery_rate_divided_by_the_node_count()
     {
        let limit = SignatureLimit::measure(4).await.unwrap();
        assert!(limit.recoveries_per_s > 100.0, "{limit:?}");
        let shared = 4.0 * limit.transactions_per_s_per_node;
        assert!(
            (shared / limit.recoveries_per_s - 1.0).abs() < 1e-9,
            "{limit:?}"
        );
        assert_eq!(
            SignatureLimit::measure(0)
                .await
                .unwrap()
                .nodes_sharing_cores,
            1
        );
    }
}
