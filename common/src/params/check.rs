//! Which values a record may set. The registry and every validator run the same check.
//!
//! It decides whether a block is valid: a release that moves one of these bounds needs a higher [`super::PARAMS_VERSION`].

use std::ops::RangeInclusive;

use serde::Serialize;

use super::{ChainParams, MAX_ADMINISTRATORS, Param, ParamsUpdate};
use crate::{
    genesis::{GenesisDocument, Timing},
    ids::Height,
    limits::{
        BLOCK_BYTES, BlockLimits, CODE_BYTES, MAX_BLOCK_RECORD_BYTES, MIN_TRANSACTION_GAS,
        SLOWEST_GAS_PER_MS, TRANSACTION_BYTES, check_time,
    },
};

/// Gas limits that a record may set: a block holds at least a transfer, and geth reads no more.
const GAS_LIMITS: RangeInclusive<u64> = MIN_TRANSACTION_GAS..=i64::MAX as u64;
const ETHER: u128 = 1_000_000_000_000_000_000;
/// A transfer that costs this much gets a warning: about 5,000 times the default.
const COSTLY_TRANSFER: u128 = ETHER / 10;
/// A gas limit below this gets a warning: hardly any contract can be deployed.
const LITTLE_GAS: u64 = 500_000;

/// Why a block cannot change the parameters of its chain like this.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum ParamsFault {
    /// A value is outside of its bounds.
    #[error("{param}={value} is not within {min} to {max}: {}", bounded_by(*.param))]
    Range {
        /// The parameter.
        param: Param,
        /// The value.
        value: u64,
        /// Lowest value allowed.
        min: u64,
        /// Highest value allowed.
        max: u64,
    },
    /// The limits permit a block that no node can store.
    #[error(
        "a block could be decided that no node can store: block {block} + logs {logs} + receipts and senders {receipts} + \
         epoch record, proof and prefix {rest} = {} bytes > {MAX_BLOCK_RECORD_BYTES} bytes of a record of the block log; \
         with this max-block-bytes, gas-limit may be at most {gas_limit_max}",
        .block.saturating_add(*.logs).saturating_add(*.receipts).saturating_add(*.rest)
    )]
    Unstorable {
        /// Bytes of the encoded block.
        block: u64,
        /// Bytes of its logs.
        logs: u64,
        /// Bytes of its receipts and senders.
        receipts: u64,
        /// Bytes of all other parts.
        rest: u64,
        /// Largest gas limit with the other limits as they are.
        gas_limit_max: u64,
    },
    /// Empty blocks would come more often than other blocks may.
    #[error(
        "the pause between blocks under load ({pause_ms} ms) is above empty-block-interval ({empty_ms} ms); lower \
         min-block-interval or raise empty-block-interval"
    )]
    Intervals {
        /// The minimum interval, or else the batch timeout of the genesis.
        pause_ms: u64,
        /// The interval of empty blocks.
        empty_ms: u64,
    },
    /// The authority alone cannot name another administrator.
    #[error(
        "permissions are on already; an administrator changes roles in the contract, and only owners or offline keys can replace one"
    )]
    PermissionsOn,
    /// The administrators have not agreed that a record may replace them.
    #[error(
        "a current administrator must first opt in to replacements, by making the permissions contract an administrator (docs/permissions.md)"
    )]
    NotOptedIn,
    /// An account is named twice, or too many are.
    #[error("permissions take at most {MAX_ADMINISTRATORS} accounts, each once")]
    AdministratorList,
    /// Roles have no schedule.
    #[error("administrators are replaced as soon as the record is approved; leave out the height")]
    AdministratorsLater,
    /// The form of signatures has no schedule.
    #[error("short signatures apply at once; leave out the height")]
    ShortSignaturesLater,
    /// Nobody could change the roles.
    #[error("permissions need an administrator other than the zero address")]
    NoAdministrator,
    /// The record would change nothing.
    #[error("the chain has these values already")]
    Unchanged,
    /// Other values are still to come.
    #[error("other parameters are scheduled for height {0}; wait for it, or cancel them first")]
    Scheduled(Height),
    /// The height is not above that of the block that carries the record.
    #[error("height {0} has passed")]
    Passed(Height),
    /// A record that needs no approval would undo one that did.
    #[error(
        "the scheduled values change the fee recipient, the block reward or permissions; cancelling them needs an approval"
    )]
    Approved,
    /// No values are still to come.
    #[error("no parameter change is pending")]
    NothingScheduled,
}

fn bounded_by(param: Param) -> &'static str {
    match param {
        Param::GasLimit => "a block must hold a transfer, and clients read at most 2^63 - 1",
        Param::MaxBlockBytes => {
            "a proposal is relayed as one message, which holds 10 MiB less a margin of 2 MiB"
        }
        Param::MaxTransactionBytes => {
            "a transaction is relayed in one message, which holds 512 KiB less 32 KiB of framing"
        }
        Param::MaxCodeBytes => "from the limit of EIP-170 to that of EIP-7954",
        _ => "milliseconds; rarer blocks would let the seal veto lapse",
    }
}

/// Values that work, but probably not as intended.
#[derive(
    Clone,
    Debug,
    PartialEq,
    Eq,
    Serialize,
    strum::IntoStaticStr,
    strum::VariantNames,
    thiserror::Error,
)]
#[serde(tag = "code", content = "data", rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ParamsWarning {
    /// A round has too little time for the slowest block.
    #[error(
        "gas-limit={gas_limit}: a block of the slowest transactions takes {slowest_ms} ms ({gas_limit} / {} Mgas/s), and a \
         round leaves {round_ms} ms for it; under hostile load, blocks above {gas_limit_max} gas may need several rounds",
        SLOWEST_GAS_PER_MS / 1_000
    )]
    SlowBlocks {
        /// The gas limit.
        gas_limit: u64,
        /// Execution time of the slowest block.
        slowest_ms: u64,
        /// Time that a round has for execution.
        round_ms: u64,
        /// The gas that a round has time for.
        gas_limit_max: u64,
    },
    /// The reward goes to addresses that are derived from validators' keys.
    #[error(
        "without a fee-recipient, the block reward goes to accounts that nobody has the key of"
    )]
    RewardUnspendable,
    /// Few accounts could pay for a transaction.
    #[error("base-fee-floor={floor}wei: a plain transfer costs at least {} ether ({MIN_TRANSACTION_GAS} gas x the floor), and accounts \
         with less cannot send anything", ether(transfer_cost(*.floor)))]
    Unaffordable {
        /// The floor, wei.
        floor: u64,
    },
    /// Blocks are too small for ordinary contracts.
    #[error("gas-limit={gas_limit}: after the {MIN_TRANSACTION_GAS} gas that every transaction costs, {} are left; a token transfer or a \
         change of roles needs about 30000, and deploying 2 KiB of code about 500000", .gas_limit.saturating_sub(MIN_TRANSACTION_GAS))]
    LittleGas {
        /// The gas limit.
        gas_limit: u64,
    },
    /// The limit of a transaction is out of reach.
    #[error(
        "max-transaction-bytes={transaction} is above max-block-bytes={block}, so no block holds the largest transactions"
    )]
    TransactionAboveBlock {
        /// Largest transaction, bytes.
        transaction: u64,
        /// Largest block, bytes.
        block: u64,
    },
}

fn transfer_cost(base_fee: u64) -> u128 {
    u128::from(base_fee) * u128::from(MIN_TRANSACTION_GAS)
}

/// Formats wei as ether, rounded down to three decimals.
fn ether(wei: u128) -> String {
    let text = format!("{}.{:03}", wei / ETHER, wei % ETHER / (ETHER / 1_000));
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// What bounds the parameters of a chain, and only its genesis sets.
#[derive(Clone, Debug, Default)]
pub struct FixedParams {
    /// Timeouts; the block intervals are those that the chain began with.
    pub timing: Timing,
    /// Most bytes of logs in a block.
    pub max_log_bytes: Option<u64>,
}

impl From<&GenesisDocument> for FixedParams {
    fn from(genesis: &GenesisDocument) -> Self {
        Self {
            timing: genesis.axolotl().timing.clone(),
            max_log_bytes: genesis.axolotl().max_log_bytes,
        }
    }
}

impl FixedParams {
    /// Checks that a chain with the parameters `before` may take these values.
    pub(super) fn check(
        &self,
        before: &ChainParams,
        new: &ParamsUpdate,
    ) -> Result<(), ParamsFault> {
        let intervals = 1..=self.timing.max_empty_block_interval_ms();
        let bounds = [
            (Param::GasLimit, new.gas_limit, GAS_LIMITS),
            (Param::MaxBlockBytes, new.max_block_bytes, BLOCK_BYTES),
            (
                Param::MaxTransactionBytes,
                new.max_transaction_bytes,
                TRANSACTION_BYTES,
            ),
            (Param::MaxCodeBytes, new.max_code_bytes, CODE_BYTES),
            (
                Param::EmptyBlockInterval,
                new.empty_block_interval_ms,
                intervals,
            ),
        ];
        for (param, value, range) in bounds {
            if let Some(value) = value.filter(|value| !range.contains(value)) {
                let (min, max) = range.into_inner();
                return Err(ParamsFault::Range {
                    param,
                    value,
                    min,
                    max,
                });
            }
        }
        if let Some(roles) = new.roles() {
            if before.permissions && new.administrators.is_none() {
                return Err(ParamsFault::PermissionsOn);
            }
            roles.check()?;
        }
        let after = before.updated(new);
        let pause_ms = after.timing(&self.timing).pause_ms();
        let empty_ms = after.empty_block_interval_ms;
        if pause_ms > empty_ms {
            return Err(ParamsFault::Intervals { pause_ms, empty_ms });
        }
        let limits = BlockLimits {
            gas_limit: after.gas_limit,
            max_block_bytes: after.max_block_bytes,
            max_log_bytes: self.max_log_bytes,
        };
        if let Err(unstorable) = limits.check() {
            let needed = unstorable.needed;
            return Err(ParamsFault::Unstorable {
                block: needed.block,
                logs: needed.logs,
                receipts: needed.receipts,
                rest: needed.epoch_record + needed.proof + needed.prefix,
                gas_limit_max: unstorable.gas_limit_max.unwrap_or_default(),
            });
        }
        match after == *before && new.administrators.is_none() {
            true => Err(ParamsFault::Unchanged),
            false => Ok(()),
        }
    }

    /// Returns what an operator should know about a chain with these parameters.
    pub fn warnings(&self, params: &ChainParams) -> Vec<ParamsWarning> {
        let slow = check_time(params.gas_limit, &self.timing).err();
        let slow = slow.map(|slow| ParamsWarning::SlowBlocks {
            gas_limit: slow.gas_limit,
            slowest_ms: slow.slowest_ms,
            round_ms: slow.round_ms,
            gas_limit_max: slow.gas_limit_max,
        });
        let is_lost = params.block_reward.0 > 0 && params.fee_recipient.is_none();
        let lost = is_lost.then_some(ParamsWarning::RewardUnspendable);
        let (floor, gas_limit) = (params.base_fee_floor, params.gas_limit);
        let (transaction, block) = (params.max_transaction_bytes, params.max_block_bytes);
        let warnings = [
            slow,
            lost,
            (transfer_cost(floor) >= COSTLY_TRANSFER)
                .then_some(ParamsWarning::Unaffordable { floor }),
            (gas_limit < LITTLE_GAS).then_some(ParamsWarning::LittleGas { gas_limit }),
            (transaction > block)
                .then_some(ParamsWarning::TransactionAboveBlock { transaction, block }),
        ];
        warnings.into_iter().flatten().collect()
    }
}
