// @ts-check
// Encodes the arguments that somebody typed. Whatever does not fit its type exactly is refused, never rounded or cut.

/** @import { Parameter, Scalar, Type } from "./abi.js" */
import { isDynamic } from "./decode.js";
import { ADDRESS, size, word } from "./hex.js";

const BYTES = /^0x([0-9a-f]{2})*$/i;

/** An argument that is no value of its type. */
export class ArgumentError extends Error {
  /** @param {Type} type */
  constructor(type) {
    super(type.text);
    this.type = type;
  }
}

/** @param {bigint | number} value */
const numberWord = (value) => BigInt.asUintN(256, BigInt(value)).toString(16).padStart(64, "0");

/** @param {string} digits */
const paddedRight = (digits) => digits.padEnd(64 * Math.ceil(digits.length / 64), "0");

/** @param {string} digits */
const withLength = (digits) => numberWord(digits.length / 2) + paddedRight(digits);

/** @param {string} text */
const utf8Digits = (text) => Array.from(new TextEncoder().encode(text), (byte) => byte.toString(16).padStart(2, "0")).join("");

/** Reads a decimal or hexadecimal number, in units of the type's last decimal; null if it is none. @param {Scalar} type @param {string} text */
function parseNumber({ decimals }, text) {
  if (!decimals && /^0x[0-9a-f]+$/i.test(text)) return BigInt(text);

  const [, whole, fraction = ""] = /^(-?\d+)(?:\.(\d+))?$/.exec(text) ?? [];
  return whole && fraction.length <= decimals ? BigInt(whole + fraction.padEnd(decimals, "0")) : null;
}

/** Returns null if the text is no value of the type. @param {Scalar} type @param {string} typed @returns {string | null} */
function encodeScalar(type, typed) {
  const { kind, bits } = type;
  if (kind === "string") return withLength(utf8Digits(typed));

  const text = typed.trim().toLowerCase();
  if (kind === "address") return ADDRESS.test(text) ? word(text) : null;
  if (kind === "bool") return ["true", "false"].includes(text) ? numberWord(Number(text === "true")) : null;
  if (kind === "bytes") return BYTES.test(text) ? withLength(text.slice(2)) : null;
  if (kind === "bytesN") return BYTES.test(text) && 8 * size(text) === bits ? paddedRight(text.slice(2)) : null;

  const value = parseNumber(type, text);
  const cut = kind === "int" ? BigInt.asIntN : BigInt.asUintN;
  return value !== null && cut(bits, value) === value ? numberWord(value) : null;
}

/** @param {Type[]} types @param {unknown[]} values @returns {string} */
function encodeSequence(types, values) {
  const parts = types.map((type, at) => ({ isInTail: isDynamic(type), digits: encodeValue(type, values[at]) }));
  const headBytes = parts.reduce((sum, part) => sum + (part.isInTail ? 32 : part.digits.length / 2), 0);

  let [head, tail] = ["", ""];
  for (const { isInTail, digits } of parts) {
    head += isInTail ? numberWord(headBytes + tail.length / 2) : digits;
    if (isInTail) tail += digits;
  }
  return head + tail;
}

/** @param {Type} type @param {unknown} value @returns {string} */
function encodeValue(type, value) {
  if (type.kind === "tuple") {
    if (!Array.isArray(value) || value.length !== type.fields.length) throw new ArgumentError(type);
    return encodeSequence(type.fields.map((field) => field.type), value);
  }

  if (type.kind === "array") {
    if (!Array.isArray(value) || value.length !== (type.length ?? value.length)) throw new ArgumentError(type);
    const items = encodeSequence(value.map(() => type.item), value);
    return type.length === null ? numberWord(value.length) + items : items;
  }

  // The JSON parser has rounded any other number.
  const isExact = typeof value === "string" || typeof value === "boolean" || Number.isSafeInteger(value);
  const digits = isExact ? encodeScalar(type, String(value)) : null;
  if (digits === null) throw new ArgumentError(type);
  return digits;
}

/** @param {Type} type */
export const isList = (type) => type.kind === "array" || type.kind === "tuple";

/** @param {Type} type @param {string} text @returns {unknown} */
function parseArgument(type, text) {
  if (!isList(type)) return text;
  try {
    return JSON.parse(text);
  } catch {
    throw new ArgumentError(type);
  }
}

/**
 * Encodes one text for each parameter, without "0x" or a selector. Arrays and tuples are JSON lists.
 * @param {Parameter[]} parameters @param {string[]} texts @throws {ArgumentError}
 */
export function encode(parameters, texts) {
  const types = parameters.map((parameter) => parameter.type);
  return encodeSequence(types, types.map((type, at) => parseArgument(type, texts[at])));
}
