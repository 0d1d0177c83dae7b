// @ts-check
// The EIP-7702 authorizations of a transaction. JSON-RPC omits their signers, so the chain's ecrecover precompile finds them.

/** @import { Authorization, Gateway } from "./rpc.js" */
import { el, pairs } from "../dom.js";
import { HASH, quantity, toBytes, word } from "./hex.js";
import { keccak } from "./keccak.js";
import { addressLink, note, stepwise } from "./parts.js";
import { t } from "./texts.js";

const ECRECOVER = `0x${"1".padStart(40, "0")}`;
/** Half the order of secp256k1. The precompile accepts a higher `s`; EIP-7702 does not. */
const MAX_S = 0x7fffffffffffffffffffffffffffffff5d576e7357a4501ddfe92f46681b20a0n;

/** Returns the RLP of an integer of at most 32 bytes. @param {string} value */
function integer(value) {
  const digits = BigInt(value) ? BigInt(value).toString(16) : "";
  const bytes = [...toBytes(digits.length % 2 ? `0${digits}` : digits)];
  return bytes.length === 1 && bytes[0] < 0x80 ? bytes : [0x80 + bytes.length, ...bytes];
}

/** Returns the input with which ecrecover finds the signer of keccak(0x05 ‖ rlp([chainId, address, nonce])). @param {Authorization} authorization */
function recovery({ chainId, address, nonce, yParity, r, s }) {
  const fields = [...integer(chainId), 0x80 + 20, ...toBytes(address.slice(2)), ...integer(nonce)];
  const header = fields.length < 56 ? [0xc0 + fields.length] : [0xf8, fields.length];
  return keccak(Uint8Array.from([5, ...header, ...fields])) + [quantity(27 + Number(yParity)), r, s].map(word).join("");
}

/** @param {Gateway} gateway @param {Authorization[]} authorizations */
export async function authorizationList(gateway, authorizations) {
  const list = await stepwise(el("ol", { class: "entries", id: "authorizations" }), authorizations, async (some) => {
    const signers = await gateway.all(some.map((one) => ["eth_call", { to: ECRECOVER, data: recovery(one) }, "latest"]));
    return some.map(({ chainId, address, nonce, s }, at) => {
      const isSigned = HASH.test(signers[at]) && BigInt(s) <= MAX_S;
      const fields = pairs([
        [t("account"), isSigned ? addressLink(`0x${signers[at].slice(-40)}`, { isWhole: true }) : t("invalid_signature")],
        [t("delegates_to"), BigInt(address) ? addressLink(address, { isWhole: true }) : t("clears_delegation")],
        [t("chain_id"), BigInt(chainId) ? String(BigInt(chainId)) : t("any_chain")],
        [t("nonce"), String(BigInt(nonce))],
      ]);
      return el("li", {}, fields);
    });
  });
  return [list, note(t("may_be_skipped"))];
}
