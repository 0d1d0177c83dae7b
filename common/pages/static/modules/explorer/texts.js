// @ts-check
// The explorer's texts, in the language of the page.

import { translator } from "../language.js";
import { texts as en } from "./texts_en.js";
import { texts as vi } from "./texts_vi.js";

/** @type {(key: string, values?: Record<string, string | number>) => string} */
export const t = translator({ en, vi });

/** @param {string} key */
export const hasText = (key) => Object.hasOwn(en, key);

/** Returns the parts of a text, with elements in place of {names}. @param {string} key @param {Record<string, Node | string>} values */
export const phrase = (key, values) => t(key).split(/\{(\w+)\}/).map((part, at) => (at % 2 ? values[part] : part));
