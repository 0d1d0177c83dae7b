//! The human-readable report on a valid proof.

use std::time::{Duration, UNIX_EPOCH};

use axolotl_chain::{
    TrustedBlock,
    receipt_proof::{FinalityEvidence, VerifiedReceipt},
};
use axolotl_client::{output::time_text, table};
use axolotl_ledger::amount::ether;

/// Formats what was proven, and then what had to be assumed.
pub(super) fn render(receipt: &VerifiedReceipt, trusted: Option<TrustedBlock>) -> String {
    let outcome = if receipt.success {
        "succeeded"
    } else {
        "FAILED (it was reverted, and its gas is paid)"
    };
    let time = UNIX_EPOCH.checked_add(Duration::from_secs(receipt.timestamp));

    let mut lines = vec![
        (
            "Verified",
            format!("the transaction is final, and {outcome}"),
        ),
        ("Transaction", receipt.transaction_hash.to_string()),
        ("From", receipt.from.to_string()),
        (
            "To",
            receipt
                .to
                .map_or("a new contract".to_owned(), |to| to.to_string()),
        ),
        ("Amount", format!("{} ether", ether(receipt.value))),
    ];
    if let Some(contract) = receipt.contract_address {
        lines.push(("Contract", contract.to_string()));
    }
    lines.extend([
        ("Gas used", receipt.gas_used.to_string()),
        ("Logs", format_count(receipt.logs.len())),
        (
            "Block",
            format!("{} ({})", receipt.height, receipt.block_hash),
        ),
        (
            "Time",
            time.map_or(receipt.timestamp.to_string(), time_text),
        ),
    ]);

    match &receipt.finality_evidence {
        Some(finality) => lines.extend(finality_facts(finality)),
        None => lines.push((
            "Signers",
            "not checked; add --genesis-hash to see them".to_owned(),
        )),
    }
    if let Some(TrustedBlock { height, .. }) = trusted {
        let link = if receipt.is_ancestor_of_trusted_block {
            "parent hashes link the receipt's block up to it"
        } else {
            "the receipt's block is NOT proven to be its ancestor"
        };
        lines.push(("Trusted block", format!("{height}; {link}")));
    }

    if receipt.trust_assumptions.is_empty() {
        lines.push(("Assumes", "only the trusted block".to_owned()));
    }
    lines.extend(
        receipt
            .trust_assumptions
            .iter()
            .map(|assumed| ("Assumes", assumed.to_string())),
    );

    table::key_value_lines(&lines)
}

fn finality_facts(finality: &FinalityEvidence) -> [(&'static str, String); 3] {
    let names = Vec::from_iter(
        finality
            .signers
            .iter()
            .map(|member| member.node_id.as_str()),
    );
    let adoption = if finality.was_adopted_by_recovery {
        ", whose recovery adopted the block"
    } else {
        ""
    };
    let signers = format!(
        "{} ({} of {} validators of epoch {}{adoption})",
        names.join(", "),
        names.len(),
        finality.validator_count,
        finality.epoch
    );

    [
        (
            "Chain",
            format!("{}, genesis {}", finality.chain_id, finality.genesis_hash),
        ),
        ("Signers", signers),
        ("Epoch changes", format_count(finality.epoch_changes.len())),
    ]
}

fn format_count(count: usize) -> String {
    match count {
        0 => "none".to_owned(),
        _ => format!("{count}, listed by --json"),
    }
}
