// @ts-check
// Adds the chain to the browser's wallet (EIP-3085), and shows the settings for doing so by hand.

/** @import { Gateway } from "./rpc.js" */
import { el, pairs } from "../dom.js";
import { card, copyButton, fullHash, note } from "./parts.js";
import { phrase, t } from "./texts.js";
import { untrusted } from "./untrusted.js";

/** @typedef {{request(call: {method: string, params: unknown[]}): Promise<unknown>}} Provider */

/** EIP-1193: the user rejected the request. */
const REJECTED = 4001;

/** Returns the injected wallet, or the first that announces itself (EIP-6963). @returns {Provider | undefined} */
function provider() {
  let found = Reflect.get(window, "ethereum");
  /** @param {Event} event */
  const announced = (event) => {
    found ??= /** @type {CustomEvent} */ (event).detail?.provider;
  };
  window.addEventListener("eip6963:announceProvider", announced);
  window.dispatchEvent(new Event("eip6963:requestProvider"));
  window.removeEventListener("eip6963:announceProvider", announced);
  return found;
}

/** Returns the gateway's URL with a password, if it needs one. MetaMask ignores a password without a name. @param {Gateway} gateway @param {string} password */
const rpcUrl = ({ url, token }, password) => (token ? url.replace("://", `://wallet:${encodeURIComponent(password)}@`) : url);

/** Shows the chain's settings in a panel, and offers them to the wallet. @param {Gateway} gateway @param {HTMLElement} panel */
export async function addToWallet(gateway, panel) {
  const chainId = await gateway.call("eth_chainId");
  const chainName = `Axolotl ${BigInt(chainId)}`;
  const explorer = new URL(".", location.href).href.replace(/\/$/, "");
  const url = rpcUrl(gateway, gateway.token);
  const settings = pairs([
    [t("network_name"), fullHash(chainName)],
    [t("rpc_url"), el("code", {}, rpcUrl(gateway, "TOKEN")), copyButton(url), gateway.token ? note(t("wallet_token")) : null],
    [t("chain_id"), fullHash(String(BigInt(chainId)))],
    [t("currency"), fullHash("ETH")],
    [t("explorer_url"), fullHash(explorer)],
  ]);
  const close = el("button", { type: "button", class: "quiet", click: () => panel.replaceChildren() }, t("close"));
  /** @param {string} tone @param {import("./parts.js").Content} text */
  const show = (tone, text) => panel.replaceChildren(card([t("add_to_wallet"), close], settings, el("p", { class: `notice ${tone}` }, text)));
  const wallet = provider();
  if (!wallet) return show("", t("no_wallet"));
  show("", t("confirm_in_wallet"));
  const nativeCurrency = { name: "Ether", symbol: "ETH", decimals: 18 };
  try {
    await wallet.request({ method: "wallet_addEthereumChain", params: [{ chainId, chainName, nativeCurrency, rpcUrls: [url], blockExplorerUrls: [explorer] }] });
    show("good", t("wallet_added"));
  } catch (error) {
    const { code, message } = Object(error);
    if (code === REJECTED) show("", t("wallet_declined"));
    else show("bad", phrase("wallet_refused", { why: untrusted(String(message ?? error).replaceAll(url, rpcUrl(gateway, "TOKEN"))) }));
  }
}
