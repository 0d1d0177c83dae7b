//! The genesis of a generated chain: the development accounts, and any number of other accounts and
//! storage slots.

use std::io::Write;

use alloy_primitives::Address;
use anyhow::Context;
use axolotl_common::genesis::{AxolotlGenesis, dev_genesis};

/// Contracts that share the slots.
pub(super) const CONTRACTS: usize = 10;
/// Bytecode that takes a slot and a value as call data, stores the value in the slot, and logs the
/// slot as a topic:
/// `PUSH1 32 CALLDATALOAD PUSH1 0 CALLDATALOAD SSTORE PUSH1 0 CALLDATALOAD PUSH1 0 PUSH1 0 LOG1 STOP`.
const STORE_CODE: &str = "0x6020356000355560003560006000a100";

/// Returns an address that begins with `kind` and ends with `number`. Nobody has its key.
fn address(kind: u8, number: usize) -> Address {
    let mut bytes = [0; 20];
    bytes[0] = kind;
    bytes[12..].copy_from_slice(&(number as u64).to_be_bytes());
    bytes.into()
}

/// Returns one of the accounts with a balance.
pub(crate) fn account(number: usize) -> Address {
    address(0xfa, number)
}

/// Returns one of the contracts with storage.
pub(super) fn contract(number: usize) -> Address {
    address(0xfc, number)
}

/// Writes the genesis document as text. The text is streamed rather than built in memory, because
/// ten million accounts take 600 MB.
///
/// # Errors
/// When the text cannot be written.
pub(super) fn write(
    out: &mut impl Write,
    axolotl: &AxolotlGenesis,
    timestamp: u64,
    accounts: usize,
    slots: usize,
) -> anyhow::Result<()> {
    // Split the development genesis at the end of its `alloc` object, to insert more accounts.
    let mut base = dev_genesis(axolotl, timestamp);
    let mut dev_accounts = base["alloc"].take().to_string();
    dev_accounts.pop(); // the closing bracket
    let base = base.to_string();
    let parts = base.split_once("\"alloc\":null");
    let (before, after) = parts.context("the development genesis has no accounts")?;
    write!(out, "{before}\"alloc\":{dev_accounts}")?;

    for number in 0..accounts {
        let address = account(number);
        write!(out, ",\"{address:#x}\":{{\"balance\":\"0x1\"}}")?;
    }

    for number in 0..CONTRACTS.min(slots) {
        write!(
            out,
            ",\"{:#x}\":{{\"balance\":\"0x0\",\"code\":\"{STORE_CODE}\",\"storage\":{{",
            contract(number)
        )?;
        // Slot `i` is slot `i / CONTRACTS` of contract `i % CONTRACTS`.
        for slot in 0..(slots - number).div_ceil(CONTRACTS) {
            let comma = if slot == 0 { "" } else { "," };
            write!(out, "{comma}\"{slot:#x}\":\"0x1\"")?;
        }
        write!(out, "}}}}")?;
    }

    write!(out, "}}{after}")?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use axolotl_common::{KeyPair, Member, NodeId, VolumeId, genesis::GenesisDocument};
    use axolotl_ledger::ChainSpec;

    use super::*;

    #[test]
    fn the_generated_genesis_has_the_requested_number_of_accounts_and_storage_slots() {
        let member = Member {
            node_id: NodeId::numbered(1),
            public_key: KeyPair::from_seed(&[1; 32]).public(),
            volume_id: VolumeId([1; 16]),
        };
        let axolotl =
            serde_json::from_value(serde_json::json!({ "validators": [member] })).unwrap();
        for (accounts, slots) in [(0, 0), (3, 25), (1, 4)] {
            let mut text = Vec::new();
            write(&mut text, &axolotl, 1, accounts, slots).unwrap();
            let genesis = GenesisDocument::parse(&text).unwrap();
            let (_, state) = ChainSpec::from_document(genesis).unwrap();
            let contracts = CONTRACTS.min(slots);
            // The development accounts and the history contract (EIP-2935) are there anyway.
            assert_eq!(state.accounts.len(), 10 + 1 + accounts + contracts);
            let stored: usize = state.storage.values().map(|slots| slots.len()).sum();
            assert_eq!(stored, slots);
        }
    }
}
