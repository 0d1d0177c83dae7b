//! The contracts of the workloads, and the data of their calls.
//!
//! The sources are in `contracts/`, each with the bytecode from `vyper NAME.vy > NAME.hex`
//! (Vyper 0.4.3). The tests of the Python clients recompile the sources and compare the results.

use alloy_primitives::{Address, B256, Bytes, U256, keccak256};

const TOKEN: &str = include_str!("contracts/token.hex");
const POOL: &str = include_str!("contracts/pool.hex");
const ROUTER: &str = include_str!("contracts/router.hex");

/// Returns creation code, followed by the arguments of its constructor.
fn creation_code(code: &str, arguments: &[Address]) -> Bytes {
    let code = hex::decode(code.trim().trim_start_matches("0x"));
    let mut code = code.expect("the checked-in code is hexadecimal");
    code.extend(arguments.iter().flat_map(|address| address.into_word().0));
    code.into()
}

/// Returns the creation code of an ERC-20 token.
pub(super) fn token() -> Bytes {
    creation_code(TOKEN, &[])
}

/// Returns the creation code of a pool that sells one token for another.
pub(super) fn pool(token_in: Address, token_out: Address) -> Bytes {
    creation_code(POOL, &[token_in, token_out])
}

/// Returns the creation code of a router that swaps a token through two pools.
pub(super) fn router(token_in: Address, first_pool: Address, second_pool: Address) -> Bytes {
    creation_code(ROUTER, &[token_in, first_pool, second_pool])
}

/// Returns the data of a call in Ethereum's contract ABI; each argument takes one word.
pub(super) fn call(signature: &str, arguments: impl IntoIterator<Item = B256>) -> Bytes {
    let mut data = keccak256(signature)[..4].to_vec();
    data.extend(arguments.into_iter().flat_map(|word| word.0));
    data.into()
}

/// Returns the call that gives tokens to each holder, and lets `spender` move them unless `spender`
/// is the zero address.
pub(super) fn mint(holders: &[Address], amount: U256, spender: Address) -> Bytes {
    // The ABI puts a dynamic array after the other arguments, and its offset in the array's place.
    let holders_offset = U256::from(3 * 32);
    let head = [holders_offset.into(), amount.into(), spender.into_word()];

    let length = U256::from(holders.len()).into();
    let holders = holders.iter().map(|holder| holder.into_word());
    let arguments = head.into_iter().chain([length]).chain(holders);
    call("mint(address[],uint256,address)", arguments)
}
