//! Builds the accounts of block 0 from flags and files.

use std::path::{Path, PathBuf};

use alloy_consensus::{EMPTY_ROOT_HASH, constants::KECCAK_EMPTY};
use alloy_primitives::{Address, B256, Bytes, address, b256, keccak256};
use anyhow::{Context, bail, ensure};
use axolotl_client::{
    options::WalletArgs,
    output::{self, UsageError},
    wallet::read_address,
};
use axolotl_common::{genesis::dev_alloc, json::repeated_key};
use axolotl_ledger::{
    amount::Amount,
    review_accounts,
    standard_contracts::{self, CREATE2_DEPLOYER, StandardContractSelection},
};
use axolotl_storage::data_dir::MAX_GENESIS_BYTES;
use clap::Args;
use serde_json::{Map, Value, json};

/// Arguments about the accounts of block 0.
#[derive(Args, Clone, Debug)]
pub struct AllocArgs {
    /// Fund the ten well-known development accounts with 10,000 ether each. Their keys are public. A template then makes a
    /// development chain, with signer, faucet and `nodes kill`.
    #[arg(id = "dev", long = "dev")]
    pub(super) should_fund_dev_accounts: bool,
    /// Fund an address or a wallet name, such as 0x…=1000ether (without a unit it is wei); may be repeated.
    #[arg(id = "fund", long = "fund", value_name = "ADDRESS=AMOUNT")]
    pub(super) account_fundings: Vec<String>,
    /// File with accounts: an `alloc` object, a whole genesis, or a state dump of geth or anvil.
    #[arg(id = "alloc", long = "alloc", value_name = "FILE")]
    pub(super) accounts_input_file: Option<PathBuf>,
    /// File with contracts to predeploy in block 0: `{"0x…": {"code": "0x…", "codeHash": "0x…"}}`. The code must have
    /// the hash that its authors publish, `codeHash`; those of the usual CREATE2 deployers and of Multicall3 are known.
    /// May be repeated.
    #[arg(id = "predeploy", long = "predeploy", value_name = "FILE")]
    pub(super) predeploy_contract_files: Vec<PathBuf>,
    /// Add a CREATE2 deployer and Multicall3 at their usual addresses, unless a file puts code there.
    /// With `multicall3`, the deployer's address stays free for its keyless deployment, which Foundry needs.
    #[arg(long, value_name = "WHICH", num_args = 0..=1, default_missing_value = "true")]
    pub(super) standard_contracts: Option<StandardContractSelection>,
    #[command(flatten)]
    pub(super) wallet: WalletArgs,
}

/// Contracts that have the same address on most chains, with their code hashes as listed in
/// Optimism's `Preinstalls`: Arachnid's deterministic deployment proxy, Safe's singleton factory
/// and Multicall3.
const KNOWN_CODE_HASHES: [(Address, B256); 3] = [
    (
        address!("4e59b44847b379578588920cA78FbF26c0B4956C"),
        b256!("2fa86add0aed31f33a762c9d88e807c475bd51d0f52bd0955754b2608f7e4989"),
    ),
    (
        address!("914d7Fec6aaC8cd542e72Bca78B30650d45643d7"),
        b256!("2fa86add0aed31f33a762c9d88e807c475bd51d0f52bd0955754b2608f7e4989"),
    ),
    (
        address!("cA11bde05977b3631167028862bE2a173976CA11"),
        b256!("d5c15df687b16f2ff992fc8d767b4216323184a2bbc6ee2f9c398c318e770891"),
    ),
];

/// Returns the `alloc` object of a genesis. No account may be named twice.
///
/// # Errors
/// When a flag or file is wrong.
pub(super) fn alloc(args: &AllocArgs) -> anyhow::Result<Map<String, Value>> {
    let mut alloc = Map::new();
    let mut add = |address: String, account: Value| -> anyhow::Result<()> {
        let is_duplicate = alloc.insert(address.to_lowercase(), account).is_some();
        ensure!(
            !is_duplicate,
            UsageError(format!(
                "{address} appears twice in --dev, --fund, --alloc or --predeploy; specify it once"
            ))
        );
        Ok(())
    };

    if args.should_fund_dev_accounts {
        for (address, account) in dev_alloc() {
            add(address, account)?;
        }
    }

    for text in &args.account_fundings {
        let Some((address, amount)) = text.split_once('=') else {
            bail!(UsageError(format!(
                "--fund {text:?}: expected ADDRESS=AMOUNT, such as 0x…=10ether"
            )));
        };
        let address = args.wallet.address(address)?;
        let amount: Amount = amount
            .parse()
            .map_err(|e| UsageError(format!("--fund: {e}")))?;
        add(
            address.to_string(),
            json!({ "balance": format!("{:#x}", amount.0) }),
        )?;
    }

    if let Some(path) = &args.accounts_input_file {
        for (address, account) in read_accounts("--alloc", path)? {
            let address = if address.starts_with("0x") {
                address
            } else {
                format!("0x{address}")
            };
            add(address, account)?;
        }
    }

    for path in &args.predeploy_contract_files {
        for (address, contract) in read_accounts("--predeploy", path)? {
            let address = read_address(&address)?;
            let account = predeploy(&address, contract)
                .with_context(|| format!("--predeploy {}: {address}", path.display()))?;
            add(address.to_string(), account)?;
        }
    }

    let findings = review_accounts(&mut alloc);
    if let Some(refusal) = findings.iter().find(|finding| finding.is_refusal()) {
        bail!(UsageError(refusal.to_string()));
    }
    super::warn_of(&findings);

    if let Some(selection) = args.standard_contracts {
        standard_contracts::add_to(&mut alloc, selection);

        let has_standard_deployer = selection == StandardContractSelection::All
            && alloc[&format!("{:#x}", CREATE2_DEPLOYER.address)]["code"]
                == json!(CREATE2_DEPLOYER.code());
        if has_standard_deployer {
            super::warn_of_deployer();
        }
    }
    Ok(alloc)
}

/// Reads the accounts in a file, by address.
fn read_accounts(option: &str, path: &Path) -> anyhow::Result<Map<String, Value>> {
    let name = || format!("{option} {}", path.display());
    let text = axolotl_client::read_file(path, MAX_GENESIS_BYTES)?;
    let Value::Object(mut fields) = serde_json::from_str(&text).with_context(name)? else {
        bail!("{}: expected an object of accounts by address", name());
    };
    if let Some(field) = repeated_key(&text)? {
        bail!("{}: `{field}` appears twice; keep one", name());
    }

    // A genesis has `alloc`, and a state dump has `accounts`. A file with neither is itself the
    // map of accounts.
    let accounts = match (fields.remove("alloc"), fields.remove("accounts")) {
        (Some(Value::Object(accounts)), None) => accounts,
        (None, Some(Value::Object(mut accounts))) => {
            ensure!(
                fields.get("next").is_none_or(Value::is_null),
                "{}: the dump is cut short (it has `next`); dump the state without a limit",
                name()
            );
            for (address, account) in &mut accounts {
                strip_derived_fields(account).with_context(|| format!("{}: {address}", name()))?;
            }
            accounts
        }
        (None, None) => return Ok(fields),
        _ => bail!("{}: expected an object of accounts by address", name()),
    };

    if !fields.is_empty() {
        let unused_fields: Vec<&str> = fields.keys().map(String::as_str).collect();
        output::note(&format!(
            "warning: {}: only the accounts are used, not {}",
            name(),
            unused_fields.join(", ")
        ));
    }
    Ok(accounts)
}

/// Removes the fields that a state dump derives from an account, such as its hashes. Fails if a
/// hash shows that the dump left out the account's code or storage.
fn strip_derived_fields(account: &mut Value) -> anyhow::Result<()> {
    let account = account.as_object_mut().context("expected an object")?;
    for (hash_field, empty_hash, content) in [
        ("codeHash", KECCAK_EMPTY, "code"),
        ("root", EMPTY_ROOT_HASH, "storage"),
    ] {
        let hash = account
            .remove(hash_field)
            .and_then(|hash| hash.as_str()?.parse::<B256>().ok());
        ensure!(
            hash.is_none_or(|hash| hash == empty_hash) || account.contains_key(content),
            "the dump lacks this account's {content}; dump the state with it"
        );
    }

    account.retain(|name, _| !["address", "key"].contains(&name.as_str()));
    Ok(())
}

/// Checks a contract's code against its published hash, and returns the contract's account.
fn predeploy(address: &Address, contract: Value) -> anyhow::Result<Value> {
    let Value::Object(mut account) = contract else {
        bail!("expected an object with the contract's `code`");
    };
    let code = account.get("code").and_then(Value::as_str);
    let code = code.context("`code` is missing")?;
    let code: Bytes = code.parse().context("`code` is not hexadecimal with 0x")?;
    ensure!(!code.is_empty(), "`code` is empty");

    let stated_hash = match account.remove("codeHash") {
        None => None,
        Some(hash) => {
            let hash = hash.as_str().and_then(|hash| hash.parse::<B256>().ok());
            Some(hash.context("`codeHash` is not 32 bytes in hexadecimal")?)
        }
    };
    let known_hash = KNOWN_CODE_HASHES
        .iter()
        .find_map(|(known_address, hash)| (known_address == address).then_some(*hash));

    let found = keccak256(&code);
    let published_hash = known_hash.or(stated_hash).with_context(|| {
        format!(
            "the expected code hash is unknown. Compare the code's hash {found} with the one that its \
             authors publish, and add it as `codeHash`"
        )
    })?;
    for expected in [Some(published_hash), stated_hash].into_iter().flatten() {
        ensure!(
            found == expected,
            "the code has the hash {found}, and the published one is {expected}: this is another contract or another \
             version of it"
        );
    }

    account.entry("balance").or_insert_with(|| "0x0".into());
    // EIP-161: a contract begins with nonce 1.
    account.entry("nonce").or_insert_with(|| "0x1".into());
    Ok(Value::Object(account))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_is_compared_with_the_published_hash() {
        // tests/clients/test_accounts.py has the contracts whose hashes are known.
        let (known, other) = (KNOWN_CODE_HASHES[0].0, Address::repeat_byte(7));
        let (code, hash) = ("0x5f5ff3", keccak256([0x5f, 0x5f, 0xf3]));
        let account = predeploy(&other, json!({ "code": code, "codeHash": hash })).unwrap();
        assert_eq!(
            account,
            json!({ "code": code, "balance": "0x0", "nonce": "0x1" })
        );
        let wrong = B256::repeat_byte(1);
        for (address, contract, named) in [
            (known, json!({ "code": code }), "another contract"),
            (
                known,
                json!({ "code": code, "codeHash": hash }),
                "another contract",
            ),
            (
                other,
                json!({ "code": code, "codeHash": wrong }),
                "another contract",
            ),
            (other, json!({ "code": code }), "add it as `codeHash`"),
            (
                other,
                json!({ "code": code, "codeHash": "0x12" }),
                "not 32 bytes",
            ),
            (other, json!({ "code": "0x" }), "empty"),
            (other, json!({}), "missing"),
            (other, json!(1), "an object"),
        ] {
            let error = predeploy(&address, contract).unwrap_err().to_string();
            assert!(error.contains(named), "no {named} in {error}");
        }
    }
}
