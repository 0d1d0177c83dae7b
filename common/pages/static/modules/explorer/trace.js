// @ts-check
// The calls of a transaction, as `callTracer` reports them.

/** @import { Gateway } from "./rpc.js" */
import { el, pairs } from "../dom.js";
import { number } from "../format.js";
import { consoleLine } from "./console.js";
import { decode } from "./decode.js";
import { size } from "./hex.js";
import { decodeData } from "./library.js";
import { addressLink, aside, badge, bytes, ether, stepwise } from "./parts.js";
import { t } from "./texts.js";
import { readTokens } from "./tokens.js";
import { untrusted } from "./untrusted.js";
import { revertData, signature, valueList } from "./values.js";

/**
 * @typedef {{type: string, from: string, to?: string, value?: string, gasUsed: string, input?: string, output?: string, error?: string, calls?: Call[]}} Call
 * @typedef {{call: Call, depth: number, isUndone: boolean}} Frame a call is undone if it or a caller failed
 */

/** Deeper calls are indented no further. */
const MAX_INDENT = 12;

/** Lists calls in the order of execution. @param {Call} root */
function flatten(root) {
  /** @type {Frame[]} */
  const frames = [];
  const stack = [{ call: root, depth: 0, isUndone: Boolean(root.error) }];
  for (let frame = stack.pop(); frame; frame = stack.pop()) {
    frames.push(frame);
    for (const call of [...(frame.call.calls ?? [])].reverse()) stack.push({ call, depth: frame.depth + 1, isUndone: frame.isUndone || Boolean(call.error) });
  }
  return frames;
}

/** @param {Frame} frame @param {string | null | undefined} standard of the callee @returns {HTMLElement} */
function frameItem({ call, depth, isUndone }, standard) {
  const { type, from, to = null, value = "0x0", input = "0x", output = "0x", error } = call;
  const isCall = type.includes("CALL");
  const decoded = isCall ? decodeData("function", input, to, standard) : null;
  const details = () => {
    const returned = decoded?.entry.outputs.length ? decode(decoded.entry.outputs, output.slice(2)) : null;
    return pairs([
      [t("from"), addressLink(from, { isWhole: true })],
      to && [t("to"), addressLink(to, { isWhole: true })],
      size(input) && [t("input"), (decoded && valueList(decoded.values)) ?? bytes(input, t("input"))],
      size(output) && (error ? [t("error"), revertData(output, to)] : [t("output"), (returned && valueList(returned)) ?? bytes(output, t("output"))]),
    ]);
  };
  const logged = consoleLine(to, input);
  const method = decoded ? signature(decoded) : isCall && size(input) ? el("code", {}, input.slice(0, 10)) : null;
  const line = el(
    "div",
    { class: "line" },
    logged === null ? [badge(type, error ? "bad" : ""), to && addressLink(to), method] : [badge("console.log"), el("samp", {}, untrusted(logged))],
    // A DELEGATECALL reports its caller's value, and moves none.
    BigInt(value) && type !== "DELEGATECALL" ? el(isUndone ? "s" : "strong", {}, ether(value)) : null,
    error ? el("span", { class: "failure" }, untrusted(error)) : null,
    aside(t("gas", { count: number(call.gasUsed) })),
  );
  // Built on demand: most calls are never opened.
  const toggle = () => more.childElementCount === 1 && more.append(details());
  /** @type {HTMLElement} */
  const more = el("details", { toggle }, el("summary", {}, el("span", { class: "hidden" }, t("details"))));
  const item = el("li", { "aria-level": depth + 1 }, line, more);
  item.style.setProperty("--depth", Math.min(depth, MAX_INDENT));
  return item;
}

/** @param {Gateway} gateway @param {Call} root */
export const callList = (gateway, root) =>
  stepwise(el("ol", { class: "frames", id: "trace" }), flatten(root), async (frames) => {
    const tokens = await readTokens(gateway, frames.flatMap(({ call }) => (call.to && size(call.input) ? [call.to] : [])));
    return frames.map((frame) => frameItem(frame, tokens.get(frame.call.to ?? "")?.standard));
  });
