//! An application's account. It is funded after the genesis, so a node knows it only once it has
//! caught up.

use alloy_consensus::TxEip1559;
use alloy_primitives::{Address, B256, TxKind, U256, hex, utils::Unit};
use anyhow::Context;
use axolotl_client::{
    accounts::{Eip1559Fees, SignedTransaction, SigningAccount},
    fees,
    json_rpc::JsonRpcClient,
};
use serde_json::{Value, json};

use crate::{cluster::START, load::FEES, wait};

/// Code that reverts with its call data.
pub const REVERTS: &[u8] = &hex!("365f5f37365ffd");
/// `Error("sold out")`.
pub const SOLD_OUT: &[u8] = &hex!(
    "08c379a0"
    "0000000000000000000000000000000000000000000000000000000000000020"
    "0000000000000000000000000000000000000000000000000000000000000008"
    "736f6c64206f7574000000000000000000000000000000000000000000000000"
);

/// An account with a client.
#[derive(Debug)]
pub struct Application {
    /// The client through which transactions are sent.
    pub rpc: JsonRpcClient,
    /// The account that signs the transactions.
    pub account: SigningAccount,
    chain_id: u64,
}

impl Application {
    /// Creates an account with 100 ether from the first development account.
    ///
    /// # Errors
    /// When the transfer does not become final.
    pub async fn funded(rpc: &JsonRpcClient) -> anyhow::Result<Self> {
        let funder = SigningAccount::dev(0);
        let account = SigningAccount::random();
        let chain_id = rpc.chain_id().await?;

        let nonce = rpc.pending_nonce(funder.address()).await?;
        let amount = Unit::ETHER.wei() * U256::from(100);
        let funding = funder.transfer(chain_id, nonce, account.address(), amount, FEES);
        let application = Self {
            rpc: rpc.clone(),
            account,
            chain_id,
        };
        application.finalise(&funding).await?;
        Ok(application)
    }

    /// Signs a transaction without value.
    pub fn sign(
        &self,
        nonce: u64,
        to: TxKind,
        input: &[u8],
        gas_limit: u64,
        fees: Eip1559Fees,
    ) -> SignedTransaction {
        self.account.sign(TxEip1559 {
            chain_id: self.chain_id,
            nonce,
            gas_limit,
            max_fee_per_gas: fees.max_fee_per_gas,
            max_priority_fee_per_gas: fees.max_priority_fee_per_gas,
            to,
            input: input.to_vec().into(),
            ..TxEip1559::default()
        })
    }

    /// Signs a transfer to itself.
    pub fn transfer(&self, nonce: u64, fees: Eip1559Fees) -> SignedTransaction {
        self.account.transfer(
            self.chain_id,
            nonce,
            self.account.address(),
            U256::ZERO,
            fees,
        )
    }

    /// Waits for a receipt, of a success or a failure.
    ///
    /// # Errors
    /// When none comes.
    pub async fn receipt(&self, hash: B256) -> anyhow::Result<Value> {
        wait::until(&format!("the receipt of {hash}"), START, async || {
            self.rpc
                .by_hash("eth_getTransactionReceipt", hash)
                .await?
                .context("none yet")
        })
        .await
    }

    /// Sends a transaction once, and returns its receipt.
    ///
    /// # Errors
    /// When it is refused, or no receipt comes.
    pub async fn finalise(&self, signed: &SignedTransaction) -> anyhow::Result<Value> {
        self.rpc.send_raw(&signed.raw).await?;
        self.receipt(signed.hash).await
    }

    /// Sends with the next nonce and the suggested fees, and returns the receipt.
    ///
    /// # Errors
    /// As [`Self::finalise`].
    pub async fn send(&self, to: TxKind, input: &[u8], gas: u64) -> anyhow::Result<Value> {
        let nonce = self.rpc.pending_nonce(self.account.address()).await?;
        self.finalise(&self.sign(nonce, to, input, gas, fees::suggest(&self.rpc).await?))
            .await
    }

    /// Deploys a contract of at most 255 bytes.
    ///
    /// # Errors
    /// As [`Self::finalise`].
    pub async fn deploy(&self, code: &[u8]) -> anyhow::Result<Address> {
        // The init code pushes the length, then copies and returns the code that follows it.
        let creation = [
            &[0x60, u8::try_from(code.len())?][..],
            &hex!("8060095f395ff3"),
            code,
        ]
        .concat();
        let receipt = self.send(TxKind::Create, &creation, 200_000).await?;
        Ok(serde_json::from_value(receipt["contractAddress"].clone())?)
    }

    /// Returns the description of a call from this account.
    pub fn call_to(&self, to: Address) -> Value {
        json!({ "from": self.account.address(), "to": to })
    }
}
