// @ts-check
// Decodes ABI-encoded data. Contracts choose that data: whatever does not fit its types exactly is refused, so that the
// page shows the bytes rather than a wrong value.

/** @import { Entry, Parameter, Scalar, Type } from "./abi.js" */
import { toBytes } from "./hex.js";

/**
 * @typedef {object} Value
 * @property {string} name
 * @property {Type} type
 * @property {string} [text] of a scalar: a decimal number, hexadecimal data, a boolean or a string
 * @property {Value[]} [items] of an array or tuple
 * @property {boolean} [isHashed] `text` is the hash that an event holds in place of an indexed value
 */

/** Values in one piece of data. Offsets may point to the same bytes, so a few words can describe billions. */
const MAX_VALUES = 5_000;

/** @param {Type} type @returns {boolean} */
export function isDynamic(type) {
  if (type.kind === "array") return type.length === null || isDynamic(type.item);
  if (type.kind === "tuple") return type.fields.some((field) => isDynamic(field.type));
  return type.kind === "bytes" || type.kind === "string";
}

/** Returns the bytes that a type takes in the head of an encoding. @param {Type} type @returns {number} */
function headSize(type) {
  if (isDynamic(type)) return 32;
  if (type.kind === "array") return Number(type.length) * headSize(type.item);
  return type.kind === "tuple" ? type.fields.reduce((sum, field) => sum + headSize(field.type), 0) : 32;
}

/** Decodes UTF-8, and keeps a byte order mark. @param {string} digits */
export const utf8 = (digits) => new TextDecoder("utf-8", { ignoreBOM: true }).decode(toBytes(digits));

/** Returns a number with its decimal point, without trailing zeros. @param {bigint} value @param {number} decimals @returns {string} */
export function decimal(value, decimals) {
  if (value < 0n) return `-${decimal(-value, decimals)}`;
  const digits = String(value).padStart(decimals + 1, "0");
  const point = digits.length - decimals;
  const fraction = digits.slice(point).replace(/0+$/, "");
  return digits.slice(0, point) + (fraction ? `.${fraction}` : "");
}

/** @param {Scalar} type @param {string} digits of one word */
function scalar({ kind, bits, decimals }, digits) {
  if (kind === "bytesN") {
    if (/[^0]/.test(digits.slice(bits / 4))) throw new RangeError("dirty padding");
    return `0x${digits.slice(0, bits / 4)}`;
  }
  const cut = kind === "int" ? BigInt.asIntN : BigInt.asUintN;
  const value = cut(256, BigInt(`0x${digits}`));
  if (cut(bits, value) !== value) throw new RangeError("value out of range");
  if (kind === "address") return `0x${digits.slice(24)}`;
  return kind === "bool" ? String(value === 1n) : decimal(value, decimals);
}

class Reader {
  #digits;
  #values = MAX_VALUES;
  /** Bytes that strings may still take: together no more than the data has. */
  #bytes;

  /** @param {string} digits */
  constructor(digits) {
    this.#digits = digits;
    this.#bytes = digits.length / 2;
  }

  /** @param {number} at @param {number} length */
  #slice(at, length) {
    if (2 * (at + length) > this.#digits.length) throw new RangeError("data too short");
    return this.#digits.slice(2 * at, 2 * (at + length));
  }

  /** @param {number} at */
  #number(at) {
    return Number.parseInt(this.#slice(at, 32), 16);
  }

  /** @param {{name: string, type: Type}[]} fields @param {number} start @returns {Value[]} */
  sequence(fields, start) {
    let head = start;
    return fields.map(({ name, type }) => {
      if (--this.#values < 0) throw new RangeError("too many values");
      const at = isDynamic(type) ? start + this.#number(head) : head;
      head += headSize(type);
      return { name, type, ...this.#content(type, at) };
    });
  }

  /** @param {Type} type @param {number} at */
  #content(type, at) {
    if (type.kind === "tuple") return { items: this.sequence(type.fields, at) };
    if (type.kind === "array") {
      const length = type.length ?? this.#number(at);
      if (length > this.#values) throw new RangeError("too many values");
      const fields = Array.from({ length }, (_, index) => ({ name: `[${index}]`, type: type.item }));
      return { items: this.sequence(fields, type.length === null ? at + 32 : at) };
    }
    if (!isDynamic(type)) return { text: scalar(type, this.#slice(at, 32)) };
    const length = this.#number(at);
    this.#bytes -= length;
    if (this.#bytes < 0) throw new RangeError("strings overlap");
    const digits = this.#slice(at + 32, length);
    return { text: type.kind === "string" ? utf8(digits) : `0x${digits}` };
  }
}

/**
 * Decodes parameters; null if the data does not fit them. Like Solidity, it ignores trailing bytes.
 * @param {Parameter[]} parameters @param {string} digits without "0x" or a selector
 */
export function decode(parameters, digits) {
  try {
    return new Reader(digits).sequence(parameters, 0);
  } catch (error) {
    if (error instanceof RangeError) return null;
    throw error;
  }
}

/**
 * Decodes the parameters of an event; null if the log does not fit them.
 * @param {Entry} event @param {{topics: string[], data: string}} log @returns {Value[] | null}
 */
export function decodeLog({ inputs }, log) {
  const topics = log.topics.slice(1);
  const unindexed = decode(inputs.filter((input) => !input.indexed), log.data.slice(2));
  if (!unindexed || unindexed.length + topics.length !== inputs.length) return null;
  const values = inputs.map((input) => {
    if (!input.indexed) return unindexed.shift();
    const topic = String(topics.shift());
    const isHashed = ["array", "tuple", "bytes", "string"].includes(input.type.kind);
    return isHashed ? { name: input.name, type: input.type, text: topic, isHashed } : decode([input], topic.slice(2))?.[0];
  });
  return values.every((value) => value !== undefined) ? values : null;
}
