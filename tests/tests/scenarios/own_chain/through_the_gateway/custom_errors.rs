//! What commands print when a contract reverts with a custom error.

use axolotl_ledger::failures::MAX_REVERT_BYTES;
use axolotl_tests::application;

use super::*;

/// Reverts with `Short(7)`.
const SHORT: &str = "63c818d59a5f5260076020526024601cfd";

#[tokio::test(flavor = "multi_thread")]
async fn commands_decode_custom_errors_or_show_their_data() -> anyhow::Result<()> {
    let chain = Chain::start("1").await?;
    let deploy = async |nonce: u64, code: &str| {
        let data = format!("0x60{:02x}8060095f395ff3{code}", code.len() / 2);
        let request = json!([{ "from": PAYER, "data": data }]);
        let hash = chain.gateway.get("eth_sendTransaction", request).await?;
        receipt(&chain.gateway, hash).await?;
        anyhow::Ok(PAYER.parse::<Address>()?.create(nonce))
    };
    let short = deploy(0, SHORT).await?;
    // It reverts with its call data, so a function fails with the error of the same signature.
    let echo = deploy(1, &hex::encode(application::REVERTS)).await?;
    let note = json!([{ "name": "text", "type": "string" }, { "name": "list", "type": "int8[]" }]);
    let abi = json!([
        { "type": "function", "name": "pay", "inputs": [], "outputs": [], "stateMutability": "nonpayable" },
        { "type": "function", "name": "Note", "inputs": note, "outputs": [], "stateMutability": "nonpayable" },
        { "type": "error", "name": "Note", "inputs": note },
        { "type": "error", "name": "Short", "inputs": [{ "name": "need", "type": "uint256" }] },
    ]);
    let artifact = json!({ "abi": abi, "bytecode": SHORT });
    fs::write(
        chain.machine.cluster.home().join("c.json"),
        artifact.to_string(),
    )?;
    let fails = async |line: &str, reason: &str| {
        let (succeeded, text) = chain.command(line).await?;
        let expected = format!("execution reverted: {reason}");
        ensure!(!succeeded && text.contains(&expected), "{line}: {text}");
        ensure!(!text.contains('\x1b'), "{line}: {text:?}");
        Ok(())
    };

    let long = "x".repeat(MAX_REVERT_BYTES);
    // The estimate fails, or the transaction does.
    let ways = [
        "--dev 0",
        "--dev 0 --gas 200000",
        "--dev 0 --gas 200000 --json",
    ];
    for (call, reason) in [
        (format!("{short} pay"), "Short(7)"),
        (
            format!("{echo} Note {long} [1,-2]"),
            &format!("Note({long},[1,-2])"),
        ),
        (format!("{echo} Note a\x1bc []"), "Note(a"),
        (format!("{echo} pay"), "0x1b9265b8"),
        (format!("{REVERTS} pay"), "late"),
    ] {
        fails(&format!("contract call c.json {call}"), reason).await?;
        for way in ways {
            fails(&format!("contract send c.json {call} {way}"), reason).await?;
        }
    }
    for way in ways {
        fails(&format!("contract deploy c.json {way}"), "Short(7)").await?;
        fails(
            &format!("send {short} 0 {way}"),
            &format!("0xc818d59a{:064x}", 7),
        )
        .await?;
    }
    chain.finish().await
}
