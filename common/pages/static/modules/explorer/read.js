// @ts-check
// Calls the view functions of a contract.

/** @import { Entry, Parameter } from "./abi.js" */
/** @import { Implementation } from "./proxy.js" */
/** @import { Gateway } from "./rpc.js" */
import { CallError } from "../chain.js";
import { el } from "../dom.js";
import { decode } from "./decode.js";
import { ArgumentError, encode, isList } from "./encode.js";
import { size } from "./hex.js";
import { viewFunctions } from "./library.js";
import { bytes, note, stepwise } from "./parts.js";
import { problem } from "./rpc.js";
import { phrase, t } from "./texts.js";
import { readTokens } from "./tokens.js";
import { revertData, signature, valueList } from "./values.js";

/** The JSON-RPC error of a call that reverted. */
const REVERTED = 3;

/** Shows what a function returned. @param {Entry} entry @param {string} output */
function returned(entry, output) {
  const values = entry.outputs.length ? decode(entry.outputs, output.slice(2)) : null;
  if (values) return valueList(values);
  return size(output) ? bytes(output, t("output")) : note(t("no_output"));
}

/** Shows why a call failed. @param {unknown} error @param {Gateway} gateway @param {string} address */
function failed(error, gateway, address) {
  if (error instanceof ArgumentError) {
    const key = isList(error.type) ? "bad_list" : "bad_argument";
    return el("p", { class: "notice bad" }, t(key, { type: error.type.text }));
  }

  const hasRevertData = error instanceof CallError && error.code === REVERTED && size(error.data) > 0;
  if (hasRevertData) return el("div", {}, el("p", { class: "failure" }, t("reverted")), revertData(error.data, address));
  return problem(error, gateway);
}

/** @param {Parameter} parameter @param {number} at @returns {{label: HTMLElement, input: HTMLInputElement}} */
function argumentField({ name, type }, at) {
  const input = el("input", { placeholder: type.text, autocomplete: "off", spellcheck: "false" });
  return { label: el("label", {}, el("span", {}, name || `[${at}]`), input), input };
}

/**
 * Returns a function with its form. One without parameters is called at once.
 * @param {Gateway} gateway @param {string} address @param {Entry} entry @returns {HTMLElement}
 */
function functionItem(gateway, address, entry) {
  const fields = entry.inputs.map(argumentField);
  const outcome = el("div", { class: "outcome", role: "status" });
  /** Counts calls, so that a late answer does not replace a newer one. */
  let lastCall = 0;

  const read = async () => {
    const data = entry.selector + encode(entry.inputs, fields.map(({ input }) => input.value));
    return returned(entry, await gateway.call("eth_call", { to: address, data }, "latest"));
  };
  const call = async () => {
    const thisCall = ++lastCall;
    outcome.setAttribute("aria-busy", "true");
    const shown = await read().catch((error) => failed(error, gateway, address));
    if (thisCall !== lastCall) return;
    outcome.replaceChildren(shown);
    outcome.removeAttribute("aria-busy");
  };
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    call();
  };

  if (!fields.length) call();
  const form = fields.length ? el("form", { class: "arguments", submit }, fields.map(({ label }) => label), el("button", {}, t("call"))) : null;
  return el("li", { "data-function": entry.name }, el("p", {}, signature({ entry })), form, outcome);
}

/**
 * Lists the view functions that the known ABIs give a contract.
 * @param {Gateway} gateway @param {string} address @param {string} code @param {Implementation | null} implementation
 */
export async function functionList(gateway, address, code, implementation) {
  const standard = (await readTokens(gateway, [address])).get(address)?.standard;
  const entries = viewFunctions([{ address, code }, ...(implementation ? [implementation] : [])], standard);

  const link = el("a", { href: `#/abis?address=${implementation?.address ?? address}` }, t("add_its_abi"));
  if (!entries.length) return note(phrase("no_functions", { link }));

  const list = el("ul", { class: "entries", id: "functions" });
  const items = await stepwise(list, entries, (some) => some.map((entry) => functionItem(gateway, address, entry)));
  return [items, note(phrase("more_functions", { link }))];
}
