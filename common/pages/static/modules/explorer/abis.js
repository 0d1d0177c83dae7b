// @ts-check
// The page on which the user adds and removes ABIs.

/** @import { Contract } from "./artifacts.js" */
/** @import { Request, View } from "./rpc.js" */
import { el } from "../dom.js";
import { number, short } from "../format.js";
import { AbiError, readContracts, readText } from "./artifacts.js";
import { ADDRESS, checksummed } from "./hex.js";
import { keccak } from "./keccak.js";
import { add, contracts, remove } from "./library.js";
import { card, heading, listing, note } from "./parts.js";
import { phrase, t } from "./texts.js";
import { untrusted } from "./untrusted.js";

/**
 * Adds the ABIs of one file, and returns a notice of the outcome.
 * @param {string} source @param {() => Promise<string>} read @param {string} address empty, or where the contract is deployed
 * @returns {Promise<HTMLElement>}
 */
async function addFrom(source, read, address) {
  /** @param {string} tone @param {(Node | string)[]} text */
  const notice = (tone, text) => el("p", { class: `notice ${tone}` }, source ? [untrusted(source, 100), ": "] : null, text);
  try {
    if (address && !ADDRESS.test(address)) throw new AbiError("abi_bad_address");
    const text = await read();
    // A pasted ABI is named by its content, so that it replaces no other.
    const found = readContracts(text, source || `ABI ${keccak(text.trim().slice(0, 65_536)).slice(2, 8)}`);
    if (address && found.contracts.length > 1) throw new AbiError("abi_ambiguous", { count: found.contracts.length });
    const replaced = add(found.contracts.map((contract) => ({ ...contract, address: address || contract.address })));
    return notice("good", [
      ...phrase("abi_added", { names: untrusted(found.contracts.map(({ name }) => name).join(", "), 200) }),
      replaced ? ` ${t("abi_replaced", { count: replaced })}` : "",
      found.skipped ? ` ${t("abi_skipped", { count: found.skipped })}` : "",
    ]);
  } catch (error) {
    if (error instanceof DOMException) return notice("bad", phrase("abi_unreadable", { why: untrusted(error.message) }));
    if (!(error instanceof AbiError)) throw error;
    const values = Object.entries(error.values).map(([name, value]) => [name, typeof value === "number" ? number(value) : untrusted(value)]);
    return notice("bad", phrase(error.key, Object.fromEntries(values)));
  }
}

/** @param {(removed: Contract[]) => void} drop */
function contractTable(drop) {
  const all = contracts();
  if (!all.length) return [note(t("no_abis"))];
  /** @param {string} key @param {Contract[]} removed */
  const button = (key, removed) => el("button", { type: "button", class: "quiet", click: () => drop(removed) }, t(key));
  const rows = all.map((contract) => [
    untrusted(contract.name),
    contract.address ? el("a", { href: `#/address/${contract.address}`, class: "mono" }, short(checksummed(contract.address))) : t("any_contract"),
    number(contract.abi.length),
    button("remove", [contract]),
  ]);
  return [listing("abis", ["name", "applies_to", "#entries", "#action"], rows), ...(all.length > 1 ? [button("remove_all", all)] : [])];
}

/** @param {Request} request @returns {Promise<View>} */
export async function abisView({ query }) {
  const kept = el("div", { id: "abis" });
  const outcome = el("div", { id: "abi-outcome", role: "status" });
  const showKept = () => {
    const table = contractTable((removed) => {
      remove(removed);
      outcome.replaceChildren();
      showKept();
    });
    kept.replaceChildren(...table);
  };
  const plain = { autocomplete: "off", spellcheck: "false" };
  const address = el("input", { id: "abi-address", placeholder: "0x…", value: query.get("address"), ...plain });
  const pasted = el("textarea", { id: "abi-text", rows: 4, ...plain });
  const files = el("input", { id: "abi-files", type: "file", multiple: true });
  /** @param {Event} event */
  const submit = async (event) => {
    event.preventDefault();
    /** @type {[string, () => Promise<string>][]} */
    const sources = [...files.files].map((file) => [file.name, () => readText(file)]);
    if (pasted.value.trim() || !sources.length) sources.push(["", async () => pasted.value]);
    const notices = [];
    for (const [source, read] of sources) notices.push(await addFrom(source, read, address.value.trim().toLowerCase()));
    outcome.replaceChildren(...notices);
    if (!outcome.querySelector(".bad")) files.value = pasted.value = address.value = "";
    showKept();
  };
  /** @param {string} key @param {HTMLElement} input */
  const field = (key, input) => el("label", {}, el("span", {}, t(key)), input);
  const form = el("form", { class: "abi", submit }, field("abi_files", files), field("abi_text", pasted), field("abi_address", address), el("button", { id: "abi-add" }, t("add")));
  showKept();
  return { title: t("abis"), content: [heading(t("abis")), el("div", { class: "halves" }, card(t("add_abi"), note(t("abi_help")), form, outcome), card(t("kept_abis"), kept))] };
}
