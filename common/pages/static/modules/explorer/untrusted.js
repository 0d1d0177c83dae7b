// @ts-check
// Shows text that a contract or a file chose, so that it cannot change or imitate what surrounds it.

import { el } from "../dom.js";

/** Characters that are invisible, break lines or steer direction, and combining marks stacked higher than any script needs. */
const HIDDEN = /([\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]|(?<=\p{M}{3})\p{M})/u;

/**
 * Returns an element that isolates the text's direction, and shows hidden characters by their code points.
 * @param {string} text @param {number} limit characters, beyond which an ellipsis follows @returns {HTMLElement}
 */
export function untrusted(text, limit = 1_000) {
  const characters = [...text.slice(0, 2 * limit + 2)];
  const parts = characters.slice(0, limit).join("").split(HIDDEN);
  /** @param {string} character */
  const escaped = (character) => {
    const code = Number(character.codePointAt(0)).toString(16).toUpperCase().padStart(4, "0");
    return el("span", { class: "escape", dir: "ltr" }, `U+${code}`);
  };
  return el("bdi", {}, parts.map((part, at) => (at % 2 ? escaped(part) : part)), characters.length > limit ? "…" : null);
}
