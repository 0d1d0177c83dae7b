// @ts-check
// Plots of the chain, and of its nodes laid over each other, with the choice of time range and nodes.

import { Chart } from "./chart.js";
import { el, say, show } from "./dom.js";
import { byLabel, clock } from "./format.js";
import { t } from "./language.js";

/**
 * @typedef {import("./chart.js").Units} Units
 * @typedef {import("./chart.js").Plot} Plot
 * @typedef {Record<string, (number | null)[]>} Series
 * @typedef {{ start: string, now: string, step_s: number, chain: Series, nodes: (Series & { id: string })[], available: string[] }} Samples
 * @typedef {{ key: string, text: string, units: Units, isCount?: boolean }} Measure
 */

const MINUTE = 60_000;
/** @type {Record<string, number>} */
const RANGES = { "10m": 10 * MINUTE, "1h": 60 * MINUTE, "6h": 360 * MINUTE, "24h": 1440 * MINUTE };
/** The time axis covers what the registry has, and at least this. */
const SHORTEST_MS = 2 * MINUTE;
/** The registry returns at most this many nodes, and the style sheet has as many colours. */
const MAX_NODES = 10;

/** @type {Units} The title names the unit. */
const PLAIN = [["", 1]];
/** @type {Units} */
const TIME = [["ms", 1], ["s", 1e3]];
/** @type {Units} */
const SIZE = [["MB", 1e6], ["GB", 1e9], ["TB", 1e12]];

/** @type {Measure[]} */
const OF_CHAIN = [
  { key: "transactions_per_second", text: "transactions_rate", units: PLAIN },
  { key: "blocks_per_second", text: "blocks_rate", units: PLAIN },
  { key: "longest_wait_ms", text: "longest_wait", units: TIME, isCount: true },
  { key: "voting", text: "voting_validators", units: PLAIN, isCount: true },
  { key: "base_fee_wei", text: "base_fee_plot", units: [["wei", 1], ["gwei", 1e9, 1e6]], isCount: true },
];

/** @type {Measure[]} */
const OF_NODES = [
  { key: "cpu_percent", text: "cpu", units: [["%", 1]], isCount: true },
  { key: "memory_bytes", text: "memory", units: SIZE },
  { key: "finality_p50_ms", text: "finality_p50", units: TIME, isCount: true },
  { key: "finality_p99_ms", text: "finality_p99", units: TIME, isCount: true },
  { key: "pending", text: "pending_transactions", units: PLAIN, isCount: true },
  { key: "reads_per_second", text: "reads", units: PLAIN, isCount: true },
  { key: "read_p99_ms", text: "read_p99", units: TIME, isCount: true },
  { key: "disk_free_bytes", text: "disk_free", units: SIZE },
];

/**
 * Makes a chart for each measure. Returns a function that draws them.
 * @param {HTMLElement} parent
 * @param {Measure[]} measures
 */
function charts(parent, measures) {
  const made = measures.map(({ key }) => {
    const chart = new Chart();
    chart.element.dataset.plot = key;
    return chart;
  });
  parent.append(el("div", { class: "plots" }, made.map((chart) => chart.element)));
  return (/** @type {Plot["times"]} */ times, /** @type {(key: string) => Plot["lines"]} */ linesOf) => {
    measures.forEach(({ key, text, units, isCount = false }, at) => {
      made[at].update({ title: t(text), units, isCount, times, lines: linesOf(key) });
    });
  };
}

export class Plots {
  #range = "10m";
  /** @type {string[] | null} The nodes that the user chose; until then, the registry chooses. */
  #chosen = null;
  /** @type {(string | null)[]} The node that has each colour. It keeps it for as long as it is shown. */
  #colours = Array(MAX_NODES).fill(null);
  #ranges = el("div", { class: "choices ranges", role: "group" });
  #legend = el("div", { class: "choices legend", role: "group" });
  #note = el("span", { class: "muted" });
  #drawChain;
  #drawNodes;
  #changed;

  /**
   * @param {HTMLElement} ofChain
   * @param {HTMLElement} ofNodes
   * @param {() => void} changed Called when other samples are wanted.
   */
  constructor(ofChain, ofNodes, changed) {
    this.#changed = changed;
    ofChain.append(el("div", { class: "toolbar" }, this.#note, this.#ranges));
    ofNodes.append(el("div", { class: "toolbar" }, this.#legend));
    this.#drawChain = charts(ofChain, OF_CHAIN);
    this.#drawNodes = charts(ofNodes, OF_NODES);
  }

  /** Returns the query for the samples that are wanted. */
  query() {
    return String(new URLSearchParams({ range: this.#range, ...(this.#chosen && { nodes: this.#chosen.join(",") }) }));
  }

  /** @param {string} range */
  #rangeButton(range) {
    const click = () => {
      this.#range = range;
      this.#changed();
    };
    const button = el("button", { type: "button", "data-range": range, click });
    button.update = () => {
      say(button, t(`range_${range}`));
      button.setAttribute("aria-pressed", range === this.#range);
    };
    return button;
  }

  /** @param {string} id */
  #nodeButton(id) {
    const click = () => {
      const shown = this.#chosen ?? this.#colours.filter((node) => node !== null);
      // One node too many displaces the first.
      this.#chosen = shown.includes(id) ? shown.filter((node) => node !== id) : [...shown, id].slice(-MAX_NODES);
      this.#changed();
    };
    const swatch = el("i");
    const button = el("button", { type: "button", "data-series": id, click }, swatch, id);
    button.update = () => {
      const colour = this.#colours.indexOf(id);
      swatch.className = colour < 0 ? "swatch off" : `swatch series-${colour}`;
      button.setAttribute("aria-pressed", colour >= 0);
    };
    return button;
  }

  /** @param {string[]} shown */
  #assignColours(shown) {
    this.#colours = this.#colours.map((node) => (node !== null && shown.includes(node) ? node : null));
    for (const id of shown) {
      if (!this.#colours.includes(id)) this.#colours[this.#colours.indexOf(null)] = id;
    }
  }

  /**
   * @param {Samples} samples
   * @param {[number, number][]} spans Periods to shade.
   */
  update(samples, spans) {
    const [start, to, step] = [Date.parse(samples.start), Date.parse(samples.now), 1000 * samples.step_s];
    const times = { start, step, from: Math.min(start, to - SHORTEST_MS), to, spans };
    const nodes = [...samples.nodes].sort(byLabel);
    this.#assignColours(nodes.map((node) => node.id));

    const isYoung = to - start < RANGES[this.#range] - 2 * step;
    say(this.#note, isYoung ? t("samples_since", { time: clock(start) }) : "");
    this.#ranges.setAttribute("aria-label", t("time_range"));
    this.#legend.setAttribute("aria-label", t("nodes_shown"));
    show(this.#ranges, Object.keys(RANGES), String, (/** @type {string} */ range) => this.#rangeButton(range));
    const available = samples.available.map((id) => ({ id })).sort(byLabel).map(({ id }) => id);
    show(this.#legend, available, String, (/** @type {string} */ id) => this.#nodeButton(id));

    this.#drawChain(times, (key) => [{ name: "", colour: null, values: samples.chain[key] }]);
    this.#drawNodes(times, (key) => nodes.map((node) => ({ name: node.id, colour: this.#colours.indexOf(node.id), values: node[key] })));
  }
}
