// @ts-check
// Decodes `console.log` of Hardhat and Foundry: a call to an address without code, which only a trace shows.

/** @import { Entry, Parameter } from "./abi.js" */
/** @import { Value } from "./decode.js" */
import { parse } from "./abi.js";
import { decode } from "./decode.js";
import { keccak } from "./keccak.js";

/** "console.log" in ASCII. */
const CONSOLE = "0x000000000000000000636f6e736f6c652e6c6f67";
/** A call takes up to four arguments of these types. */
const COMBINED_TYPES = ["uint256", "string", "bool", "address"];
const MAX_ARGUMENTS = 4;
const OTHER_SIGNATURES = ["int256", "string,int256", "bytes", ...Array.from({ length: 32 }, (_, at) => `bytes${at + 1}`)];

/** Parameters by selector, built at the first use. @type {Map<string, Parameter[]> | null} */
let index = null;

/** Returns every list of so many combined types. @param {number} count @returns {string[][]} */
const combinations = (count) => (count ? combinations(count - 1).flatMap((types) => COMBINED_TYPES.map((type) => [...types, type])) : [[]]);

function buildIndex() {
  const combined = Array.from({ length: MAX_ARGUMENTS + 1 }, (_, count) => combinations(count)).flat();

  /** @type {Map<string, Parameter[]>} */
  const built = new Map();
  for (const types of [...combined.map(String), ...OTHER_SIGNATURES]) {
    const { selector, inputs } = /** @type {Entry} */ (parse(`function log(${types})`));
    built.set(selector, inputs);
    // Older versions of the library hash "uint" in place of "uint256".
    built.set(keccak(`log(${types.replaceAll("int256", "int")})`).slice(0, 10), inputs);
  }
  return built;
}

/** Joins the arguments. Placeholders such as %s in a leading string take those after it. @param {Value[]} values */
function format(values) {
  const texts = values.map((value) => value.text ?? "");
  if (values.length < 2 || values[0].type.kind !== "string") return texts.join(" ");

  const [template, ...rest] = texts;
  const filled = template.replace(/%[sdio%]/g, (placeholder) => (placeholder === "%%" ? "%" : (rest.shift() ?? placeholder)));
  return [filled, ...rest].join(" ");
}

/** Returns the line that a call logs; null if it is no `console.log`. @param {string | null} to @param {string} input */
export function consoleLine(to, input) {
  if (to !== CONSOLE) return null;
  index ??= buildIndex();

  const parameters = index.get(input.slice(0, 10));
  const values = parameters && decode(parameters, input.slice(10));
  return values ? format(values) : null;
}
