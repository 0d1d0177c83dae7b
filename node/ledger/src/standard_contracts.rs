//! Contracts that tools expect at fixed addresses, for the genesis of a new chain.
//!
//! They are our own implementations of the published interfaces, so their code hashes differ from
//! those on Ethereum. The sources lie in `standard_contracts/`; `tests/standard_contracts.rs`
//! assembles them and compares the code.

use std::str::FromStr;

use alloy_primitives::{Address, Bytes, address};
use serde_json::{Map, Value, json};

use crate::genesis::read_address;

/// A contract with its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StandardContract {
    pub address: Address,
    code_hex: &'static str,
}

/// Deploys the creation code that follows a salt in its call data.
pub const CREATE2_DEPLOYER: StandardContract = StandardContract {
    address: address!("4e59b44847b379578588920cA78FbF26c0B4956C"),
    code_hex: include_str!("standard_contracts/create2_deployer.hex"),
};
/// Makes many calls in one.
pub const MULTICALL3: StandardContract = StandardContract {
    address: address!("cA11bde05977b3631167028862bE2a173976CA11"),
    code_hex: include_str!("standard_contracts/multicall3.hex"),
};
/// All standard contracts.
pub const ALL: [StandardContract; 2] = [CREATE2_DEPLOYER, MULTICALL3];

/// The standard contracts that a genesis gets, as set by `STANDARD_CONTRACTS`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StandardContractSelection {
    /// Neither.
    #[default]
    None,
    /// Multicall3 alone. The deployer's address stays free for its keyless deployment, whose code
    /// Foundry expects.
    Multicall3,
    /// Both.
    All,
}

impl StandardContractSelection {
    /// Each selection with the value of `STANDARD_CONTRACTS` that chooses it.
    pub const NAMES: [(&str, Self); 3] = [
        ("false", Self::None),
        ("true", Self::All),
        ("multicall3", Self::Multicall3),
    ];

    /// Returns the contracts.
    pub fn contracts(self) -> &'static [StandardContract] {
        match self {
            Self::None => &[],
            Self::Multicall3 => &[MULTICALL3],
            Self::All => &ALL,
        }
    }
}

impl FromStr for StandardContractSelection {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::NAMES
            .into_iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(text.trim()))
            .map(|(_, selection)| selection)
            .ok_or("expected true, false or multicall3")
    }
}

impl StandardContract {
    /// Returns its code.
    pub fn code(&self) -> Bytes {
        self.code_hex
            .trim()
            .parse()
            .expect("the checked-in code is hexadecimal")
    }

    /// Returns its entry of `alloc`. A contract begins with nonce 1 (EIP-161).
    pub fn account(&self) -> Value {
        json!({ "balance": "0x0", "nonce": "0x1", "code": self.code() })
    }

    /// Returns the key under which an `alloc` object lists the contract's address, in any spelling.
    fn name_in<'a>(&self, alloc: &'a Map<String, Value>) -> Option<&'a String> {
        alloc
            .keys()
            .find(|name| read_address(name) == Ok(self.address))
    }
}

fn has_code(account: &Value) -> bool {
    account["code"].as_str().is_some_and(|code| code != "0x")
}

/// Adds each selected contract to an `alloc` object, unless its address has code. An existing
/// account at that address keeps its balance.
pub fn add_to(alloc: &mut Map<String, Value>, selection: StandardContractSelection) {
    for contract in selection.contracts() {
        let name = contract.name_in(alloc).cloned();
        let name = name.unwrap_or_else(|| format!("{:#x}", contract.address));
        let mut account = contract.account();
        match alloc.get(&name) {
            Some(existing) if has_code(existing) => continue,
            Some(existing) => account["balance"] = existing["balance"].clone(),
            None => {}
        }
        alloc.insert(name, account);
    }
}

/// Returns whether a genesis lacks code at the address of a selected contract. Returns `false` if
/// its accounts are in a separate file.
pub fn are_missing_in(genesis: &Value, selection: StandardContractSelection) -> bool {
    genesis["alloc"].as_object().is_some_and(|alloc| {
        let is_present = |contract: &StandardContract| {
            contract
                .name_in(alloc)
                .is_some_and(|name| has_code(&alloc[name]))
        };
        !selection.contracts().iter().all(is_present)
    })
}
