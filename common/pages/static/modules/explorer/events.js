// @ts-check
// The events of one contract, from the nodes' log index.

/** @import { Position } from "./paging.js" */
/** @import { Gateway, Log } from "./rpc.js" */
import { el } from "../dom.js";
import { quantity } from "./hex.js";
import { LOG_SEARCH, pageByPosition, scan } from "./paging.js";
import { age, aside, blockLink, transactionLink } from "./parts.js";
import { addTimestamps } from "./rpc.js";
import { phrase } from "./texts.js";
import { transferOf } from "./tokens.js";
import { logContent } from "./values.js";

/** @typedef {{position: Position, log: Log}} EventRow */

/** @param {Log} log @param {string | undefined} implementation @returns {HTMLElement} */
function eventItem(log, implementation) {
  const place = phrase("logged_in", { hash: transactionLink(log.transactionHash), block: blockLink(log.blockNumber) });
  const time = log.blockTimestamp ? aside(age(log.blockTimestamp)) : null;
  return el("li", {}, el("p", {}, place, time), logContent(log, transferOf(log)?.standard, implementation));
}

/**
 * Returns a page of a contract's events, newest first.
 * @param {Gateway} gateway @param {URLSearchParams} query @param {string} address @param {string | undefined} implementation of a proxy
 */
export function eventPage(gateway, query, address, implementation) {
  /** @param {number} from @param {number} to @returns {Promise<EventRow[]>} */
  const read = async (from, to) => {
    /** @type {Log[]} */
    const logs = await gateway.call("eth_getLogs", { fromBlock: quantity(from), toBlock: quantity(to), address });
    return logs.map((log) => ({ position: [Number(log.blockNumber), Number(log.logIndex)], log }));
  };

  /** @param {EventRow[]} rows */
  const render = async (rows) => {
    const logs = rows.map(({ log }) => log);
    await addTimestamps(gateway, logs);
    return el("ol", { class: "entries", id: "contract-events" }, logs.map((log) => eventItem(log, implementation)));
  };

  return pageByPosition(query, (range) => scan(gateway, range, LOG_SEARCH, read), render, "no_events");
}
