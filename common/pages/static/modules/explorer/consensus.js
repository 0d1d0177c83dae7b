// @ts-check
// Who proposed and signed a block, and how it changed the validators.

/** @import { Epoch, Member } from "./epochs.js" */
/** @import { Block, Gateway } from "./rpc.js" */
import { el, pairs } from "../dom.js";
import { number, short } from "../format.js";
import { epochAt, epochsAfter, readEpochs } from "./epochs.js";
import { aside, badge, blockLink, card, note } from "./parts.js";
import { phrase, t } from "./texts.js";
import { untrusted } from "./untrusted.js";

/** @typedef {{epoch: number, round: number, signatures: [key: string, signature: string][]}} Certificate */

/** @param {Member[]} members @param {string} tone @returns {HTMLElement} */
const names = (members, tone = "") =>
  el("span", { class: "validators" }, members.map((member) => el("span", { class: `badge ${tone}`, title: member.public_key }, untrusted(member.node_id))));

/** Returns the validator with a key; one that is unknown goes by the key. @param {Member[]} members @param {string} key @returns {Member} */
const withKey = (members, key) => members.find((member) => member.public_key === key) ?? { node_id: short(key), public_key: key };

/** Names the validator that built a block, whose key is the `extraData`. @param {Epoch[]} epochs @param {Block} block @param {number} origin */
export function proposer(epochs, block, origin) {
  const height = Number(block.number);
  if (height < origin) return badge(t("old_chain"));
  // A recovery may finalise a block that a validator of an earlier epoch built.
  const candidates = [...(epochAt(epochs, height)?.members ?? []), ...epochsAfter(epochs, height - 1).flatMap(({ left }) => left)];
  return height > origin ? names([withKey(candidates, block.extraData)]) : null;
}

/** Marks the last block of an epoch. @param {Epoch[]} epochs @param {number} height */
export function changeBadge(epochs, height) {
  const next = epochsAfter(epochs, height);
  if (!next.length) return null;
  return badge(t(next.some(({ joined, left }) => joined.length || left.length) ? "validator_change" : "new_epoch"), "warn");
}

/** @param {Certificate | null} certificate @param {Member[]} members */
function signerFields(certificate, members) {
  if (!certificate) return [[t("signers"), t("adopted")]];
  const signers = certificate.signatures.map(([key]) => withKey(members, key)).sort((one, other) => members.indexOf(one) - members.indexOf(other));
  const others = members.filter((member) => !signers.includes(member));
  return [
    [t("signers"), names(signers, "good"), aside(t("signed_by", { count: signers.length, all: members.length || "?", round: certificate.round }))],
    others.length && [t("not_signers"), names(others), aside(t("quorum_suffices"))],
  ];
}

/** @param {ReturnType<typeof epochsAfter>[number]} next */
function changeCard(next) {
  const fields = pairs([
    next.joined.length && [t("joined"), names(next.joined, "good")],
    next.left.length && [t("left"), names(next.left, "bad")],
    [t("validators"), names(next.members)],
    [t("record"), el("span", { lang: "en" }, untrusted(next.summary)), aside(el("code", { title: next.hash }, short(next.hash)))],
    next.approvers.length && [t("approved_by"), untrusted(next.approvers.join(", "))],
  ]);
  return card(t("epoch_begins", { epoch: number(next.number) }), fields);
}

/** Returns the badge and the cards for a block's page. @param {Gateway} gateway @param {Block} block @param {number} origin */
export async function consensusOf(gateway, block, origin) {
  const height = Number(block.number);
  if (height < origin) return { mark: badge(t("old_chain")), cards: [card(t("consensus"), note(phrase("old_block", { block: blockLink(origin) })))] };
  /** @type {[Epoch[], Certificate | null]} */
  const [epochs, certificate] = await Promise.all([readEpochs(gateway), gateway.call("axolotl_getCommitCertificate", block.number)]);
  const epoch = certificate ? epochs.find((each) => each.number === certificate.epoch) : epochAt(epochs, height);
  const [members, epochNumber] = [epoch?.members ?? [], epoch?.number ?? certificate?.epoch];
  const since = epoch?.start ? aside(phrase("since_block", { block: blockLink(epoch.start.height) })) : null;
  const fields = pairs([
    [t("epoch"), epochNumber === undefined ? "–" : number(epochNumber), since],
    ...(height > origin ? [[t("proposer"), proposer(epochs, block, origin)], ...signerFields(certificate, members)] : [[t("validators"), names(members)]]),
  ]);
  return { mark: changeBadge(epochs, height), cards: [card(t("consensus"), fields), ...epochsAfter(epochs, height).map(changeCard)] };
}
