// @ts-check
// One block, and its transactions page by page.

/** @import { Gateway, Receipt, Request, Transaction, View } from "./rpc.js" */
import { el, pairs } from "../dom.js";
import { number } from "../format.js";
import { consensusOf } from "./consensus.js";
import { HASH } from "./hex.js";
import { rowOf, transactionTable } from "./lists.js";
import { PAGE, numberedPager, pageNumber } from "./paging.js";
import { addressLink, aside, card, dated, ether, fullHash, gasBar, gwei, heading, note } from "./parts.js";
import { orProblem, problem } from "./rpc.js";
import { t } from "./texts.js";

/** @param {Gateway} gateway @param {number} height @param {number} total @param {number} page */
async function transactions(gateway, height, total, page) {
  if (page * PAGE >= total) return [numberedPager(page, total), note(t("no_transactions"))];
  // Page 0 is the end of the block, so the newest comes first, as in every other list.
  /** @type {{fullblock: {timestamp: string, transactions: Transaction[]}, receipts: Receipt[]}} */
  const { fullblock, receipts } = await gateway.call("ots_getBlockTransactions", height, page, PAGE);
  const rows = fullblock.transactions.map((transaction, at) => ({ ...rowOf(transaction, receipts[at]), timestamp: fullblock.timestamp }));
  return [numberedPager(page, total), await transactionTable(gateway, rows.reverse())];
}

/** Returns the view of a block by number or hash; null if there is none. @param {Request} request @returns {Promise<View | null>} */
export async function findBlockView({ gateway, id, query }) {
  const head = Number(await gateway.call("eth_blockNumber"));
  const details = await (HASH.test(id) ? gateway.call("ots_getBlockDetailsByHash", id) : gateway.call("ots_getBlockDetails", id === "latest" ? head : Number(id)));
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
    [t("base_fee"), gwei(block.baseFeePerGas)],
    [t("fees"), ether(totalFees)],
    [t("size"), t("bytes", { count: number(block.size) })],
    height && [t("parent"), el("a", { href: `#/block/${height - 1}`, class: "mono" }, block.parentHash)],
    [t("state_root"), el("code", {}, block.stateRoot)],
  ]);
  const [{ mark, cards }, list] = await Promise.all([
    consensusOf(gateway, block).catch((error) => ({ mark: null, cards: [card(t("consensus"), problem(error, gateway))] })),
    orProblem(gateway, transactions(gateway, height, total, pageNumber(query))),
  ]);
  return { title, content: [heading(title, mark, neighbours), card(null, fields), ...cards, card(t("transactions"), list)] };
}

/** @param {Request} request @returns {Promise<View>} */
export async function blockView(request) {
  const content = [heading(t("block")), el("p", { class: "notice", role: "status" }, t("no_block"))];
  return (await findBlockView(request)) ?? { title: t("block"), content, isLive: true };
}
