// @ts-check
// Asks for the gateway's token.

/** @import { Gateway, View } from "./rpc.js" */
import { el } from "../dom.js";
import { card, heading, note } from "./parts.js";
import { t } from "./texts.js";

/** What a header can hold, and the white space of a paste. */
const SECRET = "\\s*[!-~]+\\s*";

/** @param {Gateway} gateway @param {(token: string) => void} use @returns {View} */
export function signInView(gateway, use) {
  const input = el("input", { id: "rpc-token", type: "password", required: true, pattern: SECRET, title: t("token_form"), autocomplete: "off" });
  /** @param {Event} event */
  const submit = (event) => {
    event.preventDefault();
    use(input.value.trim());
  };
  const form = el("form", { id: "sign-in", class: "bar", submit }, el("label", { class: "wide" }, el("span", {}, t("access_token")), input), el("button", {}, t("use_token")));
  const refusal = gateway.token ? el("p", { class: "notice bad", role: "alert" }, t("token_refused")) : null;
  return { title: t("sign_in"), content: [heading(t("sign_in")), refusal, card(null, el("p", {}, t("token_wanted", { url: gateway.url })), form, note(t("token_kept")))] };
}
