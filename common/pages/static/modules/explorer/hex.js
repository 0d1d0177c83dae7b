// @ts-check
// The hexadecimal forms of JSON-RPC.

import { keccak } from "./keccak.js";

export const ADDRESS = /^0x[0-9a-f]{40}$/i;
export const HASH = /^0x[0-9a-f]{64}$/i;

/** @param {number} value */
export const quantity = (value) => `0x${value.toString(16)}`;

/** Returns the number of bytes in data. @param {string | null | undefined} data */
export const size = (data) => (data ? (data.length - 2) / 2 : 0);

/** Pads an address or a quantity to the 64 digits of a word. @param {string} value */
export const word = (value) => value.slice(2).padStart(64, "0");

/** @param {string} digits without "0x" */
export const toBytes = (digits) => Uint8Array.from(digits.match(/../g) ?? [], (byte) => Number.parseInt(byte, 16));

/** Returns an address in the mixed case of EIP-55. @param {string} address */
export function checksummed(address) {
  const digits = address.slice(2).toLowerCase();
  const hash = keccak(digits).slice(2);
  return `0x${digits.replace(/[a-f]/g, (digit, at) => (hash[at] >= "8" ? digit.toUpperCase() : digit))}`;
}
