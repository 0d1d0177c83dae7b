//! Bounds and errors of the pool.

use alloy_primitives::U256;
use axolotl_common::limits::DEFAULT_GAS_LIMIT;
use axolotl_ledger::{AccountRole, Transaction, TransactionError};
use axolotl_shares::ClientPath;

use super::journal::JournalFailure;

/// The limits of the pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxPoolLimits {
    /// The total number of transactions. At the limit, a new transaction evicts the cheapest of the
    /// senders' last transactions, if it pays more.
    pub max_transactions: usize,
    /// The total estimated memory, in bytes. It is enforced like `max_transactions`.
    pub max_bytes: usize,
    /// Extra memory, in bytes. Within it, `max_transactions` and `max_bytes` grow in proportion to a gas
    /// limit above the default.
    pub max_gas_scaled_extra_bytes: usize,
    /// The number of transactions of one sender. More are refused, except those that the sender's
    /// queued transactions wait for.
    pub max_per_sender: usize,
    /// How far a nonce may lie above the account's: further ones are refused.
    pub max_nonce_gap: u64,
}

/// The pool's capacity divided by this number is what this node's clients may fill: by default
/// about five blocks of transfers. The rest is for transactions that other nodes have accepted.
/// Refusing those would leave gaps in their senders' nonces, and unused space in blocks.
const CLIENT_PLACES_DIVISOR: usize = 4;

impl TxPoolLimits {
    /// Returns the pool's memory at the highest gas limit, bytes.
    pub(crate) const fn max_grown_bytes(&self) -> usize {
        self.max_bytes + self.max_gas_scaled_extra_bytes
    }

    /// Returns the bounds at a gas limit.
    pub(crate) fn at_gas_limit(self, gas_limit: u64) -> Self {
        let gas_ratio = gas_limit as f64 / DEFAULT_GAS_LIMIT as f64;
        let max_memory_ratio = self.max_grown_bytes() as f64 / self.max_bytes as f64;
        let growth_factor = gas_ratio.min(max_memory_ratio).max(1.0);
        let scale = |bound: usize| (bound as f64 * growth_factor) as usize;

        Self {
            max_transactions: scale(self.max_transactions),
            max_bytes: scale(self.max_bytes),
            max_gas_scaled_extra_bytes: 0,
            ..self
        }
    }

    /// Returns the number of executable transactions beyond which a client's transaction must
    /// outbid the cheapest of them.
    pub(crate) fn client_places(&self) -> usize {
        (self.max_transactions / CLIENT_PLACES_DIVISOR).max(1)
    }
}

impl Default for TxPoolLimits {
    fn default() -> Self {
        Self {
            max_transactions: 16_384,
            max_bytes: 24 << 20,
            max_gas_scaled_extra_bytes: 0,
            max_per_sender: 2_048,
            max_nonce_gap: 2_048,
        }
    }
}

/// Source of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TxOrigin {
    /// A client of this node whose address is unknown.
    Local,
    /// A client of this node, which may use the reserve of its address.
    Client(ClientPath),
    /// Another node.
    Peer,
    /// This node's journal. The transaction was in the pool before, so subscribers are not notified
    /// again, and it is not written to the journal again.
    Returned,
}

/// The data of an account that the pool needs, from the state at the head.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SenderState {
    /// Next nonce.
    pub nonce: u64,
    /// Balance, wei.
    pub balance: U256,
    /// What the account may do; see [`AccountRole::of`].
    pub role: AccountRole,
}

impl SenderState {
    /// Checks whether the account's role allows it to send `tx`.
    pub(crate) fn permits(&self, tx: &Transaction) -> Result<(), TransactionError> {
        self.role.check(tx.sender(), tx.is_create())
    }
}

/// Why a transaction was refused. The messages are geth's where geth has one: clients match on
/// them.
#[derive(
    Clone, Debug, PartialEq, Eq, thiserror::Error, strum::IntoStaticStr, strum::VariantNames,
)]
#[strum(serialize_all = "snake_case")]
pub enum TxPoolError {
    /// The transaction is in the pool already.
    #[error("already known")]
    AlreadyKnown,
    /// No block can hold the transaction.
    #[error(transparent)]
    Invalid(#[from] TransactionError),
    /// The nonce is used.
    #[error("nonce too low: next nonce {next}, tx nonce {nonce}")]
    NonceTooLow {
        /// Next nonce of the account.
        next: u64,
        nonce: u64,
    },
    /// The nonce is too far ahead.
    #[error("nonce too high: next nonce {next}, tx nonce {nonce}, at most {gap} ahead")]
    NonceTooHigh {
        /// Next nonce of the account.
        next: u64,
        nonce: u64,
        /// Largest distance that is allowed.
        gap: u64,
    },
    /// The account cannot pay.
    #[error(
        "insufficient funds for gas * price + value: balance {balance}, tx cost {cost}, overshot {}",
        cost.saturating_sub(*balance)
    )]
    InsufficientFunds {
        /// Balance of the account, wei.
        balance: U256,
        /// Maximal cost of the transaction, wei.
        cost: U256,
    },
    /// The account cannot pay for all that it has in the pool.
    #[error(
        "insufficient funds for gas * price + value: balance {balance}, queued cost {queued}, tx cost {cost}, overshot {}",
        queued.saturating_add(*cost).saturating_sub(*balance)
    )]
    Overdraft {
        /// Balance of the account, wei.
        balance: U256,
        /// Maximal cost of its other transactions, wei.
        queued: U256,
        /// Maximal cost of the transaction, wei.
        cost: U256,
    },
    /// The fee cap is below the lowest base fee that the chain ever has.
    #[error("transaction underpriced: max fee per gas {fee_cap}, minimum base fee {floor}")]
    Underpriced {
        /// Its fee cap, wei per gas.
        fee_cap: u128,
        /// Lowest base fee, wei per gas.
        floor: u64,
    },
    /// The price is not high enough to replace the transaction with the same nonce.
    #[error("replacement transaction underpriced")]
    ReplacementUnderpriced,
    /// The sender has too many in the pool.
    #[error("account limit exceeded: {0} transactions of this sender are in the pool")]
    SenderLimit(usize),
    /// The pool, the sender's share of a busy pool, or the queue for admission is full.
    #[error("txpool is full")]
    Full,
    /// The transaction exceeded the limits of a block of its own.
    #[error(
        "transaction set aside by this node: it takes more than {} s of CPU time, or loads more than {} MiB of code; send a smaller one with the same nonce",
        axolotl_ledger::MAX_TRANSACTION_TIME.as_secs(),
        axolotl_ledger::execution::MAX_LOADED_CODE_BYTES >> 20
    )]
    SetAside,
    /// The journal cannot be written: an accepted transaction would be lost when the process ends.
    #[error(
        "transaction not accepted: this node's journal of accepted transactions cannot be written: {0}; send it to another \
         node, or retry later"
    )]
    Journal(#[from] JournalFailure),
}

impl TxPoolError {
    /// Returns the stable code, for clients and tools.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Invalid(error) => error.code(),
            other => other.into(),
        }
    }

    /// Returns whether the same transaction might be accepted at another head, or when the pool has
    /// more room.
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Invalid(error) => !error.is_final(),
            other => matches!(
                other,
                Self::NonceTooHigh { .. }
                    | Self::InsufficientFunds { .. }
                    | Self::Overdraft { .. }
                    | Self::SenderLimit(_)
                    | Self::Full
            ),
        }
    }
}
