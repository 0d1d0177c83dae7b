// @ts-check
// What happened before now: samples and incidents from the registry, and rates from the newest blocks.

import { read } from "./access.js";
import { Incidents, spanOf } from "./incidents.js";
import { Plots } from "./plots.js";

/** Time over which rates are averaged: empty blocks come every 5 s. */
const WINDOW_MS = 30_000;
/** The registry takes a sample this often. */
const SAMPLE_MS = 10_000;
/** Incidents change with events, except for the waits that are measured while one lasts. */
const MEASURING_MS = 2_000;
const TIMEOUT_MS = 8_000;

/**
 * Returns blocks and transactions per second, from the newest blocks (newest first).
 * @param {{ seen: number, timestamp: string, transactions: unknown[] }[]} blocks
 * @param {number} now
 */
export function rates(blocks, now) {
  const recent = blocks.filter((block) => now - block.seen < WINDOW_MS);
  const all = recent.length === blocks.length && recent.length > 0;
  // More blocks came than are kept: they cover a shorter time.
  const oldest = recent[recent.length - 1];
  // A busy page sees blocks late and in bursts; their timestamps still show how far apart they were.
  const covered = all ? Math.max(now - oldest.seen, 1000 * (Number(recent[0].timestamp) - Number(oldest.timestamp)), 1000) : WINDOW_MS;
  const time = Math.min(covered, WINDOW_MS) / 1000;
  const transactions = recent.reduce((sum, block) => sum + block.transactions.length, 0);
  return { blocks: recent.length / time, transactions: transactions / time };
}

/**
 * A document of the registry, read by one request at a time.
 * @template T
 */
class Polled {
  /** @type {T | null} */
  value = null;
  #askedAt = Number.NEGATIVE_INFINITY;
  #isAsking = false;
  #path;
  #changed;

  /** @param {() => string} path @param {() => void} changed */
  constructor(path, changed) {
    this.#path = path;
    this.#changed = changed;
  }

  expire() {
    this.#askedAt = Number.NEGATIVE_INFINITY;
  }

  /**
   * Reads the document again if it is older than this.
   * @param {number} age
   */
  async refresh(age) {
    while (!this.#isAsking && performance.now() - this.#askedAt >= age) {
      this.#isAsking = true;
      this.#askedAt = performance.now();
      // The connection's notice reports a failure; what was read last stays.
      const value = await read(this.#path(), { signal: AbortSignal.timeout(TIMEOUT_MS) }).catch(() => this.value);
      this.#isAsking = false;
      this.value = value;
      this.#changed();
      // Asks again at once only if the document expired meanwhile.
      if (Number.isFinite(this.#askedAt)) return;
    }
  }
}

/** Keeps the plots and incidents of the overview up to date. */
export class History {
  #plots;
  #list;
  /** @type {Polled<import("./plots.js").Samples>} */
  #samples = new Polled(() => `samples?${this.#plots.query()}`, () => this.show());
  /** @type {Polled<{ incidents: import("./incidents.js").Incident[] }>} */
  #incidents = new Polled(() => "incidents", () => this.show());

  /** @param {HTMLElement} incidents @param {HTMLElement} ofChain @param {HTMLElement} ofNodes */
  constructor(incidents, ofChain, ofNodes) {
    this.#list = new Incidents(incidents);
    this.#plots = new Plots(ofChain, ofNodes, () => {
      this.#samples.expire();
      this.#samples.refresh(SAMPLE_MS);
    });
  }

  /** Notes that there are new events, which may belong to an incident. */
  expire() {
    this.#incidents.expire();
  }

  /** Reads what is out of date. To be called while the overview is open and the registry answers. */
  refresh() {
    if (document.hidden) return;
    const isMeasuring = this.#incidents.value?.incidents.some(({ resolution, impact }) => !resolution || impact?.complete === false);
    this.#samples.refresh(SAMPLE_MS);
    this.#incidents.refresh(isMeasuring ? MEASURING_MS : SAMPLE_MS);
  }

  show() {
    const incidents = this.#incidents.value?.incidents;
    if (incidents) this.#list.update(incidents);
    if (this.#samples.value) this.#plots.update(this.#samples.value, incidents?.map(spanOf) ?? []);
  }
}
