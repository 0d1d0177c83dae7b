// @ts-check
// The ABIs that the user added, kept in this browser, and decoding with them and the standard interfaces.

/** @import { Entry, Kind } from "./abi.js" */
/** @import { Contract } from "./artifacts.js" */
/** @import { Value } from "./decode.js" */
import { parse } from "./abi.js";
import { AbiError, MAX_ENTRIES } from "./artifacts.js";
import { decode, decodeLog } from "./decode.js";
import { STANDARDS } from "./standards.js";

/**
 * @typedef {{entry: Entry, source: Contract, isStandard: boolean}} Match
 * @typedef {Match & {values: Value[]}} Decoded
 */

const STORAGE_KEY = "axolotl-abis";

/** @type {Contract[] | null} */
let loaded = null;
/** Entries by kind and selector. @type {Map<string, Match[]> | null} */
let index = null;

function invalidate() {
  loaded = null;
  index = null;
}
// Another tab may add an ABI.
window.addEventListener("storage", invalidate);

/** @param {any} stored @returns {stored is Contract} */
const isContract = (stored) =>
  typeof stored?.name === "string" &&
  (stored.address === null || typeof stored.address === "string") &&
  Array.isArray(stored.abi) &&
  stored.abi.every((/** @type {unknown} */ text) => typeof text === "string");

/** Returns the added contracts, newest first. @returns {Contract[]} */
export function contracts() {
  try {
    loaded ??= JSON.parse(localStorage.getItem(STORAGE_KEY) ?? "[]").filter(isContract);
  } catch {
    // Storage is blocked or damaged: the standard interfaces still decode.
  }
  return loaded ?? [];
}

/** @param {Contract[]} all */
function store(all) {
  if (all.reduce((sum, contract) => sum + contract.abi.length, 0) > MAX_ENTRIES) throw new AbiError("abi_too_many", { limit: MAX_ENTRIES });
  try {
    localStorage.setItem(STORAGE_KEY, JSON.stringify(all));
  } catch {
    throw new AbiError("abi_not_stored");
  }
  invalidate();
}

/** @param {Contract[]} unwanted */
const without = (unwanted) => contracts().filter((kept) => !unwanted.some(({ name, address }) => kept.name === name && kept.address === address));

/** Adds all contracts or none, and returns how many of the same name and address they replace. @param {Contract[]} added */
export function add(added) {
  const others = without(added);
  const replaced = contracts().length - others.length;
  store([...added, ...others]);
  return replaced;
}

/** @param {Contract[]} removed */
export const remove = (removed) => store(without(removed));

/** Returns the name that the user gave to an address. @param {string} address */
export const nameOf = (address) => contracts().find((contract) => contract.address === address)?.name;

function buildIndex() {
  /** @type {Map<string, Match[]>} */
  const built = new Map();
  const standards = Object.entries(STANDARDS).map(([name, abi]) => ({ name, address: null, abi }));
  for (const source of [...contracts(), ...standards]) {
    const isStandard = standards.some((standard) => standard === source);
    for (const entry of source.abi.map(parse)) {
      if (!entry) continue;
      const key = entry.kind + entry.selector;
      built.set(key, [...(built.get(key) ?? []), { entry, source, isStandard }]);
    }
  }
  return built;
}

/**
 * Returns the entries with a selector, best first. Interfaces share selectors and name the parameters differently, so the
 * ABI of the contract or of its implementation wins, then its token standard.
 * @param {Kind} kind @param {string | undefined} selector @param {string | null} address @param {string | null} [standard]
 * @param {string} [implementation] of a proxy
 */
function matches(kind, selector, address, standard, implementation) {
  index ??= buildIndex();
  /** @param {Match} match */
  const rank = ({ source, isStandard }) => {
    if (!isStandard) return source.address === null ? 2 : [address, implementation].includes(source.address) ? 0 : 4;
    return source.name === standard || source.name === "Solidity" ? 1 : 3;
  };
  return [...(index.get(kind + selector) ?? [])].sort((one, other) => rank(one) - rank(other));
}

/** @param {Match[]} found @param {(entry: Entry) => Value[] | null} read @returns {Decoded | null} */
function firstFit(found, read) {
  for (const match of found) {
    const values = read(match.entry);
    if (values) return { ...match, values };
  }
  return null;
}

/** Returns the name of the function with an input's selector. @param {string} input @param {string} to */
export const functionName = (input, to) => matches("function", input.slice(0, 10), to)[0]?.entry.name;

/**
 * Decodes the input of a call, or what it reverted with.
 * @param {"function" | "error"} kind @param {string} data @param {string | null} address @param {string | null} [standard]
 */
export const decodeData = (kind, data, address, standard) =>
  firstFit(matches(kind, data.slice(0, 10), address, standard), (entry) => decode(entry.inputs, data.slice(10)));

/** @param {{address: string, topics: string[], data: string}} log @param {string | null} [standard] @param {string} [implementation] */
export const decodeEvent = (log, standard, implementation) =>
  firstFit(matches("event", log.topics[0], log.address, standard, implementation), (entry) => decodeLog(entry, log));

/**
 * Returns the view functions of a contract, by name: those of its own ABIs and its token standard, and those of ABIs without an
 * address whose selectors its code contains.
 * @param {{address: string, code: string}[]} parts the contract, and its implementation if it is a proxy @param {string | null} [standard]
 */
export function viewFunctions(parts, standard) {
  index ??= buildIndex();
  const [{ address }, implementation] = parts;

  /** @param {Match} match */
  const applies = ({ entry, source, isStandard }) => {
    if (isStandard) return source.name === standard;
    // Compilers push a selector without its leading zeros.
    const pushed = entry.selector.replace(/^0x(00)*/, "");
    return parts.some((part) => (source.address === null ? part.code.includes(pushed) : source.address === part.address));
  };

  const best = [...index.values()].flatMap(([{ entry }]) => {
    const ranked = matches(entry.kind, entry.selector, address, standard, implementation?.address);
    return ranked.find((match) => match.entry.isView && applies(match))?.entry ?? [];
  });
  return best.sort((one, other) => one.signature.localeCompare(other.signature));
}
