//! What only a bucket has: uploads in parts, and credentials.

use std::{fs, net::TcpListener};

use alloy_primitives::{Bytes, TxKind};
use anyhow::ensure;
use axolotl_client::json_rpc::JsonRpcClient;
use axolotl_tests::{
    Dice,
    application::Application,
    isolation,
    s3::{BUCKET, S3Server, SECRET},
};
use serde_json::{Value, json};

use super::{CONSENTS, Shell, check_no_chain, lose_site, number, unpack};

/// More than the first part of an upload, which has 8 MiB.
const BALLAST_BYTES: u64 = 9 << 20;
/// Fits into a transaction.
const CALL_DATA_BYTES: u64 = 120 << 10;

/// Fills blocks with call data that does not compress.
pub(super) async fn add_ballast(gateway: &JsonRpcClient) -> anyhow::Result<()> {
    let (app, mut dice) = (Application::funded(gateway).await?, Dice::new("ballast"));
    for _ in 0..BALLAST_BYTES.div_ceil(CALL_DATA_BYTES) {
        let words = (0..CALL_DATA_BYTES / 8).map(|_| dice.below(u64::MAX));
        let data: Vec<u8> = words.flat_map(u64::to_le_bytes).collect();
        app.send(TxKind::Call(app.account.address()), &data, 5_000_000)
            .await?;
    }
    Ok(())
}

/// Writes a genesis template whose contracts have so many times the ballast, in code that does not compress.
pub(super) async fn write_heavy_template(
    shell: &Shell,
    name: &str,
    times: u64,
) -> anyhow::Result<()> {
    const CODE_BYTES: u64 = 24_000;
    let template = shell.run("genesis template --chain-id 7777 --dev").await?;
    let (mut template, mut dice) = (
        serde_json::from_str::<Value>(&template)?,
        Dice::new("ballast"),
    );
    for number in 0..times * BALLAST_BYTES / CODE_BYTES {
        let words = (0..CODE_BYTES / 8).map(|_| dice.below(u64::MAX));
        // The first byte is STOP, since some others are refused there.
        let code = Bytes::from_iter([0].into_iter().chain(words.flat_map(u64::to_le_bytes)));
        template["alloc"][format!("0xba{number:038x}")] = json!({ "balance": "0x0", "code": code });
    }
    Ok(fs::write(shell.path(name), template.to_string())?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_multipart_s3_backup_is_restored_only_with_the_right_password_and_credentials()
-> anyhow::Result<()> {
    let (s3, shell) = (S3Server::start().await?, Shell::new()?);
    fs::write(shell.path("s3.env"), s3.credentials())?;
    fs::write(
        shell.path("wrong.env"),
        s3.credentials().replace(SECRET, "mistyped"),
    )?;
    fs::write(shell.path("typo"), "a passwodr\n")?;
    let gateway = shell.up("", "--nodes 1").await?;
    add_ballast(&gateway).await?;
    let archive = format!(
        "{} --password-file pass --credentials-file s3.env",
        s3.url()
    );
    let base = shell.json(&format!("backup {archive}")).await?;
    ensure!(
        number(&base, "bytes")? < BALLAST_BYTES / 10 && base["oldest_block"] == 1,
        "{base}"
    );
    let height = format!("{:#x}", number(&base, "height")?);
    let block = gateway
        .call("eth_getBlockByNumber", json!([height, false]))
        .await?;

    let objects = s3.listing().await?;
    let restore = format!("restore --home other {CONSENTS}");
    for (right, wrong, reason) in [
        ("file pass", "file typo", "the password is wrong"),
        (BUCKET, "mistyped", "the bucket does not exist"),
        ("s3.env", "wrong.env", "access is denied"),
    ] {
        for command in ["backup --follow", "backup list", restore.as_str()] {
            let line = format!("{command} {}", archive.replace(right, wrong));
            let refusal = shell.refuses(&line, reason).await?;
            ensure!(!refusal.contains(SECRET), "the key was printed");
        }
    }
    let elsewhere = archive.replace("/chain?", "/mistyped?");
    shell
        .refuses(&format!("{restore} {elsewhere}"), "there is no backup")
        .await?;
    check_no_chain(&shell, "other")?;
    ensure!(s3.listing().await? == objects, "the archive was changed");

    lose_site(&shell).await?;
    let snapshot = unpack(&shell, &format!("restore {archive}")).await?;
    ensure!(
        snapshot["block_hash"] == block["hash"],
        "{snapshot}, {block}"
    );
    ensure!(number(&snapshot, "bytes")? > BALLAST_BYTES, "{snapshot}");
    shell.0.finish().await
}

/// Runs without a network, so that not even a faulty program could look for credentials elsewhere.
#[tokio::test]
async fn without_credentials_no_request_is_sent() -> anyhow::Result<()> {
    isolation::run(async || {
        let (shell, endpoint) = (Shell::new()?, TcpListener::bind("127.0.0.1:0")?);
        let url = format!("s3://{BUCKET}?endpoint=http://{}", endpoint.local_addr()?);
        for (command, lacking) in [
            ("restore", "AWS_ACCESS_KEY_ID"),
            ("backup list", "AWS_ACCESS_KEY_ID"),
            (
                "AWS_ACCESS_KEY_ID=archiver restore",
                "AWS_SECRET_ACCESS_KEY",
            ),
        ] {
            let line = format!("{command} {url} --password-file pass");
            shell
                .refuses(&line, &format!("the credentials lack {lacking}"))
                .await?;
        }
        endpoint.set_nonblocking(true)?;
        ensure!(endpoint.accept().is_err(), "the endpoint was called");
        shell.0.finish().await
    })
    .await
}
