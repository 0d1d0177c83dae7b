// @ts-check
// One token, and its transfers. `?a=ADDRESS` narrows them to a holder, as wallets link it.

/** @import { Gateway, Request, View } from "./rpc.js" */
/** @import { Token } from "./tokens.js" */
import { el, pairs } from "../dom.js";
import { ADDRESS } from "./hex.js";
import { addressLink, badge, card, heading, note, units } from "./parts.js";
import { orProblem } from "./rpc.js";
import { t } from "./texts.js";
import { readBalances, readTokens, tokenUnits } from "./tokens.js";
import { transferPage } from "./transfers.js";
import { untrusted } from "./untrusted.js";

const MAX_TEXT = 100;

/** @param {string} value @param {Token} token */
const amount = (value, token) => (token.standard === "ERC-20" ? tokenUnits(value, token) : units(value, 0));

/** @param {Gateway} gateway @param {Token} token @param {string} holder */
async function balance(gateway, token, holder) {
  const [value] = await readBalances(gateway, holder, [token]);
  return value && [t("balance"), amount(value, token)];
}

/** @param {Request} request @returns {Promise<View>} */
export async function tokenView({ gateway, id, query }) {
  const wanted = query.get("a")?.toLowerCase() ?? "";
  const holder = ADDRESS.test(wanted) ? wanted : undefined;
  const [tokens, transfers] = await Promise.all([readTokens(gateway, [id]), orProblem(gateway, transferPage(gateway, query, { token: id, holder }))]);
  const token = /** @type {Token} */ (tokens.get(id));
  const fields = pairs([
    token.name && [t("name"), untrusted(token.name, MAX_TEXT)],
    token.symbol && [t("symbol"), untrusted(token.symbol, MAX_TEXT)],
    [t("contract"), addressLink(id, { isWhole: true })],
    token.decimals !== null && [t("decimals"), String(token.decimals)],
    token.supply !== null && [t("supply"), amount(token.supply, token)],
    holder && [t("holder"), addressLink(holder, { isWhole: true })],
    holder && (await balance(gateway, token, holder)),
  ]);
  const content = [
    heading(t("token"), token.standard && badge(token.standard)),
    card(null, fields, note(t(token.standard ? "self_declared" : "not_a_token"))),
    card([t("transfers"), holder ? el("a", { href: `#/token/${id}` }, t("all_holders")) : null], transfers),
  ];
  return { title: t("token"), content };
}
