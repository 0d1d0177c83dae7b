//! Each kind of file that people write is read in the forms in which they save it.

use std::fs;

use alloy_consensus::Transaction as _;
use alloy_primitives::keccak256;
use serde_json::{Value, json};

use crate::{
    fake::{Fake, Faults},
    tool::Home,
};

const A: &str = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266";
const B: &str = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8";
const KEY_OF_B: &str = "59c6995e998f97a5a0044966f0945389dc9e86dae88c7a8412f4603b6b78690d";

/// A text as an editor on Linux saves it, as Notepad does, and as PowerShell does.
fn forms(text: &str) -> [Vec<u8>; 3] {
    let windows = format!("\u{feff}{}\r\n", text.trim_end().replace('\n', "\r\n"));
    [
        text.into(),
        windows.clone().into(),
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
    ]
}

/// Runs a command with each form of these files, and with each as a pipe; returns its output, which must not differ.
pub(crate) async fn in_every_form(home: &Home, files: &[(&str, &str)], words: &str) -> String {
    let mut outputs = Vec::new();
    for form in 0..3 {
        for (name, text) in files {
            fs::write(home.path(name), &forms(text)[form]).unwrap();
        }
        let _ = fs::remove_dir_all(home.path(".axolotl"));
        outputs.push(home.succeed(words).await.stdout);
    }
    for (name, text) in files
        .iter()
        .filter(|(name, _)| words.contains(&format!(" {name}")) && !name.ends_with(".toml"))
    {
        let with = |path: &str| {
            words
                .split(' ')
                .map(|word| if word == *name { path } else { word })
                .collect::<Vec<_>>()
                .join(" ")
        };
        let _ = fs::remove_dir_all(home.path(".axolotl"));
        home.fail(
            &with("~/missing"),
            1,
            &[home.path("missing").to_str().unwrap()],
        )
        .await;
        let piped = home.run_with(&with("/dev/stdin"), text).await;
        assert_eq!(piped.code, 0, "{name} as a pipe: {piped:#?}");
        outputs.push(piped.stdout.replace("/dev/stdin", name));
    }
    assert!(
        outputs.iter().all(|output| *output == outputs[0]),
        "{words}: {outputs:#?}"
    );
    outputs.swap_remove(0)
}

#[tokio::test]
async fn settings_tokens_and_certificates_are_read_in_any_text_encoding_and_line_ending() {
    let home = Home::new();
    let issued = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let (certificate, key, secret) = (
        issued.cert.pem(),
        issued.signing_key.serialize_pem(),
        "5e".repeat(32),
    );
    let toml = "rpc_token_file = 'secret'\nrpc_jwt_secret_file = 'secret'\nkey_password_file = 'secret'\n\
                tls_cert_file = 'cert'\ntls_key_file = 'key'\nalert_webhook_url = 'https://127.0.0.1:1/hook'\n\
                alert_webhook_ca_file = 'cert'\nalert_webhook_secret_file = 'secret'\nkeep_replaced = '2H'\nnode_disk = '20 GiB'\n";
    let files = [
        ("a.toml", toml),
        ("secret", &secret),
        ("cert", &certificate),
        ("key", &key),
    ];
    in_every_form(&home, &files, "config check --config a.toml").await;

    let env = "export GATEWAY_PORT=8645\n# A comment\nREGISTRY_PORT=\"9190\" # another\n";
    let shown = in_every_form(
        &home,
        &[(".env", env)],
        "config show --docker --compose-file compose.yml",
    )
    .await;
    assert!(
        shown.contains("8645 ") && shown.contains("9190 "),
        "{shown}"
    );
}

#[tokio::test]
async fn genesis_files_and_account_dumps_are_read_in_any_text_encoding_and_line_ending() {
    let home = Home::new();
    let template = home
        .succeed(&format!(
            "genesis template --chain-id 0x1092 --fund {}=1ETH",
            &B[2..]
        ))
        .await
        .stdout;
    let checked = in_every_form(
        &home,
        &[("t.json", &template)],
        "genesis check t.json --json",
    )
    .await;
    let checked: Value = serde_json::from_str(&checked).unwrap();
    assert_eq!(
        (&checked["chain_id"], &checked["template"]),
        (&json!(4242), &json!(true))
    );
    assert!(template.contains("0xde0b6b3a7640000"), "{template}");

    let validator = format!("node1,0x{},0x{}", "11".repeat(32), "22".repeat(16));
    let genesis = home
        .succeed(&format!("genesis make --dev --validator {validator}"))
        .await
        .stdout;
    let small = in_every_form(&home, &[("g.json", &genesis)], "genesis show g.json").await;
    // A large document is read as a stream.
    let padded = genesis.replace('\n', &format!("{}\n", " ".repeat(30_000)));
    assert_eq!(
        in_every_form(&home, &[("g.json", &padded)], "genesis show g.json").await,
        small
    );

    let dump =
        json!({ "root": "00", "accounts": { B: { "balance": "12", "nonce": 3, "address": B } } });
    let made = in_every_form(
        &home,
        &[("dump.json", &format!("{dump:#}"))],
        "genesis template --chain-id 5 --alloc dump.json",
    )
    .await;
    let made: Value = serde_json::from_str(&made).unwrap();
    assert_eq!(
        made["alloc"],
        json!({ B.to_lowercase(): { "balance": "12", "nonce": 3 } })
    );
    home.write(
        "dump.json",
        &json!({ "accounts": { B: { "balance": "1", "codeHash": keccak256("code") } } })
            .to_string(),
    );
    home.fail(
        "genesis template --chain-id 5 --alloc dump.json",
        1,
        &["lacks this account's code"],
    )
    .await;
}

#[tokio::test]
async fn a_genesis_template_keeps_imported_roles_and_delays_recovery_if_empty_blocks_are_rare() {
    let home = Home::new();
    home.succeed(&format!(
        "genesis template --chain-id 5 --administrator {B} --sender {A} --out 1.json"
    ))
    .await;
    let second = home
        .succeed("genesis template --chain-id 5 --alloc 1.json --empty-block-interval 2m")
        .await;
    let template: Value = serde_json::from_str(&second.stdout).unwrap();
    assert_eq!(template["axolotl"]["permissions"], true);
    assert_eq!(template["axolotl"]["timing"]["sealVetoMs"], 360_000);
    assert!(second.stderr.contains("at least 6m"), "{second:?}");
    let third = home
        .succeed("genesis template --chain-id 5 --alloc 1.json --empty-block-interval 60s")
        .await;
    assert!(!third.stdout.contains("sealVetoMs"), "{third:?}");
}

#[tokio::test]
async fn keys_mnemonics_keystores_and_passwords_are_read_in_any_text_encoding_and_line_ending() {
    let home = Home::new();
    let mnemonic = "test test test test test test\ntest test test test test junk";
    let import = "wallet import a --password-file pass";
    let shown = in_every_form(
        &home,
        &[("words", mnemonic), ("pass", "green pond")],
        &format!("{import} --mnemonic-file words"),
    )
    .await;
    assert!(shown.contains(A), "{shown}");
    let shown = in_every_form(
        &home,
        &[("key", KEY_OF_B)],
        &format!("{import} --key-file key"),
    )
    .await;
    assert!(shown.contains(B), "{shown}");
    let keystore = fs::read_to_string(home.path(".axolotl/wallet/a.json")).unwrap();
    let files = [("keystore", &*keystore), ("pass", "green pond")];
    assert!(
        in_every_form(&home, &files, &format!("{import} --keystore keystore"))
            .await
            .contains(B)
    );
}

#[tokio::test]
async fn contract_deploy_accepts_solc_json_output_with_exactly_one_contract() {
    let fake = Fake::start(Faults::default()).await;
    let home = Home::of(&fake);
    let contract = json!({ "abi": [], "evm": { "bytecode": { "object": "60015ff3" } } });
    let standard = json!({ "contracts": { "a.sol": { "A": contract } } });
    let combined = json!({ "contracts": { "a.sol:A": { "abi": "[]", "bin": "60015ff3" } } });
    for (form, output) in [contract, standard, combined].iter().enumerate() {
        fs::write(home.path("out.json"), &forms(&output.to_string())[form]).unwrap();
        home.succeed("contract deploy out.json --dev 0").await;
        let mut sent = fake.taken().into_iter();
        let code = sent.find(|tx| tx.nonce() == form as u64).unwrap();
        assert_eq!(code.input().to_string(), "0x60015ff3");
    }
    home.write(
        "out.json",
        &json!({ "contracts": { "a.sol": { "A": {}, "B": {} } } }).to_string(),
    );
    home.fail(
        "contract deploy out.json --dev 0",
        1,
        &["2 contracts (A, B)"],
    )
    .await;
}

#[tokio::test]
async fn a_dash_as_a_file_argument_is_refused_and_creates_no_file() {
    let home = Home::new();
    for command in [
        "snapshot dump",
        "snapshot export",
        "snapshot verify chain.snapshot --genesis genesis.json --records",
        "tx 0x12 --proof",
        "genesis template --out",
        "genesis import old.json --out",
        "wallet export alice --out",
        "authority new-key",
        "owner new-key",
        "registry backup --password-file pw",
        "restore --unpack",
        "manual",
    ] {
        home.fail(&format!("{command} -"), 2, &["standard input or output"])
            .await;
        assert!(!home.path("-").exists(), "{command}");
    }
}
