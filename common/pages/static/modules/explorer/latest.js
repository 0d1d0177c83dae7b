// @ts-check
// The explorer's first page, and the lists of all blocks and all transactions.

/** @import { Row } from "./lists.js" */
/** @import { Range } from "./paging.js" */
/** @import { Block, Gateway, Request, View } from "./rpc.js" */
import { el } from "../dom.js";
import { number } from "../format.js";
import { quantity } from "./hex.js";
import { blockTable, rowsOf, transactionTable } from "./lists.js";
import { PAGE, beyond, oldestBlock, pageByPosition, scan } from "./paging.js";
import { blockLink, card, gwei, heading, note } from "./parts.js";
import { isFailedRequest, problem, readOrigin } from "./rpc.js";
import { t } from "./texts.js";

/** Rows of each table on the first page. */
const LATEST = 12;
/** eth_feeHistory covers 1,024 blocks. Ten requests search about nine hours of an idle chain. An old block costs a call of its own. */
const SEARCH = { maxWidth: 1_024, maxOldWidth: 100, requests: 10 };

/** The latest transactions up to a block. An idle chain is searched for them once, not at each refresh. */
let latest = { hash: "", rows: /** @type {Row[]} */ ([]) };

/** @param {Gateway} gateway @param {number[]} heights @returns {Promise<Block[]>} */
const readBlocks = (gateway, heights) => gateway.all(heights.map((height) => ["eth_getBlockByNumber", quantity(height), false]));

/**
 * Returns the heights of the blocks that are not empty. The old node may have no fee history.
 * @param {Gateway} gateway @param {number} from @param {number} to @param {boolean} isOld
 */
async function usedBlocks(gateway, from, to, isOld) {
  if (isOld) {
    const heights = Array.from({ length: to - from + 1 }, (_, at) => from + at);
    const counts = await gateway.all(heights.map((height) => ["eth_getBlockTransactionCountByNumber", quantity(height)]));
    return heights.filter((_, at) => Number(counts[at]));
  }
  /** @type {{oldestBlock: string, gasUsedRatio?: number[]}} */
  const history = await gateway.call("eth_feeHistory", quantity(to - from + 1), quantity(to), []);
  return (history.gasUsedRatio ?? []).flatMap((ratio, at) => (ratio ? [Number(history.oldestBlock) + at] : []));
}

/** @param {Gateway} gateway @param {Range} range */
const findTransactions = (gateway, range) =>
  scan(gateway, range, SEARCH, async (from, to, isOld) => {
    const used = await usedBlocks(gateway, from, to, isOld);
    // Enough to exceed a page, even if the cursor's block adds no row.
    const nearest = range.isOlder ? used.slice(-PAGE - 2) : used.slice(0, PAGE + 2);
    return (await readBlocks(gateway, nearest)).filter(Boolean).flatMap(rowsOf);
  });

/** @param {Gateway} gateway @param {Block[]} blocks the newest, newest first */
async function latestTransactions(gateway, blocks) {
  const known = blocks.findIndex((block) => block.hash === latest.hash);
  /** @type {Row[]} */
  let rows = [];
  for (const block of known < 0 ? blocks : blocks.slice(0, known)) {
    if (rows.length < LATEST) rows = rows.concat(rowsOf(block).reverse());
  }
  if (known >= 0) rows = rows.concat(latest.rows);
  else if (rows.length < LATEST) {
    const oldest = Number(blocks[blocks.length - 1].number);
    rows = rows.concat((await findTransactions(gateway, { cursor: [oldest, -1], isOlder: true })).rows);
  }
  latest = { hash: blocks[0].hash, rows: rows.slice(0, LATEST) };
  return latest.rows;
}

/** @param {Request} request @returns {Promise<View>} */
export async function latestView({ gateway, blocks }) {
  // GATEWAY_METHODS may exclude the pool.
  const [[chainId, baseFee], [pool]] = await Promise.all([gateway.all([["eth_chainId"], ["eth_baseFee"]]), gateway.each("txpool_status", [[]])]);
  /** @type {Block[]} */
  const newest = blocks.newest.length ? [...blocks.newest] : (await findBlocks(gateway, { cursor: null, isOlder: true })).rows.map((row) => row.block);
  const rows = await latestTransactions(gateway, newest);
  const figures = {
    latest_block: blockLink(newest[0].number),
    base_fee: gwei(baseFee),
    in_pool: pool ? el("a", { href: "#/pool" }, number(Number(pool.pending) + Number(pool.queued))) : "–",
    chain_id: String(BigInt(chainId)),
  };
  /** @param {string} list */
  const title = (list) => [t(`latest_${list}`), el("a", { href: `#/${list}` }, t(`all_${list}`))];
  const content = [
    el("h1", { class: "hidden" }, t("explorer")),
    el("dl", { class: "figures" }, Object.entries(figures).map(([key, value]) => el("div", {}, el("dt", {}, t(key)), el("dd", {}, value)))),
    el(
      "div",
      { class: "latest" },
      card(title("transactions"), rows.length ? await transactionTable(gateway, rows) : note(t("no_recent_transactions"))),
      card(title("blocks"), await blockTable(gateway, newest.slice(0, LATEST))),
    ),
  ];
  return { title: t("explorer"), content, isLive: true };
}

/** @param {Request} request @returns {Promise<View>} */
export async function transactionsView({ gateway, query }) {
  const page = await pageByPosition(query, (range) => findTransactions(gateway, range), (rows) => transactionTable(gateway, rows), "no_transactions");
  return { title: t("transactions"), content: [heading(t("transactions")), card(null, page)] };
}

/** @param {Gateway} gateway @param {Range} range */
async function findBlocks(gateway, range) {
  const [head, origin] = await Promise.all([gateway.call("eth_blockNumber").then(Number), readOrigin(gateway)]);
  /** @param {number} oldest */
  const read = async (oldest) => {
    const start = range.isOlder ? Math.min(range.cursor?.[0] ?? head, head) : Math.max(range.cursor?.[0] ?? 0, oldest);
    const heights = Array.from({ length: PAGE + 2 }, (_, step) => start + (range.isOlder ? -step : step));
    const blocks = await readBlocks(gateway, heights.filter((height) => height >= oldest && height <= head));
    const rows = blocks.filter(Boolean).map((block) => ({ position: /** @type {[number, number]} */ ([Number(block.number), 0]), block }));
    return { rows: beyond(rows, range), completeFrom: oldest };
  };
  /** @param {any} error */
  const readUnpruned = async (error) => {
    if (error?.reason !== "block_not_held") throw error;
    return read(await oldestBlock(gateway));
  };
  return read(0).catch((error) => {
    if (!origin || !isFailedRequest(error)) return readUnpruned(error);
    return read(origin).then(({ rows }) => ({ rows, notice: problem(error, gateway) }), readUnpruned);
  });
}

/** @param {Request} request @returns {Promise<View>} */
export async function blocksView({ gateway, query }) {
  const page = await pageByPosition(query, (range) => findBlocks(gateway, range), (rows) => blockTable(gateway, rows.map((row) => row.block)), "no_blocks");
  return { title: t("blocks"), content: [heading(t("blocks")), card(null, page)], isLive: !String(query) };
}
