//! The contracts of the workloads, and the data of their calls.
//!
//! The sources lie in `contracts/`, each with the code that `vyper NAME.vy > NAME.hex` makes of it (Vyper 0.4.3); the
//! tests of the Python clients compile them again and compare.

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};

const TOKEN: &str = include_str!("contracts/token.hex");
const POOL: &str = include_str!("contracts/pool.hex");
const ROUTER: &str = include_str!("contracts/router.hex");

/// Returns creation code, followed by the arguments of its constructor.
fn creation(code: &str, arguments: &[Address]) -> Bytes {
    let code = hex::decode(code.trim().trim_start_matches("0x"));
    let mut code = code.expect("the checked-in code is hexadecimal");
    code.extend(arguments.iter().flat_map(|address| address.into_word().0));
    code.into()
}

/// Returns the creation code of an ERC-20 token.
pub(super) fn token() -> Bytes {
    creation(TOKEN, &[])
}

/// Returns the creation code of a pool that sells one token for another.
pub(super) fn pool(paid: Address, sold: Address) -> Bytes {
    creation(POOL, &[paid, sold])
}

/// Returns the creation code of a router that swaps a token through two pools.
pub(super) fn router(paid: Address, first: Address, second: Address) -> Bytes {
    creation(ROUTER, &[paid, first, second])
}

/// Returns the data of a call in Ethereum's contract ABI; each argument takes one word.
pub(super) fn call(signature: &str, arguments: impl IntoIterator<Item = B256>) -> Bytes {
    let mut data = keccak256(signature)[..4].to_vec();
    data.extend(arguments.into_iter().flat_map(|word| word.0));
    data.into()
}

/// Returns the call that gives tokens to each holder, and lets `spender`, unless it is zero, move them.
pub(super) fn mint(holders: &[Address], amount: U256, spender: Address) -> Bytes {
    // The list stands behind the other arguments; in its place is where it begins.
    let begins = U256::from(3 * 32);
    let head = [begins.into(), amount.into(), spender.into_word()];
    let length = U256::from(holders.len()).into();
    let holders = holders.iter().map(|holder| holder.into_word());
    let arguments = head.into_iter().chain([length]).chain(holders);
    call("mint(address[],uint256,address)", arguments)
}
