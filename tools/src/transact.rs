//! Signs one transaction, sends it, and waits for its final receipt, for `send` and `contract`.
//!
//! The node never sees a key. Everything that can be checked without the key is checked before the
//! password is read.
//!
//! Two terms are kept apart. A transaction is *accepted* once a node has returned its hash: that
//! node keeps it in its pool and its journal. It is *acknowledged* once its receipt was seen: a
//! quorum keeps it on disk.

use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

use alloy_consensus::TxEip1559;
use alloy_json_abi::JsonAbi;
use alloy_primitives::{Address, B256, Bytes, TxKind, U256};
use alloy_rpc_types_eth::TransactionRequest;
use anyhow::{Context, bail};
use axolotl_client::{
    accounts::{DEV_SECRETS, Eip1559Fees, SigningAccount},
    fees,
    json_rpc::{JsonRpcClient, RpcError},
    options::{self, OutputArgs, RpcArgs, WalletArgs, advise},
    output,
    password::PasswordArgs,
    table,
    wallet::{self, KeystoreFile, Wallet},
};
use axolotl_ledger::amount::{ether, gwei};
use axolotl_service::user_file;
use axolotl_userfile::time::format_duration;
use clap::Args;
use serde_json::{Value, json};

use crate::{abi::explain, tx};

/// Interval at which the receipt is requested.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// How long an unreachable node is still asked for the receipt. The transaction is already on its
/// way, and the node may only be restarting.
const UNREACHABLE_NODE_TIMEOUT: Duration = Duration::from_secs(15);

/// How a transaction is signed and sent.
#[derive(Args, Clone, Debug)]
pub struct TransactArgs {
    /// Send from development account N, 0 to 9; only on a chain that funds them.
    #[arg(long = "dev", value_name = "N", value_parser = clap::value_parser!(u8).range(0..10))]
    #[arg(id = "dev")]
    pub dev_account_index: Option<u8>,
    /// Gas limit; by default what the node estimates.
    #[arg(long, value_name = "GAS", value_parser = user_file::value::number)]
    gas: Option<u64>,
    /// Nonce; by default the next one, counting pending transactions.
    #[arg(long, value_name = "N", value_parser = user_file::value::number)]
    nonce: Option<u64>,
    /// Do not wait for the receipt.
    #[arg(long)]
    no_wait: bool,
    /// Timeout for the receipt.
    #[arg(long = "timeout", default_value = "60s", value_parser = options::parse_duration, value_name = "TIME")]
    #[arg(id = "timeout")]
    receipt_timeout: Duration,
    #[command(flatten)]
    pub(super) rpc: RpcArgs,
    #[command(flatten)]
    wallet: WalletArgs,
    #[command(flatten)]
    password: PasswordArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// The account that signs a transaction.
pub(super) enum TransactionSigner {
    /// The development account with this index.
    Dev(u8),
    Wallet(Box<KeystoreFile>, Address),
}

impl TransactionSigner {
    /// Returns the account of the wallet with this name or address.
    pub(super) fn of_wallet(args: &TransactArgs, name: &str) -> anyhow::Result<Self> {
        let entry = args.open_wallet()?.find(name)?;
        let address = entry.keystore.address().with_context(|| {
            format!("{} names no address; import it again", entry.path.display())
        })?;
        Ok(Self::Wallet(Box::new(entry), address))
    }

    fn address(&self) -> Address {
        match self {
            Self::Dev(index) => SigningAccount::dev((*index).into()).address(),
            Self::Wallet(_, address) => *address,
        }
    }
}

/// What a transaction does.
pub(super) struct TransactionIntent<'a> {
    pub(super) to: TxKind,
    pub(super) amount: U256,
    pub(super) data: Bytes,
    /// Defines the custom errors with which the transaction may revert.
    pub(super) error_abi: Option<&'a JsonAbi>,
}

impl TransactArgs {
    pub(super) fn open_wallet(&self) -> anyhow::Result<Wallet> {
        Wallet::new(self.wallet.wallet_dir.as_deref())
    }
}

/// Sends a transaction. The exit code is 1 when it is final and failed, or not final in time.
///
/// # Errors
/// When the transaction cannot be sent; the message says what to do.
pub(super) async fn transact(
    node: JsonRpcClient,
    args: &TransactArgs,
    sender: &TransactionSigner,
    act: TransactionIntent<'_>,
) -> anyhow::Result<ExitCode> {
    let chain_id = node.chain_id().await.map_err(advise)?;
    let to = act.to;
    let amount = act.amount;
    let abi = act.error_abi;
    let transaction = prepare(args, &node, chain_id, sender, act).await?;

    let account = match sender {
        TransactionSigner::Dev(index) => SigningAccount::dev((*index).into()),
        TransactionSigner::Wallet(entry, _) => wallet::unlock(entry, &args.password)?,
    };
    let nonce = transaction.nonce;
    let signed = account.sign(transaction);
    node.send_raw(&signed.raw)
        .await
        .map_err(|error| describe_send_error(error, signed.hash))?;

    let mut facts = vec![
        ("Transaction", signed.hash.to_string()),
        ("From", sender.address().to_string()),
        (
            "To",
            to.to()
                .map_or("a new contract".to_owned(), ToString::to_string),
        ),
        ("Amount", format!("{} ether", ether(amount))),
    ];
    let mut document = json!({
        "hash": signed.hash,
        "from": sender.address().to_string(),
        "to": to.to().map(ToString::to_string),
        "wei": amount.to_string(),
        "nonce": nonce,
        "chain_id": chain_id,
        "status": "accepted",
        "receipt": Value::Null,
    });

    if args.no_wait {
        facts.push((
            "Status",
            format!("accepted; look with `axolotl tx {}`", signed.hash),
        ));
        show(&args.output, &facts, &document)?;
        return Ok(ExitCode::SUCCESS);
    }

    let Some(receipt) = await_receipt(&node, signed.hash, args.receipt_timeout).await? else {
        facts.push(("Status", "accepted, no receipt yet".to_owned()));
        show(&args.output, &facts, &document)?;
        bail!(
            "no receipt after {}: is the chain making blocks (`axolotl status`)? {}",
            format_duration(args.receipt_timeout),
            describe_accepted(&node.redacted_url(), signed.hash, nonce)
        );
    };

    let has_succeeded = receipt["status"] == "0x1";
    document["status"] = json!(if has_succeeded { "final" } else { "failed" });
    let lines = tx::receipt_rows(&receipt);
    facts.extend(
        lines.with_context(|| format!("{} gave no receipt: {receipt}", node.redacted_url()))?,
    );
    if let Some(failure) = tx::failure(&node, &receipt, abi).await {
        document["failure"] = json!(failure);
        facts.push(("Reason", failure));
    }
    document["receipt"] = receipt;

    show(&args.output, &facts, &document)?;
    Ok(if has_succeeded {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn show(output: &OutputArgs, facts: &[(&str, String)], document: &Value) -> anyhow::Result<()> {
    if output.json {
        output::print_json(document)
    } else {
        output::print(&table::key_value_lines(facts))
    }
}

/// Builds the unsigned transaction, and makes every check that does not need the key.
async fn prepare(
    args: &TransactArgs,
    node: &JsonRpcClient,
    chain_id: u64,
    sender: &TransactionSigner,
    act: TransactionIntent<'_>,
) -> anyhow::Result<TxEip1559> {
    let from = sender.address();
    let TransactionIntent {
        to,
        amount,
        data,
        error_abi: abi,
    } = act;

    let balance = node.balance(from).await.map_err(advise)?;
    let next_nonce = node.pending_nonce(from).await.map_err(advise)?;
    if let TransactionSigner::Dev(index) = sender
        && balance.is_zero()
        && next_nonce == 0
    {
        bail!(
            "chain {chain_id} does not fund the development accounts: account {index} ({from}) was \
             never used there. Send from an account of your wallet."
        );
    }

    let Eip1559Fees {
        max_fee_per_gas: max_fee,
        max_priority_fee_per_gas: tip,
    } = fees::suggest(node).await.map_err(advise)?;
    let insufficient_funds = |cost: Option<U256>| {
        let has = ether(balance);
        let sends = ether(amount);
        let fee = cost.map_or("a fee".to_owned(), |cost| {
            let price = gwei(U256::from(max_fee));
            format!(
                "a fee of up to {} ether ({price} gwei per gas)",
                ether(cost)
            )
        });
        let who = match sender {
            TransactionSigner::Dev(index) => format!("development account {index}"),
            TransactionSigner::Wallet(entry, _) => entry.account_name.clone(),
        };
        anyhow::anyhow!(
            "insufficient funds: {who} ({from}) has {has} ether, and {sends} ether are to be sent \
             with {fee}. Send less, or fund the account first."
        )
    };

    // Check the amount before estimating gas: the estimate would fail too, with another message.
    if amount > balance {
        return Err(insufficient_funds(None));
    }

    let gas_limit = match args.gas {
        Some(gas) => gas,
        None => {
            let mut call = TransactionRequest::default()
                .from(from)
                .value(amount)
                .input(data.clone().into());
            call.to = to.to().map(|to| TxKind::Call(*to));
            node.estimate_gas(call).await.map_err(|error| match error {
                RpcError::Refused { .. } => anyhow::anyhow!(
                    "the transaction would fail: {}. To send it anyway, pass --gas.",
                    explain(error, abi)
                ),
                other => advise(other),
            })?
        }
    };
    let cost = U256::from(gas_limit).saturating_mul(U256::from(max_fee));
    if amount.saturating_add(cost) > balance {
        return Err(insufficient_funds(Some(cost)));
    }

    Ok(TxEip1559 {
        chain_id,
        nonce: args.nonce.unwrap_or(next_nonce),
        gas_limit,
        max_fee_per_gas: max_fee,
        max_priority_fee_per_gas: tip,
        to,
        value: amount,
        input: data,
        ..TxEip1559::default()
    })
}

/// Describes why sending failed, and what to do about it.
fn describe_send_error(error: RpcError, hash: B256) -> anyhow::Error {
    let RpcError::Refused {
        message, reason, ..
    } = &error
    else {
        return advise(error).context(format!("transaction {hash} may not have been sent"));
    };

    let hint = match reason.as_deref().unwrap_or_default() {
        "journal" | "set_aside" => "another node may accept it: specify one with --rpc",
        "nonce_too_low" => {
            "that nonce is already used; omit --nonce, or send again if another program sent at the \
             same time"
        }
        "already_known" => {
            "the very same transaction waits in the pool; look with `axolotl tx HASH`"
        }
        "replacement_underpriced" => {
            "another transaction with this nonce is pending in the pool; omit --nonce"
        }
        "insufficient_funds" | "overdraft" => {
            "transactions of this account that wait in the pool count too; wait for them, or send less"
        }
        "intrinsic_gas" | "floor_data_gas" | "exceeds_block_gas_limit" | "gas_limit_too_high" => {
            "check --gas, or omit it"
        }
        _ => "nothing was sent",
    };
    anyhow::anyhow!("the node refused the transaction: {message} ({hint})")
}

/// Describes the state of a transaction without a receipt, and what may still happen to it.
fn describe_accepted(url: &str, hash: B256, nonce: u64) -> String {
    format!(
        "The transaction is accepted, not acknowledged: the node at {url} keeps it in its pool and its \
         journal, also when it is restarted. It is lost if that node's disk or machine fails before a \
         block takes it, or if the pool drops it (its account cannot pay for it any more, or \
         transactions that pay more fill the pool). Ask again with `axolotl tx {hash}`. Sending once \
         more would be a second transaction; with `--nonce {nonce}` only one of the two can be in a \
         block"
    )
}

/// Polls for the receipt of a transaction. Returns `None` if there is none within `timeout`.
async fn await_receipt(
    node: &JsonRpcClient,
    hash: B256,
    timeout: Duration,
) -> anyhow::Result<Option<Value>> {
    let spinner = output::spinner("waiting for the final receipt");
    let deadline = Instant::now() + timeout;
    let mut last_answer_at = Instant::now();

    let receipt = loop {
        match node.by_hash("eth_getTransactionReceipt", hash).await {
            Ok(Some(receipt)) => break Some(receipt),
            Ok(None) => last_answer_at = Instant::now(),
            Err(RpcError::Unreachable { .. })
                if last_answer_at.elapsed() < UNREACHABLE_NODE_TIMEOUT => {}
            Err(error) => {
                spinner.finish_and_clear();
                let context = format!("transaction {hash} is accepted; its receipt is not known");
                return Err(advise(error).context(context));
            }
        }
        if Instant::now() >= deadline {
            break None;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };

    spinner.finish_and_clear();
    Ok(receipt)
}

const _: () = assert!(DEV_SECRETS.len() == 10, "--dev takes 0 to 9");
