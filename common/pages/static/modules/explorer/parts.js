// @ts-check
// The elements that the explorer's pages share.

import { el, svg, table } from "../dom.js";
import { moment, number, short } from "../format.js";
import { current } from "../language.js";
import { decimal } from "./decode.js";
import { checksummed, size } from "./hex.js";
import { nameOf } from "./library.js";
import { t } from "./texts.js";
import { untrusted } from "./untrusted.js";

/** @typedef {Node | string | null | (Node | string | null)[]} Content */

/** Items that a long list adds at a time. */
const STEP = 50;
/** Bytes of data that are laid out before the reader asks for all. */
const PREVIEW_BYTES = 4_096;
/** Below this many wei, an amount in ether would be mostly zeros. */
const DUST = 1_000_000n;
/** @type {[Intl.RelativeTimeFormatUnit, number][]} */
const AGES = [["day", 86_400], ["hour", 3_600], ["minute", 60], ["second", 0]];

/** @param {Content} title @param {Content[]} content @returns {HTMLElement} */
export const card = (title, ...content) => el("section", { class: "card" }, title ? el("h2", {}, title) : null, ...content);

/** @param {Content} text @returns {HTMLElement} */
export const note = (text) => el("p", { class: "muted" }, text);

/** @param {Content} text @returns {HTMLElement} */
export const aside = (text) => el("span", { class: "muted aside" }, text);

/** @param {string} text @param {string} tone @returns {HTMLElement} */
export const badge = (text, tone = "") => el("span", { class: `badge ${tone}` }, text);

/** @param {string} title @param {Content[]} rest @returns {HTMLElement} */
export const heading = (title, ...rest) => el("div", { class: "heading" }, el("h1", {}, title), ...rest);

/** @param {string} summary @param {Content[]} content @returns {HTMLElement} */
export const folded = (summary, ...content) => el("details", {}, el("summary", {}, summary), ...content);

/** @param {string} path in a box of 16 by 16 @returns {SVGElement} */
export const icon = (path) => svg("svg", { class: "icon", viewBox: "0 0 16 16", "aria-hidden": "true" }, svg("path", { d: path }));

/** Returns a button that copies a text; null where the browser has no clipboard, as on plain HTTP. @param {string} text */
export function copyButton(text) {
  if (!navigator.clipboard) return null;
  const click = async () => {
    const isCopied = await navigator.clipboard.writeText(text).then(() => true, () => false);
    button.classList.toggle("copied", isCopied);
    button.setAttribute("aria-label", t(isCopied ? "copied" : "copy"));
  };
  /** @type {HTMLElement} */
  const button = el("button", { type: "button", class: "copy", "aria-label": t("copy"), title: t("copy"), click }, icon("M6 6h8v8H6zM10 3.5V2H2v8h1.5"));
  return button;
}

/** @param {string} hash */
export const fullHash = (hash) => [el("code", {}, hash), copyButton(hash)];

/** @param {string | number} height @returns {HTMLElement} */
export const blockLink = (height) => el("a", { href: `#/block/${Number(height)}` }, number(height));

/** @param {string} hash @returns {HTMLElement} */
export const transactionLink = (hash) => el("a", { href: `#/tx/${hash}`, class: "mono", title: hash }, short(hash));

/**
 * Links to an address, with a dot of its own colour and the name that the user gave it.
 * @param {string} address in lower case @param {{isWhole?: boolean, own?: string}} options `own` is not linked: its page is open
 * @returns {HTMLElement}
 */
export function addressLink(address, { isWhole = false, own } = {}) {
  const [text, name] = [checksummed(address), nameOf(address)];
  const label = name && !isWhole ? untrusted(name, 20) : el("span", { class: "mono" }, isWhole ? text : short(text));
  const link = el(address === own ? "span" : "a", { href: address === own ? null : `#/address/${address}`, class: "address", title: text }, label);
  link.style.setProperty("--hue", Number.parseInt(address.slice(-6), 16) % 360);
  return isWhole ? el("span", { class: "whole" }, link, copyButton(text), name ? el("span", { class: "badge" }, untrusted(name)) : null) : link;
}

/** Writes an amount exactly, with the separators of the page's language. @param {string | bigint} value @param {number} decimals */
export function units(value, decimals) {
  const [whole, fraction] = decimal(BigInt(value), decimals).split(".");
  return BigInt(whole).toLocaleString(current()) + (fraction ? number(0.5, 1)[1] + fraction : "");
}

/** @param {string | bigint} wei @param {number} decimals @param {string} unit */
const inUnit = (wei, decimals, unit) => (BigInt(wei) > 0n && BigInt(wei) < DUST ? `${units(wei, 0)} wei` : `${units(wei, decimals)} ${unit}`);
/** @param {string | bigint} wei */
export const ether = (wei) => inUnit(wei, 18, "ETH");
/** @param {string | bigint} wei */
export const gwei = (wei) => inUnit(wei, 9, "gwei");

/** @param {number} milliseconds since 1970 */
function ago(milliseconds) {
  // The chain's clock may be ahead of this one.
  const seconds = Math.max(0, Math.floor((Date.now() - milliseconds) / 1000));
  const [unit, length] = AGES.find(([, least]) => seconds >= least) ?? AGES[0];
  return new Intl.RelativeTimeFormat(current(), { style: "short" }).format(-Math.floor(seconds / (length || 1)), unit);
}

/** Returns how long ago a block was made. @param {string} timestamp @returns {HTMLElement} */
export function age(timestamp) {
  const time = Number(timestamp) * 1000;
  // A genesis may have any timestamp.
  if (Number.isNaN(new Date(time).getTime())) return el("span", {}, String(BigInt(timestamp)));
  return el("time", { datetime: new Date(time).toISOString(), title: moment(time) }, ago(time));
}

/** @param {string} timestamp */
export const dated = (timestamp) => [moment(Number(timestamp) * 1000), aside(age(timestamp))];

/** @param {Element} root */
export function updateAges(root) {
  for (const time of root.querySelectorAll("time")) {
    const text = ago(Date.parse(time.dateTime));
    if (time.textContent !== text) time.textContent = text;
  }
}

/** Returns gas with a bar for its share of a limit. @param {string} used @param {string} limit @returns {Content} */
export function gasBar(used, limit) {
  const bar = el("span", { class: "gauge", "aria-hidden": "true" });
  bar.style.setProperty("--share", Number(used) / Number(limit));
  return [number(used), bar];
}

/** Shows data in hexadecimal. @param {string} data @param {string} label @returns {HTMLElement} */
export function bytes(data, label) {
  const text = el("pre", { tabindex: "0", role: "group", "aria-label": label }, data.slice(0, 2 + 2 * PREVIEW_BYTES));
  const click = () => {
    text.textContent = data;
    all.remove();
  };
  /** @type {HTMLElement} */
  const all = el("button", { type: "button", class: "quiet more", click }, t("show_bytes", { count: number(size(data)) }));
  return el("div", { class: "bytes" }, text, size(data) > PREVIEW_BYTES ? all : null);
}

/**
 * Fills a list step by step, on request: a transaction may have thousands of logs and calls.
 * @template T @param {HTMLElement} list @param {T[]} items @param {(items: T[]) => Node[] | Promise<Node[]>} render
 * @returns {Promise<HTMLElement>}
 */
export async function stepwise(list, items, render) {
  let shown = 0;
  const click = async () => {
    more.disabled = true;
    try {
      list.append(...(await render(items.slice(shown, shown + STEP))));
      shown += STEP;
    } finally {
      more.disabled = false;
    }
    more.textContent = t("show_more", { count: number(items.length - shown) });
    if (shown >= items.length) more.remove();
  };
  /** @type {HTMLButtonElement} */
  const more = el("button", { type: "button", class: "quiet more", click });
  const whole = el("div", {}, list, more);
  await click();
  return whole;
}

/**
 * Makes a table whose cells have their column's key as `data-column`, by which a phone arranges them.
 * @param {string} kind @param {string[]} columns keys of texts; "#" marks numbers @param {Content[][]} rows @returns {HTMLElement}
 */
export function listing(kind, columns, rows) {
  const keys = columns.map((column) => column.replace("#", ""));
  const made = table(columns.map((column, at) => column.replace(keys[at], t(keys[at]))), rows, t(kind));
  made.dataset.list = kind;
  for (const row of made.querySelectorAll("tr")) {
    for (const cell of row.cells) cell.dataset.column = keys[cell.cellIndex];
  }
  return made;
}
