// @ts-check
// One block, and its transactions page by page.

/** @import { Block, Gateway, Receipt, Request, Transaction, View } from "./rpc.js" */
import { el, pairs } from "../dom.js";
import { number } from "../format.js";
import { consensusOf } from "./consensus.js";
import { HASH, quantity } from "./hex.js";
import { rowOf, rowsOf, transactionTable } from "./lists.js";
import { PAGE, numberedPager, pageNumber } from "./paging.js";
import { addressLink, aside, card, dated, ether, fullHash, gasBar, gwei, heading, note } from "./parts.js";
import { orProblem, problem, readOrigin } from "./rpc.js";
import { t } from "./texts.js";

/** Reads a block. One below the origin has no total of fees: few clients have `ots_`. @param {Gateway} gateway @param {string} id @param {number} origin */
async function readDetails(gateway, id, origin) {
  const isHash = HASH.test(id);
  const height = Number(id === "latest" ? await gateway.call("eth_blockNumber") : id);
  if (isHash ? origin > 0 : height < origin) {
    const block = await (isHash ? gateway.call("eth_getBlockByHash", id, false) : gateway.call("eth_getBlockByNumber", quantity(height), false));
    if (!block) return null;
    if (Number(block.number) < origin) return { block: { ...block, transactionCount: block.transactions.length } };
  }
  return isHash ? gateway.call("ots_getBlockDetailsByHash", id) : gateway.call("ots_getBlockDetails", height);
}

/**
 * Page 0 is the end of the block, so the newest comes first, as in every other list.
 * @param {Gateway} gateway @param {Block} block @param {number} origin @param {number} page
 */
async function readRows(gateway, block, origin, page) {
  if (Number(block.number) < origin) return rowsOf(block).reverse().slice(page * PAGE, (page + 1) * PAGE);
  /** @type {{fullblock: {transactions: Transaction[]}, receipts: Receipt[]}} */
  const { fullblock, receipts } = await gateway.call("ots_getBlockTransactions", Number(block.number), page, PAGE);
  return fullblock.transactions.map((transaction, at) => ({ ...rowOf(transaction, receipts[at]), timestamp: block.timestamp })).reverse();
}

/** Returns the view of a block by number or hash; null if there is none. @param {Request} request @returns {Promise<View | null>} */
export async function findBlockView({ gateway, id, query }) {
  const origin = await readOrigin(gateway);
  const details = await readDetails(gateway, id, origin);
  if (!details) return null;
  const { block, totalFees } = details;
  const [height, total] = [Number(block.number), Number(block.transactionCount)];
  const title = t("block_number", { height: number(height) });
  const neighbours = el(
    "nav",
    { class: "pager", "aria-label": t("blocks") },
    height ? el("a", { href: `#/block/${height - 1}` }, t("previous_block")) : null,
    el("a", { href: `#/block/${height + 1}` }, t("next_block")),
  );
  const fields = pairs([
    [t("hash"), fullHash(block.hash)],
    [t("time"), dated(block.timestamp)],
    [t("transactions"), number(total)],
    [t("fee_recipient"), addressLink(block.miner, { isWhole: true })],
    [t("gas_used"), gasBar(block.gasUsed, block.gasLimit), aside(t("of_limit", { limit: number(block.gasLimit) }))],
    block.baseFeePerGas && [t("base_fee"), gwei(block.baseFeePerGas)],
    totalFees && [t("fees"), ether(totalFees)],
    [t("size"), t("bytes", { count: number(block.size) })],
    height && [t("parent"), el("a", { href: `#/block/${height - 1}`, class: "mono" }, block.parentHash)],
    [t("state_root"), el("code", {}, block.stateRoot)],
  ]);
  const page = pageNumber(query);
  const transactions = async () => [
    numberedPager(page, total),
    page * PAGE < total ? await transactionTable(gateway, await readRows(gateway, block, origin, page)) : note(t("no_transactions")),
  ];
  const [{ mark, cards }, list] = await Promise.all([
    consensusOf(gateway, block, origin).catch((error) => ({ mark: null, cards: [card(t("consensus"), problem(error, gateway))] })),
    orProblem(gateway, transactions()),
  ]);
  return { title, content: [heading(title, mark, neighbours), card(null, fields), ...cards, card(t("transactions"), list)] };
}

/** @param {Request} request @returns {Promise<View>} */
export async function blockView(request) {
  const content = [heading(t("block")), el("p", { class: "notice", role: "status" }, t("no_block"))];
  return (await findBlockView(request)) ?? { title: t("block"), content, isLive: true };
}
