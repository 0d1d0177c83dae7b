//! Encodes the receipts of a block from their JSON, and checks the fields that no root covers.

use std::collections::BTreeSet;

use alloy_primitives::{Address, B256, Bloom, Bytes, Log, U8, U64, U256, keccak256};
use alloy_rlp::Encodable;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{ActualTransactionPosition, ProofFault, encode_typed, transaction::ProvenTransaction};

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ReceiptFields {
    transaction_hash: B256,
    #[serde(rename = "type")]
    tx_type: Option<U8>,
    status: Option<U64>,
    /// The state root after the transaction, which receipts had in place of a status before
    /// Byzantium.
    root: Option<B256>,
    cumulative_gas_used: U64,
    gas_used: U64,
    effective_gas_price: Option<U256>,
    from: Option<Address>,
    to: Option<Address>,
    contract_address: Option<Address>,
    logs_bloom: Bloom,
    logs: Vec<LogFields>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct LogFields {
    address: Address,
    topics: Vec<B256>,
    data: Bytes,
    transaction_hash: Option<B256>,
    log_index: U64,
    removed: Option<bool>,
}

impl ReceiptFields {
    fn encode(&self, kind: u8) -> Vec<u8> {
        let to_log =
            |log: &LogFields| Log::new_unchecked(log.address, log.topics.clone(), log.data.clone());
        let logs: Vec<Log> = self.logs.iter().map(to_log).collect();
        let root = self.root.unwrap_or_default();
        let outcome: &dyn Encodable = match &self.status {
            Some(status) => status,
            None => &root,
        };

        let fields = [outcome, &self.cumulative_gas_used, &self.logs_bloom, &logs];
        encode_typed(kind, &fields)
    }

    /// Checks the fields that follow from the transaction, and from the gas used before it.
    fn check(
        &self,
        tx: &ProvenTransaction,
        gas_used_before: U64,
        position: ActualTransactionPosition,
    ) -> Result<(), ProofFault> {
        position.require("transactionHash", self.transaction_hash == tx.hash)?;
        position.compare("type", self.tx_type, U8::from(tx.tx_type))?;
        position.compare("from", self.from, tx.from)?;

        // Early releases of Besu have neither `from` nor `to`.
        let has_no_parties = self.from.is_none() && self.to.is_none();
        position.require("to", has_no_parties || self.to == tx.to)?;

        let gas_used = self.cumulative_gas_used.checked_sub(gas_used_before);
        position.require("gasUsed", gas_used == Some(self.gas_used))?;
        let price = tx.effective_gas_price;
        position.compare("effectiveGasPrice", self.effective_gas_price, price)?;

        // Clients differ in whether a creation that failed has an address.
        let created_address = tx.to.is_none().then(|| tx.from.create(tx.nonce));
        let has_failed = self.status == Some(U64::ZERO);
        let is_omitted = has_failed && self.contract_address.is_none();
        position.require(
            "contractAddress",
            is_omitted || self.contract_address == created_address,
        )?;

        for log in &self.logs {
            position.compare("logs.transactionHash", log.transaction_hash, tx.hash)?;
            position.compare("logs.removed", log.removed, false)?;
        }
        Ok(())
    }
}

/// Checks the receipts of a block against its transactions. Returns their encodings for the root,
/// and the hashes of the addresses and topics in their logs.
///
/// Two things are corrected in place: a private receipt becomes the public one, and logs are
/// numbered consecutively across the block.
pub(super) fn check_all(
    receipts: &mut [Value],
    transactions: &[ProvenTransaction],
    first_position: ActualTransactionPosition,
) -> Result<(Vec<Vec<u8>>, BTreeSet<B256>), ProofFault> {
    if receipts.len() != transactions.len() {
        return Err(ProofFault::Root("receipts"));
    }

    let mut encoded = Vec::new();
    let mut log_keys = BTreeSet::new();
    let mut gas_used_before = U64::ZERO;
    let mut logs_before = 0;
    let mut has_dropped_logs = false;

    for (index, (json, tx)) in receipts.iter_mut().zip(transactions).enumerate() {
        let position = ActualTransactionPosition {
            transaction_index: index,
            ..first_position
        };
        if tx.is_goquorum_private {
            has_dropped_logs |= make_public(json);
        }
        let receipt = ReceiptFields::deserialize(&*json)?;
        receipt.check(tx, gas_used_before, position)?;
        position.check_position(json)?;

        let logs = json.get_mut("logs").and_then(Value::as_array_mut);
        let logs = logs.into_iter().flatten().zip(&receipt.logs);
        for (index_in_receipt, (json, log)) in logs.enumerate() {
            position.check_position(json)?;
            log_keys.insert(keccak256(log.address));
            log_keys.extend(log.topics.iter().map(keccak256));

            // In a receipt, older releases of Besu number the logs from the start of the receipt,
            // although their `eth_getLogs` numbers them across the block. Accept both, and store
            // the index in the block.
            let index_in_block = U64::from(logs_before + index_in_receipt);
            let is_index_valid =
                [index_in_block, U64::from(index_in_receipt)].contains(&log.log_index);
            position.require("logs.logIndex", is_index_valid || has_dropped_logs)?;
            if let Some(stated) = json.get_mut("logIndex") {
                *stated = json!(index_in_block);
            }
        }

        encoded.push(receipt.encode(tx.tx_type));
        gas_used_before = receipt.cumulative_gas_used;
        logs_before += receipt.logs.len();
    }
    Ok((encoded, log_keys))
}

/// Turns the receipt of a private transaction into the one that the header's root covers: a success
/// without logs. The node of a party to the transaction shows the private outcome, which other
/// clients must not get. Returns whether any logs were dropped.
fn make_public(receipt: &mut Value) -> bool {
    let Some(fields) = receipt.as_object_mut() else {
        return false;
    };
    fields.remove("revertReason");
    fields.insert("logsBloom".to_owned(), json!(Bloom::ZERO));
    if let Some(status) = fields.get_mut("status") {
        *status = json!(U64::ONE);
    }

    let private_logs = fields.insert("logs".to_owned(), json!([]));
    private_logs.is_some_and(|logs| logs != json!([]))
}
