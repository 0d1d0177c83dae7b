// @ts-check
// A line chart over time, with axes, a unit, and a readout under the pointer.

import { el, say, svg } from "./dom.js";
import { clock, number } from "./format.js";
import { current, t } from "./language.js";

/**
 * @typedef {{ name: string, colour: number | null, values: (number | null)[] }} Line A line of the chain has no name or colour.
 * @typedef {{ start: number, step: number, from: number, to: number, spans: [number, number][] }} Times
 *   When the first value was taken, the time between values, the ends of the axis, and periods to shade; in milliseconds.
 * @typedef {[name: string, size: number, from?: number][]} Units Smallest first. By default, a unit is used from twice its size.
 * @typedef {{ title: string, units: Units, isCount: boolean, lines: Line[], times: Times }} Plot
 */

const HEIGHT = 128;
const TOP = 8;
const BOTTOM = HEIGHT - 20;
const LEFT = 42;
const RIGHT_MARGIN = 6;
const MINUTE = 60_000;
const TIME_STEPS = [1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720].map((minutes) => minutes * MINUTE);
/** Pixels that a label of the time axis needs. */
const TIME_LABEL = 56;

/**
 * Returns round values from zero to at least `most`.
 * @param {number} most
 * @param {boolean} isCount Whether only whole numbers occur.
 */
function valueTicks(most, isCount) {
  const least = Math.max((most || 1) / 4, isCount ? 1 : 0);
  const power = 10 ** Math.floor(Math.log10(least));
  const step = power * ([1, 2, 5].find((factor) => factor * power >= least) ?? 10);
  const count = Math.max(1, Math.ceil(most / step));
  return Array.from({ length: count + 1 }, (_, at) => at * step);
}

/**
 * Returns round local times, as many as fit a width.
 * @param {Times} times
 * @param {number} width
 */
function timeTicks({ from, to }, width) {
  const step = TIME_STEPS.find((each) => (each / (to - from)) * width >= TIME_LABEL) ?? to - from;
  const zone = new Date(to).getTimezoneOffset() * MINUTE;
  const ticks = [];
  for (let time = Math.ceil((from - zone) / step) * step + zone; time <= to; time += step) ticks.push(time);
  return ticks;
}

/** @param {number} value */
const figure = (value) => (value < 100 ? value.toLocaleString(current(), { maximumSignificantDigits: 3 }) : number(value));

/** @param {number} value @param {number} most */
const tickLabel = (value, most) => (value && most >= 10_000 ? `${figure(value / 1000)}k` : figure(value));

/** @param {number} value @param {Units} units */
const unitFor = (value, units) => units.filter(([, size, from = 2 * size]) => value >= from).pop() ?? units[0];

/** @param {number | null | undefined} value @param {Units} units */
function withUnit(value, units) {
  if (typeof value !== "number") return "–";
  const [unit, size] = unitFor(value, units);
  return `${figure(value / size)} ${unit}`.trim();
}

/** @param {number} time */
const minute = (time) => new Date(time).toLocaleTimeString(current(), { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });

/** @param {Line} line */
const colourOf = ({ colour }) => (colour === null ? "" : `series-${colour}`);

/** @param {Line} line */
const known = (line) => line.values.filter((value) => value !== null);

export class Chart {
  #title = el("span");
  #latest = el("strong");
  #layers = svg("g");
  #cursor = svg("line", { class: "cursor", y1: TOP, y2: BOTTOM, visibility: "hidden" });
  #picture = svg("svg", { height: HEIGHT, role: "img", tabindex: "0" }, this.#layers, this.#cursor);
  #readout = el("div", { class: "readout", role: "status", hidden: true });
  element = el("figure", {}, el("figcaption", {}, this.#title, this.#latest), this.#picture, this.#readout);
  /** @type {Plot | null} */
  #plot = null;
  #width = 0;
  /** @type {number | null} The time under the pointer. */
  #pointed = null;

  constructor() {
    new ResizeObserver(() => this.#draw()).observe(this.element);
    for (const kind of ["pointermove", "pointerdown"]) {
      this.#picture.addEventListener(kind, (/** @type {PointerEvent} */ event) => {
        if (!this.#plot) return;
        const { from, to } = this.#plot.times;
        const x = event.clientX - this.#picture.getBoundingClientRect().left;
        this.#point(from + ((x - LEFT) / this.#width) * (to - from));
      });
    }
    this.#picture.addEventListener("keydown", (/** @type {KeyboardEvent} */ event) => {
      const direction = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
      if (event.key === "Escape") this.#point(null);
      if (!direction || !this.#plot) return;
      event.preventDefault();
      const { to, step } = this.#plot.times;
      this.#point(this.#pointed === null ? to : this.#pointed + direction * step);
    });
    // A finger leaves as it is lifted; its readout stays until the focus moves on.
    this.#picture.addEventListener("pointerleave", (/** @type {PointerEvent} */ event) => event.pointerType === "touch" || this.#point(null));
    this.#picture.addEventListener("blur", () => this.#point(null));
  }

  /** @param {Plot} plot */
  update(plot) {
    this.#plot = plot;
    this.#draw();
  }

  /** @param {number} time @param {Times} times */
  #x(time, { from, to }) {
    return LEFT + Math.max(0, (time - from) / (to - from)) * this.#width;
  }

  #draw() {
    if (!this.#plot) return;
    const { title, units, isCount, lines, times } = this.#plot;
    const most = Math.max(0, ...lines.flatMap(known));
    this.#width = Math.max(1, this.element.clientWidth - LEFT - RIGHT_MARGIN);
    const [unit, size] = unitFor(most, units);
    const ticks = valueTicks(most / size, isCount && size === 1);
    const y = (/** @type {number} */ value) => BOTTOM - (value / ticks[ticks.length - 1]) * (BOTTOM - TOP);
    const x = (/** @type {number} */ time) => this.#x(time, times);
    const right = LEFT + this.#width;

    const shade = (/** @type {[number, number]} */ [from, to]) =>
      svg("rect", { class: "span", x: x(from), y: TOP, width: Math.max(2, x(Math.min(to, times.to)) - x(from)), height: BOTTOM - TOP });
    const valueTick = (/** @type {number} */ value) => [
      svg("line", { class: value ? "rule" : "axis", x1: LEFT, x2: right, y1: y(value), y2: y(value) }),
      svg("text", { class: "value", x: LEFT - 6, y: y(value) + 3.5 }, tickLabel(value, most / size)),
    ];
    const timeTick = (/** @type {number} */ time) => [
      svg("line", { class: "axis", x1: x(time), x2: x(time), y1: BOTTOM, y2: BOTTOM + 4 }),
      svg("text", { class: "time", x: Math.min(x(time), right - 10), y: HEIGHT - 4 }, minute(time)),
    ];
    const path = (/** @type {Line} */ line) => {
      // A missing value interrupts the line. A segment of no length shows a single value as a dot.
      const parts = line.values.map((value, at) => {
        if (value === null) return "";
        const point = `${x(times.start + at * times.step).toFixed(1)},${y(value / size).toFixed(1)}`;
        return typeof line.values[at - 1] === "number" ? `L${point}` : `M${point}h0`;
      });
      return svg("path", { class: `line ${colourOf(line)}`, "data-line": line.name, d: parts.join("") });
    };
    const isEmpty = lines.every((line) => known(line).length === 0);
    this.#layers.replaceChildren(
      ...times.spans.filter(([, to]) => to >= times.from).map(shade),
      ...(isEmpty ? [0] : ticks).flatMap(valueTick),
      ...timeTicks(times, this.#width).flatMap(timeTick),
      ...(isEmpty ? [svg("text", { class: "empty", x: LEFT + this.#width / 2, y: BOTTOM / 2 + 6 }, t("no_samples"))] : lines.map(path)),
    );
    say(this.#title, unit ? `${title} (${unit})` : title);
    say(this.#latest, lines.length === 1 && lines[0].colour === null ? withUnit(lines[0].values.at(-1), units) : "");
    const newest = lines.map((line) => `${line.name} ${withUnit(line.values.at(-1), units)}`.trim()).join(", ");
    this.#picture.setAttribute("aria-label", isEmpty ? `${title}: ${t("no_samples")}` : t("plot_summary", { title, newest, most: withUnit(most, units) }));
    this.#point(this.#pointed);
  }

  /**
   * Shows the values nearest to a time, highest first.
   * @param {number | null} wanted
   */
  #point(wanted) {
    const count = this.#plot?.lines[0]?.values.length ?? 0;
    const isShown = wanted !== null && count > 0;
    this.#pointed = null;
    this.#readout.hidden = !isShown;
    this.#cursor.setAttribute("visibility", isShown ? "visible" : "hidden");
    if (!isShown || !this.#plot) return;
    const { lines, times, units } = this.#plot;
    const at = Math.max(0, Math.min(count - 1, Math.round((wanted - times.start) / times.step)));
    this.#pointed = times.start + at * times.step;
    const x = this.#x(this.#pointed, times);
    for (const end of ["x1", "x2"]) this.#cursor.setAttribute(end, x);
    const row = (/** @type {Line} */ line) => el("div", {}, el("i", { class: `swatch ${colourOf(line)}` }), line.name, el("b", {}, withUnit(line.values[at], units)));
    const sorted = [...lines].sort((one, other) => (other.values[at] ?? -1) - (one.values[at] ?? -1));
    this.#readout.replaceChildren(el("span", { class: "muted" }, clock(this.#pointed)), ...sorted.map(row));
    this.#readout.classList.toggle("left", x > LEFT + this.#width / 2);
  }
}
