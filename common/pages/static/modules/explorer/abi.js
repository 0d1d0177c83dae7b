// @ts-check
// The functions, events and errors of a contract ABI. ABIs come from users' files, so every entry is validated.

import { keccak } from "./keccak.js";

/**
 * @typedef {{kind: "uint" | "int" | "address" | "bool" | "bytesN" | "bytes" | "string", text: string, bits: number, decimals: number}} Scalar
 * @typedef {{kind: "array", text: string, item: Type, length: number | null}} List
 * @typedef {{kind: "tuple", text: string, fields: Parameter[]}} Tuple
 * @typedef {Scalar | List | Tuple} Type `text` is the canonical form
 * @typedef {{name: string, type: Type, indexed: boolean}} Parameter
 * @typedef {"function" | "event" | "error"} Kind
 * @typedef {{kind: Kind, name: string, inputs: Parameter[], outputs: Parameter[], signature: string, selector: string, isView: boolean}} Entry
 */

/** Nesting of arrays and tuples. It bounds the recursion of parser and decoder. */
const MAX_DEPTH = 16;
/** Characters of an entry in text form. */
const MAX_LENGTH = 16_384;
const NAME = /^[A-Za-z_$][\w$]{0,255}$/;
const KINDS = ["function", "event", "error"];
/** @type {Map<string, string>} */
const ALIASES = new Map([["uint", "uint256"], ["int", "int256"], ["fixed", "fixed128x18"], ["ufixed", "ufixed128x18"]]);
/** What marks a function that changes nothing. */
const READ_ONLY = ["view", "pure"];
const MODIFIERS = ["indexed", "memory", "calldata", "payable"];

/** @param {string} name @returns {Scalar} */
function scalar(name) {
  const text = ALIASES.get(name) ?? name;
  const [, base, digits, places] = /^([a-z]+)([1-9]\d*)?(?:x([1-9]\d?))?$/.exec(text) ?? [];
  const count = Number(digits);
  /** @param {Scalar["kind"]} kind @param {number} bits */
  const of = (kind, bits) => ({ kind, text, bits, decimals: Number(places ?? 0) });
  if (text === "address") return of(text, 160);
  if (text === "bool") return of(text, 1);
  if (text === "bytes" || text === "string") return of(text, 0);
  if (text === "function") return of("bytesN", 192);
  if (base === "bytes" && count <= 32 && !places) return of("bytesN", 8 * count);
  if ((places ? /^u?fixed$/ : /^u?int$/).test(base) && count <= 256 && count % 8 === 0) return of(base[0] === "u" ? "uint" : "int", count);
  throw new SyntaxError(`unknown type ${name}`);
}

/** @param {Parameter[]} fields @returns {Tuple} */
export const tuple = (fields) => ({ kind: "tuple", text: `(${fields.map((field) => field.type.text).join(",")})`, fields });

/** @param {Type} type @returns {number} */
function depth(type) {
  if (type.kind === "array") return 1 + depth(type.item);
  return type.kind === "tuple" ? 1 + Math.max(0, ...type.fields.map((field) => depth(field.type))) : 0;
}

/** Consumes a list in parentheses. @param {string[]} tokens last first @param {number} level @returns {Parameter[]} */
function parameters(tokens, level) {
  if (level > MAX_DEPTH || tokens.pop() !== "(") throw new SyntaxError("expected parameters");
  const found = [];
  while (tokens.at(-1) !== ")") {
    if (found.length && tokens.pop() !== ",") throw new SyntaxError("expected a comma");
    if (tokens.at(-1) === "tuple") tokens.pop();
    /** @type {Type} */
    let type = tokens.at(-1) === "(" ? tuple(parameters(tokens, level + 1)) : scalar(tokens.pop() ?? "");
    while (/^\[\d*\]$/.test(tokens.at(-1) ?? "")) {
      const suffix = String(tokens.pop());
      type = { kind: "array", text: type.text + suffix, item: type, length: suffix === "[]" ? null : Number(suffix.slice(1, -1)) };
      if (level + depth(type) > MAX_DEPTH) throw new SyntaxError("nested too deeply");
    }
    let indexed = false;
    while (MODIFIERS.includes(tokens.at(-1) ?? "")) indexed = tokens.pop() === "indexed" || indexed;
    found.push({ name: NAME.test(tokens.at(-1) ?? "") ? String(tokens.pop()) : "", type, indexed });
  }
  tokens.pop();
  return found;
}

/**
 * Parses an entry in the text form of ethers and viem: "event Paid(address indexed to, uint256 value)". Returns null if
 * the text is none, or describes an anonymous event, which no topic identifies.
 * @param {string} text @returns {Entry | null}
 */
export function parse(text) {
  if (text.length > MAX_LENGTH) return null;
  const tokens = (text.match(/[\w$]+|\[\d*\]|\S/g) ?? []).reverse();
  const [kind = "", name = ""] = [tokens.pop(), tokens.pop()];
  if (!KINDS.includes(kind) || !NAME.test(name)) return null;
  try {
    const inputs = parameters(tokens, 0);
    // A second declaration must not vanish in silence.
    if (tokens.some((token, at) => KINDS.includes(token) && tokens[at - 2] === "(")) return null;
    if (tokens.includes("anonymous") && kind === "event") return null;
    const returns = tokens.lastIndexOf("returns");
    const outputs = returns < 0 ? [] : parameters(tokens.slice(0, returns), 0);
    const signature = name + tuple(inputs).text;
    const hash = keccak(signature);
    const selector = kind === "event" ? hash : hash.slice(0, 10);
    const isView = kind === "function" && tokens.slice(returns + 1).some((token) => READ_ONLY.includes(token));
    return { kind: /** @type {Kind} */ (kind), name, inputs, outputs, signature, selector, isView };
  } catch (error) {
    if (error instanceof SyntaxError) return null;
    throw error;
  }
}

/** Writes JSON parameters in text form; malformed ones become a text that `parse` refuses. @param {any} list @param {number} level @returns {string} */
function written(list, level) {
  if (!Array.isArray(list) || level > MAX_DEPTH) return "?";
  const each = list.map((parameter) => {
    const { type, name, indexed, components } = parameter ?? {};
    if (typeof type !== "string" || !/^\w+(\[\d*\])*$/.test(type)) return "?";
    const text = /^tuple\b/.test(type) ? written(components, level + 1) + type.slice("tuple".length) : type;
    const hasName = typeof name === "string" && NAME.test(name) && !MODIFIERS.includes(name);
    return `${text}${indexed === true ? " indexed" : ""}${hasName ? ` ${name}` : ""}`;
  });
  return `(${each.join(", ")})`;
}

/**
 * Returns the text form of an element of an ABI; null for constructors and fallback functions, which have no selector.
 * @param {any} element @returns {string | null}
 */
export function textForm(element) {
  if (typeof element === "string") return /^\s*(constructor|fallback|receive)\b/.test(element) ? null : element;
  const { type = "function", name, inputs = [], outputs, anonymous, stateMutability, constant } = element ?? {};
  if (["constructor", "fallback", "receive"].includes(type)) return null;
  if (!KINDS.includes(type) || typeof name !== "string" || !NAME.test(name)) return "?";
  const returns = outputs?.length ? ` returns ${written(outputs, 0)}` : "";
  // Compilers before Solidity 0.4.16 wrote only `constant`.
  const view = READ_ONLY.includes(stateMutability) || constant === true ? " view" : "";
  return `${type} ${name}${written(inputs, 0)}${view}${returns}${anonymous === true ? " anonymous" : ""}`;
}
