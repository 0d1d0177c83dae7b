// @ts-check
// Shows decoded calls, events and errors, or their bytes where no ABI fits.

/** @import { Value } from "./decode.js" */
/** @import { Decoded } from "./library.js" */
/** @import { Log } from "./rpc.js" */
import { el, pairs } from "../dom.js";
import { size } from "./hex.js";
import { decodeData, decodeEvent } from "./library.js";
import { addressLink, aside, bytes, folded, note } from "./parts.js";
import { hasText, phrase, t } from "./texts.js";
import { untrusted } from "./untrusted.js";

/** Longer byte strings get a box of their own. */
const INLINE_BYTES = 64;

/** @param {Value} value @returns {import("./parts.js").Content} */
function shown({ name, type, text = "", items, isHashed }) {
  if (items) return items.length ? valueList(items) : el("code", {}, "[]");
  if (isHashed) return [el("code", {}, text), aside(t("hashed"))];
  if (type.kind === "address") return addressLink(text, { isWhole: true });
  if (type.kind === "string") return el("q", {}, untrusted(text));
  return type.kind === "bytes" && size(text) > INLINE_BYTES ? bytes(text, name || type.text) : el("code", {}, text);
}

/** @param {Value[]} values @returns {HTMLElement | null} */
export function valueList(values) {
  const rows = values.flatMap((value, at) => [
    el("dt", {}, value.name || `[${at}]`, " ", el("small", {}, value.type.text.replace(/^\(.*\)/, "tuple"))),
    el("dd", {}, shown(value)),
  ]);
  return values.length ? el("dl", { class: "values" }, rows) : null;
}

/** @param {Pick<Decoded, "entry">} decoded @returns {HTMLElement} */
export const signature = ({ entry }) => el("code", {}, el("strong", {}, entry.name), entry.signature.slice(entry.name.length));

/** Shows what was decoded, and by which ABI: a selector alone proves nothing. @param {Decoded} decoded @returns {HTMLElement} */
export const described = (decoded) =>
  el("div", { class: "decoded" }, el("p", {}, signature(decoded), aside(untrusted(decoded.source.name))), valueList(decoded.values));

/** Offers to add the ABI of a contract. @param {string | null} address */
export const abiHint = (address) =>
  note(phrase("not_decoded", { link: el("a", { href: address ? `#/abis?address=${address}` : "#/abis" }, t("add_its_abi")) }));

/** Shows a log as an event, or raw. @param {Log} log @param {string | undefined} standard @param {string} [implementation] of a proxy */
export function logContent(log, standard, implementation) {
  const decoded = decodeEvent(log, standard, implementation);
  const raw = pairs([
    log.topics.length && [t("topics"), log.topics.map((topic) => el("div", { class: "mono" }, topic))],
    size(log.data) && [t("data"), bytes(log.data, t("data"))],
  ]);
  return decoded ? [described(decoded), folded(t("raw"), raw)] : [raw, abiHint(implementation ?? log.address)];
}

/** Shows what a call reverted with. @param {string} output @param {string | null} address @returns {HTMLElement} */
export function revertData(output, address) {
  const decoded = decodeData("error", output, address);
  // The error may stem from any contract that was called.
  if (!decoded) return el("div", {}, bytes(output, t("error")), abiHint(null));
  const panic = decoded.entry.signature === "Panic(uint256)" ? `panic_${Number(decoded.values[0].text).toString(16)}` : "";
  return el("div", {}, described(decoded), hasText(panic) ? el("p", {}, t(panic)) : null, folded(t("raw"), bytes(output, t("error"))));
}
