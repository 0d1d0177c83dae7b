//! Workloads: what the transactions of a run do, and the contracts that they need.

use alloy_primitives::{Address, Bytes, U256};
use axolotl_common::crypto::random_bytes;
use clap::ValueEnum;
use serde::Serialize;

use super::{contracts, fill, treasury::TreasuryTransactionIntent};

/// What the transactions of a run do.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Workload {
    /// Ether to another sender.
    Transfer,
    /// Ether to a random one of the accounts that `bench fill` creates: see --holders.
    TransferRandom,
    /// ERC-20 tokens to a rotating set of accounts: see --holders.
    Erc20,
    /// ERC-20 tokens, all to one account.
    Erc20Hot,
    /// A token swapped through two pools.
    Swap,
    /// A new ERC-20 contract.
    Create,
}

impl std::fmt::Display for Workload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.to_possible_value() {
            Some(value) => f.write_str(value.get_name()),
            None => write!(f, "{self:?}"),
        }
    }
}

/// Gas limits. `tests::every_workload_does_what_it_says_within_its_gas` checks that each limit is
/// enough, and at most twice the gas used.
const ERC20_GAS: u64 = 60_000;
const SWAP_GAS: u64 = 160_000;
const CREATE_GAS: u64 = 450_000;
/// Gas to give one holder tokens for the first time, and to let another account move them.
const MINT_GAS: u64 = 56_000;
/// Holders per mint transaction, few enough to stay below the transaction gas cap (EIP-7825).
const HOLDERS_PER_MINT: usize = 250;
/// Tokens of each sender, and in each reserve of a pool.
const MINTED_TOKENS: u64 = 1 << 62;
/// Tokens of one swap: the price stays about the same over millions of them.
const TOKENS_PER_SWAP: u64 = 1 << 20;

/// A workload on a chain that has its contracts.
#[derive(Clone, Debug)]
pub(super) enum DeployedWorkload {
    Transfer,
    TransferRandom {
        recipients: usize,
    },
    Erc20 {
        token: Address,
        holders: usize,
    },
    Swap {
        /// The token that the senders pay with.
        token: Address,
        router: Address,
    },
    Create {
        code: Bytes,
    },
}

/// Returns an account that receives tokens. Nobody has its key.
fn holder(number: usize) -> Address {
    let mut bytes = [0; 20];
    bytes[0] = 0xbe;
    bytes[12..].copy_from_slice(&(number as u64).to_be_bytes());
    bytes.into()
}

/// Returns the calls that give tokens to each of these accounts.
fn mint(token: Address, holders: &[Address], spender: Address) -> Vec<TreasuryTransactionIntent> {
    holders
        .chunks(HOLDERS_PER_MINT)
        .map(|holders| {
            let input = contracts::mint(holders, U256::from(MINTED_TOKENS), spender);
            TreasuryTransactionIntent::call(token, input, MINT_GAS * (1 + holders.len() as u64))
        })
        .collect()
}

impl DeployedWorkload {
    /// Creates the contracts of a workload, and gives tokens to `holders` accounts. `send` performs
    /// actions, and returns the address of the contract that each action creates.
    ///
    /// # Errors
    /// Those of `send`.
    pub(super) async fn deploy(
        workload: Workload,
        holders: usize,
        mut send: impl AsyncFnMut(Vec<TreasuryTransactionIntent>) -> anyhow::Result<Vec<Address>>,
    ) -> anyhow::Result<Self> {
        let create_token = || TreasuryTransactionIntent::create(contracts::token(), CREATE_GAS);
        Ok(match workload {
            Workload::Transfer => Self::Transfer,
            Workload::TransferRandom => Self::TransferRandom {
                recipients: holders,
            },
            Workload::Create => Self::Create {
                code: contracts::token(),
            },
            Workload::Erc20 | Workload::Erc20Hot => {
                let token = send(vec![create_token()]).await?[0];
                let holders = match workload {
                    Workload::Erc20Hot => 1,
                    _ => holders,
                };
                let accounts: Vec<Address> = (0..holders).map(holder).collect();
                send(mint(token, &accounts, Address::ZERO)).await?;
                Self::Erc20 { token, holders }
            }
            Workload::Swap => {
                let create = |code| TreasuryTransactionIntent::create(code, 2 * CREATE_GAS);
                let tokens = vec![create_token(), create_token(), create_token()];
                let tokens = send(tokens).await?;

                // The router swaps token 0 for token 1 in the first pool, and token 1 for token 2
                // in the second.
                let pools = tokens
                    .windows(2)
                    .map(|pair| create(contracts::pool(pair[0], pair[1])));
                let pools = send(pools.collect()).await?;
                let router = create(contracts::router(tokens[0], pools[0], pools[1]));
                let router = send(vec![router]).await?[0];

                // Give each pool reserves of both its tokens.
                let reserves = [
                    (tokens[0], &pools[..1]),
                    (tokens[1], &pools[..]),
                    (tokens[2], &pools[1..]),
                ];
                let reserves = reserves.map(|(token, pools)| mint(token, pools, Address::ZERO));
                send(reserves.concat()).await?;
                let sync = |pool: &Address| {
                    TreasuryTransactionIntent::call(*pool, contracts::call("sync()", []), SWAP_GAS)
                };
                send(pools.iter().map(sync).collect()).await?;

                Self::Swap {
                    token: tokens[0],
                    router,
                }
            }
        })
    }

    /// Returns the actions that give a run's senders the tokens that they will pay with.
    pub(super) fn sender_setup_actions(
        &self,
        senders: &[Address],
    ) -> Vec<TreasuryTransactionIntent> {
        let (token, spender) = match self {
            Self::Transfer | Self::TransferRandom { .. } | Self::Create { .. } => {
                return Vec::new();
            }
            Self::Erc20 { token, .. } => (*token, Address::ZERO),
            Self::Swap { token, router } => (*token, *router),
        };
        mint(token, senders, spender)
    }

    /// Returns what transaction `index` of a run does; the senders take turns.
    pub(super) fn action(&self, senders: &[Address], index: usize) -> TreasuryTransactionIntent {
        match self {
            Self::Transfer => {
                let next = senders[(index + 1) % senders.len()];
                TreasuryTransactionIntent::transfer(next, U256::ONE)
            }
            Self::TransferRandom { recipients } => {
                let number = usize::from_le_bytes(random_bytes()) % recipients;
                TreasuryTransactionIntent::transfer(fill::account(number), U256::ONE)
            }
            Self::Erc20 { token, holders } => {
                let to = holder(index % holders).into_word();
                let input = contracts::call("transfer(address,uint256)", [to, U256::ONE.into()]);
                TreasuryTransactionIntent::call(*token, input, ERC20_GAS)
            }
            Self::Swap { router, .. } => {
                let amount_in = U256::from(TOKENS_PER_SWAP);
                let min_amount_out = U256::ONE;
                let arguments = [amount_in.into(), min_amount_out.into()];
                let input = contracts::call("swap(uint256,uint256)", arguments);
                TreasuryTransactionIntent::call(*router, input, SWAP_GAS)
            }
            Self::Create { code } => TreasuryTransactionIntent::create(code.clone(), CREATE_GAS),
        }
    }
}

#[cfg(test)]
mod tests;
