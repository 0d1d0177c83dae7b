use std::assert_matches;

use serde_json::{Value, json};

use super::*;
use crate::permissions::{PERMISSIONS_ADDRESS, permissions_code};

const NOW: u64 = 1_790_000_000;
const A: &str = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";

/// A small template, with a value at this path.
fn with(path: &str, value: Value) -> Value {
    let mut document = json!({ "config": { "chainId": 4242 }, "alloc": { A: { "balance": "9" } } });
    *path
        .split('.')
        .fold(&mut document, |at, name| &mut at[name]) = value;
    document
}

fn read(document: &Value) -> TemplateFile {
    TemplateFile::read(&document.to_string(), NOW).unwrap()
}

fn issues(file: &TemplateFile) -> Vec<(&str, GenesisFieldIssue)> {
    let findings = file.findings.iter();
    findings
        .map(|one| (one.field_path.as_str(), one.issue.clone()))
        .collect()
}

#[test]
fn our_own_template_has_no_findings() {
    let own = with("config", axolotl_common::genesis::chain_config(4242));
    assert_eq!(read(&own).for_new_chain(), Ok(Vec::new()));
}

#[test]
fn a_field_for_an_old_release_is_refused_only_for_a_new_chain() {
    for (path, old, current) in [
        ("axolotl.compactStorage", json!(false), json!(true)),
        ("axolotl.oldestRelease", json!("0.6"), json!("0.7")),
    ] {
        assert_eq!(read(&with(path, current)).for_new_chain(), Ok(Vec::new()));

        let file = read(&with(path, old));
        let refusal = GenesisFieldIssue::ForOldRelease.at(path);
        assert_eq!(
            file.for_new_chain(),
            Err(TemplateError::Refused(vec![refusal]))
        );
        assert_eq!(file.differences(&file.provisional_spec.genesis), []);
    }
}

#[test]
fn genesis_fields_of_other_clients_are_translated_to_their_axolotl_equivalents() {
    assert_eq!(
        read(&with("gaslimit", json!("9000000")))
            .provisional_spec
            .initial_params
            .gas_limit,
        9_000_000
    );
    assert_eq!(
        read(&with("config.zeroBaseFee", json!(true)))
            .provisional_spec
            .initial_params
            .base_fee_floor,
        0
    );
    assert_ne!(
        read(&with("config.zeroBaseFee", json!(false)))
            .provisional_spec
            .initial_params
            .base_fee_floor,
        0
    );
    assert_eq!(
        read(&with("config.osakatime", json!(0)))
            .provisional_spec
            .osaka_time,
        Some(0)
    );
    for id in ["4242", "0x1092"] {
        assert_eq!(
            read(&with("config.chainId", json!(id)))
                .provisional_spec
                .chain_id(),
            4242
        );
    }
}

#[test]
fn genesis_fields_that_have_no_effect_are_reported_and_removed() {
    for (path, value, field) in [
        (
            "config.contractSizeLimit",
            json!(65_536),
            "config.contractSizeLimit",
        ),
        (
            "config.qbft",
            json!({ "blockperiodseconds": 3 }),
            "config.qbft.blockperiodseconds",
        ),
        (
            "config.ibft2",
            json!({ "blockreward": "1000" }),
            "config.ibft2.blockreward",
        ),
        ("config.ethash", json!({}), "config.ethash"),
        (
            "config.constantinoplefixblock",
            json!(0),
            "config.constantinoplefixblock",
        ),
        (
            "config.terminalTotalDifficulty",
            json!(5),
            "config.terminalTotalDifficulty",
        ),
        ("extraData", json!("0xf87a"), "extraData"),
    ] {
        let file = read(&with(path, value));
        assert!(
            matches!(issues(&file)[..], [(found, GenesisFieldIssue::Ignored(_))] if found == field),
            "{:?}",
            file.findings
        );
        assert!(file.for_new_chain().is_ok());
        let pointer = format!("/{}", path.replace('.', "/"));
        assert_eq!(
            file.provisional_spec.genesis.value().pointer(&pointer),
            None
        );
    }
}

#[test]
fn private_keys_are_removed() {
    for name in ["privateKey", "secretKey"] {
        let file = read(&with(&format!("alloc.{A}.{name}"), json!("11".repeat(32))));
        assert_eq!(
            issues(&file),
            [(&*format!("alloc.*.{name}"), GenesisFieldIssue::PrivateKey)]
        );
        assert_eq!(
            file.provisional_spec.genesis.value()["alloc"][A],
            json!({ "balance": "9" })
        );
    }
}

#[test]
fn a_genesis_template_with_unenforced_access_restrictions_or_unusable_fields_is_refused() {
    let roles = json!({ "balance": "0", "code": permissions_code() });
    let upgrades = json!([{ "contractDeployerAllowListConfig": {} }]);
    let future = GenesisFieldIssue::Future {
        time: NOW * 1_000,
        now: NOW,
    };
    for (path, value, issue) in [
        (
            "config.txAllowListConfig",
            json!({ "adminAddresses": [A] }),
            GenesisFieldIssue::Restriction,
        ),
        (
            "config.precompileUpgrades",
            upgrades,
            GenesisFieldIssue::Restriction,
        ),
        (
            "config.qip714Block",
            json!(0),
            GenesisFieldIssue::Restriction,
        ),
        (
            "config.axolotl",
            json!({ "baseFeeFloor": 0 }),
            GenesisFieldIssue::Misplaced,
        ),
        (
            &format!("alloc.{PERMISSIONS_ADDRESS}"),
            roles,
            GenesisFieldIssue::RolesOff,
        ),
        (
            &format!("alloc.{A}.Balance"),
            json!("1"),
            GenesisFieldIssue::Repeated,
        ),
        ("timestamp", json!((NOW * 1_000).to_string()), future),
    ] {
        let Err(TemplateError::Refused(refusals)) = read(&with(path, value)).for_new_chain() else {
            panic!("{path} is accepted");
        };
        assert_eq!(refusals[0].issue, issue, "{path}");
    }
    let twice = format!(
        r#"{{"config":{{"chainId":1}},"alloc":{{"{A}":{{"balance":"9"}},"{A}":{{"balance":"7"}}}}}}"#
    );
    let file = TemplateFile::read(&twice, NOW).unwrap();
    assert_eq!(
        issues(&file),
        [(&*format!("alloc.{A}"), GenesisFieldIssue::Repeated)]
    );
}

#[test]
fn genesis_template_errors_name_the_offending_field_or_format() {
    let error = |document: Value| TemplateFile::read(&document.to_string(), NOW).unwrap_err();
    let wrapped = json!({ "genesis": { "alloc": {} }, "params": { "chainID": 1 } });
    assert_eq!(error(wrapped), TemplateError::Wrapped);
    let later = error(with("config.amsterdamTime", json!(0))).to_string();
    assert!(later.contains("config.amsterdamTime"), "{later}");
    let huge = error(with("gasLimit", json!("0x1fffffffffffff"))).to_string();
    assert!(huge.contains("lower gasLimit to 20400000"), "{huge}");
    let large = read(&with("gasLimit", json!("3000000000")));
    assert_matches!(
        issues(&large)[..],
        [("gasLimit", GenesisFieldIssue::Slow(_))]
    );
}

#[test]
fn a_chain_created_by_an_earlier_release_still_matches_its_genesis_template_with_warnings() {
    let mut document = with("config.txAllowListConfig", json!({ "adminAddresses": [A] }));
    document["gaslimit"] = "9000000".into();
    let file = read(&document);
    let old = check_template(&file.verbatim_template, None, NOW).unwrap();
    assert_eq!(old.initial_params.gas_limit, 20_400_000);
    for chain in [&old, &file.provisional_spec] {
        assert_eq!(file.differences(&chain.genesis), []);
    }
    assert_eq!(
        read(&with("config.chainId", json!(1))).differences(&old.genesis)[0].field_path,
        "config.chainId"
    );
    let warnings: Vec<String> = findings_in(old.genesis.value())
        .iter()
        .map(ToString::to_string)
        .collect();
    assert_eq!(
        warnings,
        [
            "genesis field `gaslimit` has no effect: only `gasLimit` has",
            "genesis field `config.txAllowListConfig` is NOT enforced",
        ]
    );
}
