//! `axolotl send`: sends ether or call data ([`crate::transact`]).

use std::process::ExitCode;

use alloy_primitives::{Bytes, TxKind};
use axolotl_client::{output::UsageError, wallet};
use axolotl_ledger::amount::{Amount, UNITS};
use axolotl_settings::SettingSources;
use clap::Args;

use crate::{
    locate,
    transact::{TransactArgs, TransactionIntent, TransactionSigner, transact},
};

/// Arguments of `axolotl send`.
#[derive(Args, Clone, Debug)]
#[command(
    override_usage = "axolotl send [OPTIONS] FROM TO AMOUNT\n       axolotl send [OPTIONS] --dev N TO AMOUNT"
)]
pub struct SendArgs {
    /// Sender (a name or address of the wallet; omitted with --dev), recipient (an address or a name), and amount: a
    /// number and `ether`, `gwei` or `wei`; without a unit it is wei.
    #[arg(id = "words", num_args = 2..=4, required = true, value_names = ["FROM", "TO", "AMOUNT"])]
    pub sender_recipient_and_amount: Vec<String>,
    /// Call data, hexadecimal.
    #[arg(long, value_name = "HEX")]
    data: Option<Bytes>,
    #[command(flatten)]
    transaction_options: TransactArgs,
}

/// Sends a transaction. The exit code is 1 if the transaction fails, or is not final in time.
///
/// # Errors
/// When the transaction cannot be sent; the message says what to do.
pub async fn run(args: SendArgs, sources: &SettingSources) -> anyhow::Result<ExitCode> {
    let how = &args.transaction_options;
    let (sender, to, amount) = match (
        args.sender_recipient_and_amount.as_slice(),
        how.dev_account_index,
    ) {
        ([to, amount], Some(index)) => (TransactionSigner::Dev(index), to, amount),
        ([from, to, amount], None) => {
            // Reject an invalid amount before the more expensive step of opening the wallet.
            amount
                .parse::<Amount>()
                .map_err(|e| UsageError(e.to_string()))?;
            (TransactionSigner::of_wallet(how, from)?, to, amount)
        }
        ([.., number, unit], _) if UNITS.iter().any(|(name, _)| name == unit) => {
            let why = format!("amount and unit are one word: {number}{unit}");
            return Err(UsageError(why).into());
        }
        (_, Some(_)) => {
            let why = "with --dev there is no FROM: axolotl send --dev N TO AMOUNT";
            return Err(UsageError(why.into()).into());
        }
        _ => {
            let why = "expected FROM TO AMOUNT; a chain for development also has --dev N TO AMOUNT";
            return Err(UsageError(why.into()).into());
        }
    };

    let amount = amount
        .parse::<Amount>()
        .map_err(|e| UsageError(e.to_string()))?
        .0;
    let to = match wallet::read_address(to) {
        Ok(address) => address,
        // A recipient that starts with `0x` is a mistyped address, not a name in the wallet.
        Err(fault) if to.starts_with("0x") => return Err(fault.into()),
        Err(_) => how.open_wallet()?.resolve(to)?,
    };

    let act = TransactionIntent {
        to: TxKind::Call(to),
        amount,
        data: args.data.clone().unwrap_or_default(),
        error_abi: None,
    };
    transact(locate::rpc(&how.rpc, sources)?, how, &sender, act).await
}
