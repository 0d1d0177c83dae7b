//! `axolotl registry params`: its arguments, and values as people type them.

#[cfg(test)]
mod tests;

use anyhow::{Context, anyhow, ensure};
use axolotl_common::params::{AccountAddress, FeeMultiple, Param, ParamsUpdate, Wei};
use axolotl_ledger::{amount::Amount, params::typed_address};
use axolotl_service::user_file::value;
use clap::{Args, Subcommand};
use strum::VariantNames;

use super::OperatorArgs;

/// Commands about the parameters of the chain.
#[derive(Debug, Subcommand)]
pub enum ParamsCommand {
    /// Show the parameters, and changes that are under way.
    Show(ParamsArgs),
    /// Change parameters, by default from the earliest safe height.
    #[command(after_help = "Parameters:
  gas-limit=30000000           gas of a block
  max-block-bytes=4m           64k to 8m
  max-transaction-bytes=256k   32k to 480k
  max-code-bytes=48k           contract size, 24k to 64k
  base-fee-floor=1gwei         0 makes gas free
  max-base-fee-multiple=1      highest base fee, in floors: 1 is a fixed fee; or none
  min-block-interval=1s        0 for none
  empty-block-interval=30s     up to 1m
  fee-recipient=ADDRESS        or none
  block-reward=2ether
  permissions=ADDRESS          switches permissions on for good, with this administrator

Examples:
  axolotl registry params set gas-limit=30000000
  axolotl registry params set base-fee-floor=0 max-code-bytes=48k --at 120000")]
    Set {
        /// New values.
        #[arg(required = true, value_name = "NAME=VALUE")]
        values: Vec<String>,
        /// Height of the first block under the new values [default: the block after the one that carries the change]
        #[arg(long = "at", value_name = "HEIGHT", value_parser = value::number)]
        height: Option<u64>,
        /// The registry, and the form of the output.
        #[command(flatten)]
        args: ParamsArgs,
    },
    /// Cancel a change that waits for an approval, the change delay or its height.
    Cancel(ParamsArgs),
}

/// Arguments that all commands about parameters have.
#[derive(Debug, Args)]
pub struct ParamsArgs {
    /// Print the parameters and pending changes as JSON.
    #[arg(long)]
    pub json: bool,
    /// The registry.
    #[command(flatten)]
    pub operator: OperatorArgs,
}

/// Reads assignments such as `gas-limit=30000000`.
pub(crate) fn read_update(assignments: &[String]) -> anyhow::Result<ParamsUpdate> {
    let (mut update, mut named) = (ParamsUpdate::default(), Vec::new());
    for assignment in assignments {
        let (name, text) = assignment.split_once('=').with_context(|| {
            format!("{assignment:?}: expected NAME=VALUE, such as gas-limit=30000000")
        })?;
        let param: Param =
            (name.trim().to_lowercase().replace('_', "-").parse()).map_err(|_| {
                anyhow!(
                    "unknown parameter {name:?}; there are {}",
                    Param::VARIANTS.join(", ")
                )
            })?;
        ensure!(!named.contains(&param), "{param} is named twice");
        named.push(param);
        assign(&mut update, param, text.trim()).with_context(|| format!("{param}={text:?}"))?;
    }
    Ok(update)
}

fn assign(update: &mut ParamsUpdate, param: Param, text: &str) -> anyhow::Result<()> {
    let size = || {
        let size = value::size(text).or_else(|| value::number(text).ok());
        size.context("expected a size, such as 49152, 48k or 4m")
    };
    let milliseconds = || {
        let time = value::duration(text).context("expected a duration, such as 500ms or 2s")?;
        ensure!(
            time.subsec_nanos() % 1_000_000 == 0,
            "finer than a millisecond"
        );
        u64::try_from(time.as_millis()).context("too long")
    };
    let wei = || text.parse::<Amount>().map(|amount| amount.0);
    match param {
        Param::GasLimit => {
            update.gas_limit = Some(value::number(text).map_err(anyhow::Error::msg)?);
        }
        Param::MaxBlockBytes => update.max_block_bytes = Some(size()?),
        Param::MaxTransactionBytes => update.max_transaction_bytes = Some(size()?),
        Param::MaxCodeBytes => update.max_code_bytes = Some(size()?),
        Param::BaseFeeFloor => {
            let floor = u64::try_from(wei()?).ok();
            update.base_fee_floor = Some(floor.context("expected less than 2^64 wei (18 ether)")?);
        }
        Param::MaxBaseFeeMultiple => {
            update.max_base_fee_multiple =
                Some(text.parse::<FeeMultiple>()?.0.map_or(0, u64::from));
        }
        Param::MinBlockInterval => update.min_block_interval_ms = Some(milliseconds()?),
        Param::EmptyBlockInterval => update.empty_block_interval_ms = Some(milliseconds()?),
        Param::FeeRecipient if text.eq_ignore_ascii_case("none") => {
            update.fee_recipient = Some(AccountAddress::ZERO);
        }
        Param::FeeRecipient => update.fee_recipient = Some(typed_address(text)?),
        Param::BlockReward => {
            let reward = u128::try_from(wei()?).ok();
            update.block_reward = Some(Wei(reward.context("expected less than 2^128 wei")?));
        }
        Param::Permissions => {
            let advice = "name the first administrator. Permissions cannot be switched off, but an administrator can give \
                          every account a role";
            update.permissions_administrator = Some(typed_address(text).context(advice)?);
        }
    }
    Ok(())
}
