// @ts-check
// The gateway on the overview, as this browser reaches it: its state, counters and warnings.

/** @import { Gateway } from "./chain.js" */
import { el } from "./dom.js";
import { number } from "./format.js";
import { t } from "./language.js";

/** @typedef {{nodes: number | null, warnings: {message: string}[]}} Status */

const REFRESH_MS = 5_000;
/** Metrics, without `axolotl_` and `_total`. They are also the keys of their texts. */
const COUNTERS = ["gateway_requests", "gateway_repeated_calls", "gateway_unanswered_requests"];

/** @param {string} metrics @param {string} name */
function counter(metrics, name) {
  const value = new RegExp(`^axolotl_${name}_total (\\d+)`, "m").exec(metrics)?.[1];
  return value ? number(value) : "–";
}

/** @param {unknown} error @param {number} status */
const hasStatus = (error, status) => error instanceof Error && error.cause === status;

/** @param {Gateway} gateway @param {string} token @returns {Promise<Status>} */
async function readStatus(gateway, token) {
  const { nodes, warnings } = JSON.parse(await gateway.get("status", token));
  // Throws if another server answered.
  return { nodes, warnings: [...warnings] };
}

/** Asks the probe of a gateway whose status needs its read token. @param {Gateway} gateway @returns {Promise<Status | null>} */
async function readProbe(gateway) {
  try {
    return (await gateway.get("readyz")) === "ok" ? { nodes: null, warnings: [] } : null;
  } catch (error) {
    return hasStatus(error, 503) ? { nodes: 0, warnings: [] } : null;
  }
}

export class GatewayCard {
  #root;
  #gateway;
  /** @type {{status: Status | null, metrics: string} | null} */
  #reading = null;
  #isReading = false;
  #readToken;
  /** Not sent again, because the gateway counts and logs each refusal. @type {string | null} */
  #refusedToken = null;

  /** @param {HTMLElement} root @param {Gateway} gateway @param {() => string} readToken */
  constructor(root, gateway, readToken) {
    this.#readToken = readToken;
    this.#root = root;
    this.#gateway = gateway;
    setInterval(() => this.refresh(), REFRESH_MS);
  }

  /** Reads the gateway again, if the card is visible. */
  async refresh() {
    if (document.hidden || this.#root.closest("[hidden]")) return;
    // The language may have changed.
    this.#show();
    if (this.#isReading) return;
    this.#isReading = true;
    this.#reading = await this.#read();
    this.#isReading = false;
    this.#show();
  }

  /** @returns {Promise<{status: Status | null, metrics: string}>} */
  async #read() {
    const token = this.#readToken();
    if (token !== this.#refusedToken) {
      try {
        const status = await readStatus(this.#gateway, token);
        // A proxy may withhold the metrics alone.
        return { status, metrics: await this.#gateway.get("metrics", token).catch(() => "") };
      } catch (error) {
        if (!hasStatus(error, 401)) return { status: null, metrics: "" };
        this.#refusedToken = token;
      }
    }
    return { status: await readProbe(this.#gateway), metrics: "" };
  }

  #show() {
    if (!this.#reading) return this.#root.replaceChildren(el("p", { class: "muted" }, t("connecting")));
    const { status, metrics } = this.#reading;
    const isReady = status !== null && status.nodes !== 0;
    const state = status ? (isReady ? "gateway_ready" : "gateway_unready") : "unreachable";
    /** @param {string} key @param {string} value */
    const figure = (key, value) => el("div", { "data-figure": key }, el("dt", {}, t(key)), el("dd", {}, value));
    const parts = [
      el("p", {}, el("span", { class: `badge ${isReady ? "good" : "bad"}` }, t(state)), " ", el("code", {}, this.#gateway.url)),
      status
        ? el("dl", {}, figure("gateway_nodes", status.nodes === null ? "–" : number(status.nodes)), COUNTERS.map((name) => figure(name, counter(metrics, name))))
        : el("p", { class: "muted" }, t("gateway_advice", { origin: location.origin })),
      ...(status?.warnings ?? []).map(({ message }) => el("p", { class: "notice", lang: "en" }, message)),
    ];
    // What has not changed stays, and with it a selected URL.
    const old = [...this.#root.children];
    if (old.length !== parts.length) return this.#root.replaceChildren(...parts);
    parts.forEach((part, at) => {
      if (!part.isEqualNode(old[at])) old[at].replaceWith(part);
    });
  }
}
