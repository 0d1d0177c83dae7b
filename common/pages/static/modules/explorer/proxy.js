// @ts-check
// Finds the implementation behind a standard proxy. Any contract can fill these slots, so the result is the contract's own claim.

/** @import { Gateway } from "./rpc.js" */
import { size } from "./hex.js";
import { keccak } from "./keccak.js";

/** @typedef {{address: string, code: string, standard: string}} Implementation */

/** The code of an ERC-1167 clone, around the address of its implementation. */
const CLONE = /^0x363d3d373d3d3d363d73([0-9a-f]{40})5af43d82803e903d91602b57fd5bf3/;
/** Enough for any honest beacon. */
const BEACON_GAS = "0x40000";

/** @param {string} name */
const erc1967Slot = (name) => `0x${(BigInt(keccak(`eip1967.proxy.${name}`)) - 1n).toString(16).padStart(64, "0")}`;
const SLOTS = [erc1967Slot("implementation"), erc1967Slot("beacon"), keccak("PROXIABLE")];

/** Returns the address in a word; null if it holds none. @param {string | null} word */
function addressIn(word) {
  const digits = /^0x0{24}([0-9a-f]{40})$/.exec(word ?? "")?.[1];
  return digits && /[^0]/.test(digits) ? `0x${digits}` : null;
}

/** @param {Gateway} gateway @param {string} address @param {string} code @returns {Promise<[string | null, string]>} */
async function claimedImplementation(gateway, address, code) {
  const cloned = CLONE.exec(code)?.[1];
  if (cloned) return [`0x${cloned}`, "ERC-1167"];

  /** @type {(string | null)[]} */
  const words = await gateway.each("eth_getStorageAt", SLOTS.map((slot) => [address, slot, "latest"]));
  const [direct, beacon, proxiable] = words.map(addressIn);
  if (direct) return [direct, "ERC-1967"];
  if (!beacon) return [proxiable, "ERC-1822"];

  const call = { to: beacon, data: keccak("implementation()").slice(0, 10), gas: BEACON_GAS };
  const [answer] = await gateway.each("eth_call", [[call, "latest"]]);
  return [addressIn(answer), "ERC-1967 beacon"];
}

/**
 * Returns the implementation of a contract with this code; null if it is no standard proxy.
 * @param {Gateway} gateway @param {string} address @param {string} code @returns {Promise<Implementation | null>}
 */
export async function readImplementation(gateway, address, code) {
  const [found, standard] = await claimedImplementation(gateway, address, code);
  if (!found) return null;

  const foundCode = await gateway.call("eth_getCode", found, "latest");
  return size(foundCode) ? { address: found, code: foundCode, standard } : null;
}
