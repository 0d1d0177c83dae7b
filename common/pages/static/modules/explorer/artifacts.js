// @ts-check
// Finds the ABIs in the files that compilers and frameworks write.

import { parse, textForm } from "./abi.js";
import { ADDRESS } from "./hex.js";

/**
 * @typedef {{name: string, address: string | null, abi: string[]}} Contract `abi` holds entries in text form
 * @typedef {{name: string, address?: unknown, abi: unknown}} Candidate
 */

/** Build-info files hold every source and syntax tree of a project. */
export const MAX_FILE_MIB = 64;
/** Entries of all kept ABIs. Each is hashed when the page first decodes something. */
export const MAX_ENTRIES = 10_000;
const MAX_NAME = 80;

/** Why an ABI was refused; `key` names a text of the page. */
export class AbiError extends Error {
  /** @param {string} key @param {Record<string, string | number>} values */
  constructor(key, values = {}) {
    super(key);
    this.key = key;
    this.values = values;
  }
}

/** Reads a file as UTF-8, or as the UTF-16 that PowerShell's redirection writes. @param {Blob} file */
export async function readText(file) {
  if (file.size > MAX_FILE_MIB << 20) throw new AbiError("abi_too_large", { limit: MAX_FILE_MIB });
  const bytes = new Uint8Array(await file.arrayBuffer());
  const [first, second] = bytes;
  const isLittle = (first === 0xff && second === 0xfe) || (first !== 0 && second === 0);
  const isBig = (first === 0xfe && second === 0xff) || (first === 0 && second !== 0);
  return new TextDecoder(isLittle ? "utf-16le" : isBig ? "utf-16be" : "utf-8").decode(bytes);
}

/** @param {string} text */
function json(text) {
  try {
    return JSON.parse(text);
  } catch (error) {
    throw new AbiError("abi_not_json", { why: /** @type {Error} */ (error).message });
  }
}

/** Returns "Vault" for "src/Vault.sol:Vault", "src/Vault.vy" and "Vault.abi.json". @param {string} path */
const baseName = (path) => String(path.split(/[:/\\]/).at(-1)).replace(/(\.(json|abi|sol|vy|txt))+$/i, "");

/**
 * Searches a document for ABIs: solc and Vyper list contracts by source file, and build-info and metadata wrap that in `output`.
 * @param {any} node @param {string} name @param {number} levels @returns {Candidate[]}
 */
function search(node, name, levels) {
  if (typeof node !== "object" || node === null || Array.isArray(node) || levels === 0) return [];
  const target = (node.metadata ?? node).settings?.compilationTarget;
  const own = [node.contractName, ...Object.values(target ?? {})].find((text) => typeof text === "string" && text) ?? name;
  if (node.abi) return [{ name: own, address: node.address, abi: node.abi }];
  if (node.output) return search(node.output, own, levels - 1);
  return Object.entries(node.contracts ?? node).flatMap(([key, inner]) => search(inner, baseName(key), levels - 1));
}

/** Finds the ABI in what solc printed for one contract. @param {string} text @param {string} name @returns {Candidate[]} */
function printed(text, name) {
  /** @param {string} title */
  const after = (title) => text.split(title)[1]?.split(/^[A-Z]/m)[0];
  const [abi, metadata] = [after("Contract JSON ABI"), after("Metadata:")];
  return abi ? [{ name, abi }] : metadata ? search(json(metadata), name, 2) : [];
}

/** Splits Solidity declarations at semicolons, and at line ends outside of parentheses. @param {string} text */
function declarations(text) {
  const found = [""];
  let depth = 0;
  for (const [part] of text.matchAll(/\/\/.*|\/\*[\s\S]*?(?:\*\/|$)|[^/();\r\n]+|[\s\S]/g)) {
    if (/^\/[/*]/.test(part)) continue;
    if (found.length > MAX_ENTRIES + 1) break;
    if (part === "(" || part === ")") depth += part === "(" ? 1 : -1;
    // A keyword also ends a declaration whose parenthesis was never closed.
    const isStart = /^[\s,]*(function|event|error) +\S/.test(part);
    if (part === ";" || isStart || (/^[\r\n]$/.test(part) && depth <= 0)) {
      if (found.at(-1)) found.push("");
      depth = 0;
      if (!isStart) continue;
    }
    if (!found.at(-1) && found.length > 1 && /^\s*(external|public|view|pure|payable|returns)\b/.test(part)) found.pop();
    found[found.length - 1] += found.at(-1) ? part : part.replace(/^[\s,]+/, "");
  }
  return found.filter(Boolean);
}

/** @param {string} text @param {string} name @returns {Candidate[]} */
function candidates(text, name) {
  if (!text) throw new AbiError("abi_empty");
  // solc prints a heading for each contract, and a title before each of its outputs.
  const [, ...sections] = text.split(/^======= (.{1,500}) =======$/m);
  if (sections.length) return sections.flatMap((path, at) => (at % 2 ? [] : printed(sections[at + 1], baseName(path))));
  if (/^(╭|\+-|\| *Type)/.test(text)) throw new AbiError("abi_table");
  if (/^(function|event|error|constructor|fallback|receive|struct)\b|^\/[/*]/.test(text)) return [{ name, abi: declarations(text) }];
  const document = json(text);
  if (Array.isArray(document)) return [{ name, abi: document }];
  if (typeof document?._format === "string" && document._format.startsWith("hh-sol-dbg")) throw new AbiError("abi_debug_file");
  return search(document, name, 5);
}

/**
 * Returns the contracts in a file, and the number of entries that cannot be decoded.
 * @param {string} text @param {string} fileName names an ABI that has no name of its own
 * @returns {{contracts: Contract[], skipped: number}}
 */
export function readContracts(text, fileName) {
  if (text.length > MAX_FILE_MIB << 20) throw new AbiError("abi_too_large", { limit: MAX_FILE_MIB });
  /** @type {Map<string, Contract>} */
  const contracts = new Map();
  let [entries, skipped] = [0, 0];
  for (const candidate of candidates(text.trim(), baseName(fileName))) {
    // solc before 0.8 wrote the ABIs of --combined-json as strings.
    const elements = typeof candidate.abi === "string" ? json(candidate.abi) : candidate.abi;
    if (!Array.isArray(elements)) continue;
    entries += elements.length;
    if (entries > MAX_ENTRIES) throw new AbiError("abi_too_many", { limit: MAX_ENTRIES });
    const texts = elements.map(textForm).filter((entry) => entry !== null);
    const abi = texts.filter(parse);
    skipped += texts.length - abi.length;
    if (!abi.length) continue;
    const base = candidate.name.slice(0, MAX_NAME) || "ABI";
    // Source files of one project may declare the same name.
    const name = contracts.has(base) ? `${base} (${contracts.size + 1})` : base;
    const address = typeof candidate.address === "string" && ADDRESS.test(candidate.address) ? candidate.address.toLowerCase() : null;
    contracts.set(name, { name, address, abi });
  }
  if (!contracts.size) throw new AbiError("abi_none");
  return { contracts: [...contracts.values()], skipped };
}
