//! The ten accounts of a development chain, for tools that expect the node to sign: Remix, Hardhat, ape. Everybody has
//! their keys, so nothing is protected by keeping them from callers.

use std::{
    collections::VecDeque,
    sync::{Mutex, OnceLock, PoisonError},
    time::{Duration, Instant},
};

use alloy_consensus::{SignableTransaction, TxEnvelope};
use alloy_eips::eip2718::Encodable2718;
use alloy_primitives::{Address, Bytes, Signature, TxKind, U256};
use alloy_rpc_types_eth::TransactionRequest;
use alloy_signer::SignerSync;
use alloy_signer_local::{MnemonicBuilder, PrivateKeySigner};
use axolotl_common::genesis::DEV_ACCOUNTS;
use serde_json::{Value, json};

use crate::{
    call::{Call, Kind, Sent},
    gateway::{Gateway, request},
    relay::Route,
    reply::{Refused, Reply},
    typed_data,
};

/// The phrase from which development tools derive their accounts.
const MNEMONIC: &str = "test test test test test test test test test test test junk";
/// The account that pays for the faucet. The last one signed the first transfer of the README.
const FAUCET_ACCOUNT: usize = 8;
/// What the faucet gives, wei: 10 ether.
const FAUCET_WEI: u64 = 10_000_000_000_000_000_000;
/// Calls of the faucet within [`FAUCET_TIME`]: its account has 10,000 ether.
const FAUCET_CALLS: usize = 30;
/// Time in which so many calls are answered.
const FAUCET_TIME: Duration = Duration::from_secs(60);

/// An account that signs one transaction after the other: each has the next nonce.
#[derive(Debug)]
struct Account {
    signer: PrivateKeySigner,
    turn: tokio::sync::Mutex<()>,
}

/// The accounts, derived when one is used first.
#[derive(Debug, Default)]
pub(crate) struct Accounts {
    accounts: OnceLock<Vec<Account>>,
    given: Mutex<VecDeque<Instant>>,
}

impl Accounts {
    fn all(&self) -> &[Account] {
        self.accounts.get_or_init(|| {
            let account = |index| Account {
                signer: MnemonicBuilder::from_phrase_nth(MNEMONIC, index),
                turn: tokio::sync::Mutex::default(),
            };
            (0..DEV_ACCOUNTS.len() as u32).map(account).collect()
        })
    }

    fn get(&self, address: &Address) -> Result<&Account, Refused> {
        let mut all = self.all().iter();
        let account = all.find(|account| account.signer.address() == *address);
        account.ok_or_else(|| {
            let text =
                format!("unknown account {address}: this gateway signs for eth_accounts only");
            Refused::failed(text)
        })
    }

    /// Counts a call of the faucet; `false` when there were too many.
    fn may_give(&self, now: Instant) -> bool {
        let mut given = self.given.lock().unwrap_or_else(PoisonError::into_inner);
        given.retain(|at| now.saturating_duration_since(*at) < FAUCET_TIME);
        let may = given.len() < FAUCET_CALLS;
        if may {
            given.push_back(now);
        }
        may
    }
}

fn signature(signed: alloy_signer::Result<Signature>) -> Result<Value, Refused> {
    let signature = signed.map_err(Refused::failed)?;
    Ok(json!(Bytes::from(signature.as_bytes())))
}

impl Gateway {
    /// Answers a call that needs the key of an account.
    pub(crate) async fn use_account(&self, call: &Call) -> Reply {
        let id = call.id.as_deref();
        if &*call.method == "eth_sendTransaction" {
            return match call.params::<(TransactionRequest,)>() {
                Ok((transaction,)) => self.send_transaction(id, transaction).await,
                Err(error) => Reply::refused(id, &Refused::invalid(error)),
            };
        }
        match self.sign(call).await {
            Ok(result) => Reply::result(id, &result),
            Err(refused) => Reply::refused(id, &refused),
        }
    }

    async fn sign(&self, call: &Call) -> Result<Value, Refused> {
        match &*call.method {
            "eth_sign" => {
                let (address, message): (Address, Bytes) =
                    call.params().map_err(Refused::invalid)?;
                let account = self.accounts.get(&address)?;
                signature(account.signer.sign_message_sync(&message))
            }
            "personal_sign" => {
                let (message, address): (Bytes, Address) =
                    call.params().map_err(Refused::invalid)?;
                let account = self.accounts.get(&address)?;
                signature(account.signer.sign_message_sync(&message))
            }
            "eth_signTypedData" | "eth_signTypedData_v4" => {
                let (address, hash) = typed_data::read(call)?;
                let account = self.accounts.get(&address)?;
                signature(account.signer.sign_hash_sync(&hash))
            }
            "eth_signTransaction" => {
                let (transaction,): (TransactionRequest,) =
                    call.params().map_err(Refused::invalid)?;
                let (address, transaction) = self.complete(transaction).await?;
                let raw = sign_transaction(self.accounts.get(&address)?, transaction)?;
                Ok(json!({ "raw": raw }))
            }
            _ => {
                let all = self.accounts.all().iter();
                Ok(all.map(|account| json!(account.signer.address())).collect())
            }
        }
    }

    async fn send_transaction(&self, id: Option<&str>, transaction: TransactionRequest) -> Reply {
        let sender = transaction.from.unwrap_or_default();
        let account = match self.accounts.get(&sender) {
            Ok(account) => account,
            Err(refused) => return Reply::refused(id, &refused),
        };
        // Two calls at once must not get one nonce.
        let _turn = account.turn.lock().await;
        let signed = self.complete(transaction).await;
        let signed = signed.and_then(|(_, transaction)| sign_transaction(account, transaction));
        let raw = match signed {
            Ok(raw) => raw,
            Err(refused) => return Reply::refused(id, &refused),
        };
        let Some(sent) = Sent::read(&raw) else {
            return Reply::refused(
                id,
                &Refused::failed("the signed transaction cannot be read"),
            );
        };
        let method = "eth_sendRawTransaction";
        let params = json!([raw]);
        let call = Call {
            text: request(id.unwrap_or("null"), method, &params),
            id: id.map(Into::into),
            method: method.into(),
            params: params.to_string().into(),
            kind: Kind::Send(sent.clone()),
        };
        self.send(&call, &sent).await
    }

    /// Fills in what a transaction lacks, as wallets do. Returns its sender, too.
    async fn complete(
        &self,
        mut transaction: TransactionRequest,
    ) -> Result<(Address, TransactionRequest), Refused> {
        let from = transaction
            .from
            .ok_or_else(|| Refused::invalid("`from` is missing"))?;
        transaction.chain_id = Some(self.chain_id());
        if transaction.gas_price.is_none() && transaction.max_fee_per_gas.is_none() {
            let price: U256 = self.number("eth_gasPrice", &json!([])).await?;
            let tip: U256 = self.number("eth_maxPriorityFeePerGas", &json!([])).await?;
            // The base fee may double meanwhile.
            transaction.max_fee_per_gas = Some(price.saturating_to::<u128>().saturating_mul(2));
            transaction.max_priority_fee_per_gas = Some(tip.saturating_to());
        }
        if transaction.gas.is_none() {
            let gas = self
                .number("eth_estimateGas", &json!([transaction]))
                .await?;
            transaction.gas = Some(gas.saturating_to());
        }
        if transaction.nonce.is_none() {
            let params = json!([from, "pending"]);
            let (method, route) = ("eth_getTransactionCount", Route::Account(from));
            let nonce = self
                .ask_at(method, &params, &route, &self.nodes.shown())
                .await;
            let nonce: U256 = serde_json::from_value(nonce?).map_err(Refused::failed)?;
            transaction.nonce = Some(nonce.saturating_to());
        }
        transaction.to = transaction.to.or(Some(TxKind::Create));
        if transaction.gas_price.is_none() && transaction.max_priority_fee_per_gas.is_none() {
            transaction.max_priority_fee_per_gas = Some(0);
        }
        Ok((from, transaction))
    }

    async fn number(&self, method: &str, params: &Value) -> Result<U256, Refused> {
        let answer = self.ask(method, params).await?;
        serde_json::from_value(answer).map_err(Refused::failed)
    }

    /// `POST /faucet`: gives an account ether of a development account. Returns the hash of the transaction.
    ///
    /// # Errors
    /// Status and message.
    pub(crate) async fn give(&self, address: Address) -> Result<Value, (u16, String)> {
        if !self.has_accounts() {
            let text =
                "only a development chain has a faucet; DEV_ACCOUNTS=always opens it elsewhere";
            return Err((404, text.to_owned()));
        }
        if !self.accounts.may_give(Instant::now()) {
            let text = format!("the faucet gives {FAUCET_CALLS} times a minute; ask again later");
            return Err((429, text));
        }
        let payer = &self.accounts.all()[FAUCET_ACCOUNT];
        let transaction = TransactionRequest::default()
            .from(payer.signer.address())
            .to(address)
            .value(U256::from(FAUCET_WEI));
        let reply = self.send_transaction(Some("1"), transaction).await;
        match (reply.value(), reply.refusal()) {
            (Some(hash), _) => Ok(json!({ "hash": hash, "wei": FAUCET_WEI.to_string() })),
            (None, refusal) => {
                let why = refusal.map_or("no node answers".to_owned(), |refusal| refusal.message);
                Err((503, why))
            }
        }
    }
}

fn sign_transaction(account: &Account, request: TransactionRequest) -> Result<Bytes, Refused> {
    fn envelope<T>(signer: &PrivateKeySigner, transaction: T) -> Result<Bytes, Refused>
    where
        T: SignableTransaction<Signature>,
        TxEnvelope: From<alloy_consensus::Signed<T>>,
    {
        let signature = signer.sign_hash_sync(&transaction.signature_hash());
        let signed = transaction.into_signed(signature.map_err(Refused::failed)?);
        Ok(TxEnvelope::from(signed).encoded_2718().into())
    }
    let signer = &account.signer;
    match (request.gas_price, &request.access_list) {
        (None, _) => envelope(signer, request.build_1559().map_err(Refused::invalid)?),
        (Some(_), Some(_)) => envelope(signer, request.build_2930().map_err(Refused::invalid)?),
        (Some(_), None) => envelope(signer, request.build_legacy().map_err(Refused::invalid)?),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_accounts_are_those_of_the_development_genesis() {
        let accounts = Accounts::default();
        for (account, expected) in accounts.all().iter().zip(DEV_ACCOUNTS) {
            assert_eq!(account.signer.address().to_string(), expected);
        }
        assert!(accounts.get(&Address::ZERO).is_err());
    }

    #[test]
    fn the_faucet_is_bounded() {
        let accounts = Accounts::default();
        let start = Instant::now();
        assert!((0..FAUCET_CALLS).all(|_| accounts.may_give(start)));
        assert!(!accounts.may_give(start));
        assert!(accounts.may_give(start + FAUCET_TIME));
    }

    #[test]
    fn transactions_are_signed_in_the_form_that_their_fees_say() {
        let accounts = Accounts::default();
        let account = &accounts.all()[0];
        let request = TransactionRequest {
            to: Some(TxKind::Create),
            chain_id: Some(7777),
            nonce: Some(3),
            gas: Some(100_000),
            ..TransactionRequest::default()
        };
        let legacy = TransactionRequest {
            gas_price: Some(5),
            ..request.clone()
        };
        let dynamic = TransactionRequest {
            max_fee_per_gas: Some(5),
            max_priority_fee_per_gas: Some(1),
            ..request.clone()
        };
        for (request, first) in [(legacy, 0xf8), (dynamic, 0x02)] {
            let raw = sign_transaction(account, request).unwrap();
            assert_eq!(raw[0], first);
            let sent = Sent::read(&raw).unwrap();
            assert_eq!((sent.sender, sent.nonce), (account.signer.address(), 3));
        }
        assert!(sign_transaction(account, request).is_err());
    }
}
