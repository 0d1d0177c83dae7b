// @ts-check
// The download of a receipt proof, which `axolotl verify` checks.

/** @import { Gateway } from "./rpc.js" */
import { CallError } from "../chain.js";
import { el } from "../dom.js";
import { problem } from "./rpc.js";
import { phrase, t } from "./texts.js";

/** The verifier refuses a larger file. */
const MAX_PROOF_BYTES = 64 << 20;
/** A browser may read the file only after its user has chosen a folder. */
const URL_TTL_MS = 60_000;

/** Reads all pages, and joins them. @param {Gateway} gateway @param {string} hash */
async function readProof(gateway, hash) {
  const pages = [];
  let size = 0;
  for (let next = {}; next; next = pages.at(-1).next) {
    const page = await gateway.call("axolotl_getReceiptProof", hash, next);
    if (!page) throw new CallError({ message: t("no_proof") });
    size += JSON.stringify(pages.length ? [page.blocks, page.headers] : page).length;
    if (size > MAX_PROOF_BYTES) throw new CallError({ message: t("proof_too_large") });
    pages.push(page);
  }
  return { ...pages[0], blocks: pages.flatMap((page) => page.blocks), headers: pages.flatMap((page) => page.headers), next: undefined };
}

/** Returns a button that saves the proof, with its explanation. @param {Gateway} gateway @param {string} hash @returns {Node[]} */
export function proofDownload(gateway, hash) {
  const name = `proof-${hash.slice(0, 10)}.json`;
  const notices = el("div");
  const click = async () => {
    button.disabled = true;
    notices.replaceChildren(el("p", { role: "status" }, t("loading")));
    try {
      const href = URL.createObjectURL(new Blob([JSON.stringify(await readProof(gateway, hash)), "\n"], { type: "application/json" }));
      el("a", { href, download: name }).click();
      setTimeout(() => URL.revokeObjectURL(href), URL_TTL_MS);
      notices.replaceChildren();
    } catch (error) {
      notices.replaceChildren(problem(error, gateway));
    }
    button.disabled = false;
  };
  /** @type {HTMLButtonElement} */
  const button = el("button", { type: "button", class: "quiet", click }, t("download_proof"));
  const command = el("code", {}, `axolotl verify ${name} --genesis-hash HASH`);
  return [el("p", {}, phrase("proof_hint", { command })), button, notices];
}
