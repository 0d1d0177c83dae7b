//! Recognises development chains, and funds the accounts that Ethereum tools expect on them.

use serde_json::{Map, Value, json};

use super::DEV_CHAIN_ID;

/// The field of the `axolotl` object that makes a development chain at any chain ID.
pub const DEVELOPMENT_MODE_FIELD: &str = "developmentMode";

/// A contract that one presigned transaction deploys at the same address on every chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeylessDeployment {
    /// The sender of that transaction, which must be able to pay for it.
    pub sender: &'static str,
    pub contract_address: &'static str,
}

/// The deployments whose senders a development chain funds.
pub const KEYLESS_DEPLOYMENTS: [KeylessDeployment; 6] = [
    // Arachnid's CREATE2 deployer, which Foundry uses.
    KeylessDeployment {
        sender: "0x3fab184622dc19b6109349b94811493bf2a45362",
        contract_address: "0x4e59b44847b379578588920ca78fbf26c0b4956c",
    },
    // Multicall3.
    KeylessDeployment {
        sender: "0x05f32b3cc3888453ff71b01135b34ff8e41263f2",
        contract_address: "0xca11bde05977b3631167028862be2a173976ca11",
    },
    // The registry of ERC-1820.
    KeylessDeployment {
        sender: "0xa990077c3205cbdf861e17fa532eeb069ce9ff96",
        contract_address: "0x1820a4b7618bde71dce8cdc73aab6c95905fad24",
    },
    // The singleton factory of ERC-2470.
    KeylessDeployment {
        sender: "0xbb6e024b9cffacb947a71991e386681b1cd1477d",
        contract_address: "0xce0042b868300000d44a59004da54a005ffdcf9f",
    },
    // CreateX.
    KeylessDeployment {
        sender: "0xed456e05caab11d66c4c797dd6c1d6f9a7f352b5",
        contract_address: "0xba5ed099633d3b313e4d5f7bdc1305d3c28ba5ed",
    },
    // Safe's singleton factory, whose transaction is signed for each chain ID.
    KeylessDeployment {
        sender: "0xe1cb04a0fa36ddd16a06ea828007e35e1a3cbc37",
        contract_address: "0x914d7fec6aac8cd542e72bca78b30650d45643d7",
    },
];

/// Safe's library estimates gas from this address, which Ganache funds.
const ZERO_ADDRESS: &str = "0x0000000000000000000000000000000000000000";
/// Balance of each account for tools, wei: 100 ether.
const TOOL_BALANCE_HEX: &str = "0x56bc75e2d63100000";

/// Returns whether a chain is a development chain, which offers a signer, a faucet and
/// `nodes kill`. `is_marked` says whether its genesis has [`DEVELOPMENT_MODE_FIELD`].
pub fn is_development_chain(chain_id: Option<u64>, is_marked: bool) -> bool {
    is_marked || chain_id == Some(DEV_CHAIN_ID)
}

/// Funds the senders of [`KEYLESS_DEPLOYMENTS`] and the zero address. An account that `alloc`
/// already has, in any letter case and with or without `0x`, stays as it is.
pub(super) fn fund_tool_accounts(alloc: &mut Map<String, Value>) {
    let senders = KEYLESS_DEPLOYMENTS
        .iter()
        .map(|deployment| deployment.sender);

    for address in senders.chain([ZERO_ADDRESS]) {
        let is_same_address = |key: &String| {
            let digits = key.trim_prefix("0x");
            digits.eq_ignore_ascii_case(&address[2..])
        };
        if !alloc.keys().any(is_same_address) {
            alloc.insert(address.to_owned(), json!({ "balance": TOOL_BALANCE_HEX }));
        }
    }
}
