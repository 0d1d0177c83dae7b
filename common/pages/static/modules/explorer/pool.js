// @ts-check
// The transaction pool, and why each of its transactions waits.

/** @import { Gateway, Request, Transaction, View } from "./rpc.js" */
import { number } from "../format.js";
import { method } from "./lists.js";
import { PAGE, numberedPager, pageNumber } from "./paging.js";
import { addressLink, badge, card, gwei, heading, listing, note, transactionLink } from "./parts.js";
import { hasText, t } from "./texts.js";

/**
 * @typedef {{transaction: Transaction, status: "pending" | "queued", reason: string, expectedNonce?: string}} Waiting
 */

/** The most that a node returns at once. */
const SEARCH_PAGE = 100;

/** @param {Gateway} gateway @param {number} offset @param {number} limit @returns {Promise<{total: string, transactions: Waiting[]}>} */
const read = (gateway, offset, limit) => gateway.call("axolotl_poolTransactions", offset, limit);

/** @param {Waiting} waiting */
export const waitingBadge = ({ status, reason }) => badge(t(status), reason === "next_in_line" ? "" : "warn");

/** Explains the wait; a later release's reason is shown as its code. @param {Waiting} waiting */
export const whyWaiting = ({ reason, expectedNonce }) => (hasText(`waits_${reason}`) ? t(`waits_${reason}`, { nonce: number(expectedNonce ?? 0) }) : reason);

/** Finds a transaction by bisection: the pool is listed by sender, then nonce. @param {Gateway} gateway @param {Transaction} wanted */
export async function findWaiting(gateway, { hash, from, nonce }) {
  for (let [low, high, page] = [0, Number.POSITIVE_INFINITY, 0]; low <= high; page = (low + high) >> 1) {
    const { total, transactions } = await read(gateway, page * SEARCH_PAGE, SEARCH_PAGE);
    const found = transactions.find(({ transaction }) => transaction.hash === hash);
    if (found) return found;
    const first = transactions[0]?.transaction;
    if (first && (first.from < from || (first.from === from && BigInt(first.nonce) < BigInt(nonce)))) low = page + 1;
    else high = page - 1;
    high = Math.min(high, Math.ceil(Number(total) / SEARCH_PAGE) - 1);
  }
  return null;
}

/** @param {Request} request @returns {Promise<View>} */
export async function poolView({ gateway, query }) {
  const page = pageNumber(query);
  const { total, transactions } = await read(gateway, page * PAGE, PAGE);
  const cells = transactions.map((waiting) => {
    const { transaction } = waiting;
    return [
      transactionLink(transaction.hash),
      method(transaction),
      addressLink(transaction.from),
      transaction.to && addressLink(transaction.to),
      number(transaction.nonce),
      gwei(transaction.maxFeePerGas ?? transaction.gasPrice),
      [waitingBadge(waiting), " ", whyWaiting(waiting)],
    ];
  });
  const list = cells.length ? listing("pool", ["transaction", "method", "from", "to", "#nonce", "#max_fee", "why"], cells) : note(t("no_waiting"));
  return { title: t("pool"), content: [heading(t("pool")), card(null, numberedPager(page, Number(total)), list), note(t("one_pool"))], isLive: true };
}
