// @ts-check
// Tables of transactions and of blocks.

/** @import { Position } from "./paging.js" */
/** @import { Block, Gateway, Receipt, Transaction } from "./rpc.js" */
import { el } from "../dom.js";
import { number } from "../format.js";
import { changeBadge, proposer } from "./consensus.js";
import { readEpochs } from "./epochs.js";
import { size } from "./hex.js";
import { functionName } from "./library.js";
import { addressLink, age, badge, blockLink, ether, gasBar, gwei, icon, listing, transactionLink } from "./parts.js";
import { outcomeOf, readOrigin } from "./rpc.js";
import { t } from "./texts.js";

/** @typedef {{position: Position, hash: string, timestamp: string, transaction?: Transaction, receipt?: Receipt}} Row */

const MARKS = { succeeded: "M3 8.5 6.5 12 13 4.5", reverted: "M4 4l8 8M12 4l-8 8", unknown: "M4 8h8" };

/** @param {Transaction} transaction in a block @param {Receipt} [receipt] @returns {Row} */
export const rowOf = (transaction, receipt) => ({
  position: [Number(transaction.blockNumber), Number(transaction.transactionIndex)],
  hash: transaction.hash,
  timestamp: String(transaction.blockTimestamp),
  transaction,
  receipt,
});

/** @param {Block} block @returns {Row[]} */
export const rowsOf = (block) => block.transactions.map((hash, index) => ({ position: [Number(block.number), index], hash, timestamp: block.timestamp }));

/** Names what a transaction does. @param {Transaction} transaction @returns {HTMLElement} */
export function method({ to, input, value, authorizationList }) {
  if (!to) return badge(t("deployment"));
  if (size(input) < 4) return badge(t(size(input) ? "with_data" : authorizationList && !BigInt(value) ? "delegation" : "payment"));
  const name = functionName(input, to) ?? input.slice(0, 10);
  return el("span", { class: "badge method", title: name }, name);
}

/** @param {Receipt | undefined} receipt */
function statusMark(receipt) {
  const status = outcomeOf(receipt);
  return el("span", { class: `mark ${status}`, role: "img", "aria-label": t(status), title: t(status) }, icon(MARKS[status]));
}

/**
 * Makes a table of transactions, and stores in the rows what it had to request.
 * @param {Gateway} gateway @param {Row[]} rows @param {string} [own] the address whose page is open
 */
export async function transactionTable(gateway, rows, own) {
  /** @param {"transaction" | "receipt"} field @param {string} name */
  const complete = async (field, name) => {
    const lacking = rows.filter((row) => !row[field]);
    const answers = await gateway.each(name, lacking.map((row) => [row.hash]));
    for (const [at, row] of lacking.entries()) row[field] = answers[at];
  };
  await Promise.all([complete("transaction", "eth_getTransactionByHash"), complete("receipt", "eth_getTransactionReceipt")]);
  const cells = rows.map(({ position, hash, timestamp, transaction, receipt }) => {
    const to = transaction?.to ?? (receipt && outcomeOf(receipt) !== "reverted" ? receipt.contractAddress : null);
    return [
      [statusMark(receipt), transactionLink(hash)],
      transaction ? method(transaction) : null,
      blockLink(position[0]),
      age(timestamp),
      transaction ? addressLink(transaction.from, { own }) : null,
      to ? addressLink(to, { own }) : null,
      transaction ? el("span", { class: BigInt(transaction.value) ? null : "muted" }, ether(transaction.value)) : null,
    ];
  });
  return listing("transactions", ["transaction", "method", "block", "age", "from", "to", "#value"], cells);
}

/** @param {Gateway} gateway @param {Block[]} blocks */
export async function blockTable(gateway, blocks) {
  // A token may exclude `axolotl_`. The list then has keys for names, and a block's page says why.
  const [epochs, origin] = await Promise.all([readEpochs(gateway).catch(() => []), readOrigin(gateway)]);
  const cells = blocks.map((block) => [
    [blockLink(block.number), changeBadge(epochs, Number(block.number))],
    age(block.timestamp),
    proposer(epochs, block, origin),
    addressLink(block.miner),
    el("span", { class: block.transactions.length ? null : "muted" }, number(block.transactions.length)),
    gasBar(block.gasUsed, block.gasLimit),
    block.baseFeePerGas ? gwei(block.baseFeePerGas) : "–",
  ]);
  return listing("blocks", ["block", "age", "proposer", "fee_recipient", "#count", "#gas_used", "#base_fee"], cells);
}
