// Makes elements. Texts become text nodes: nothing that a node, a contract or the registry says is ever read as markup.

const SVG = "http://www.w3.org/2000/svg";

function make(element, properties, children) {
  for (const [name, value] of Object.entries(properties)) {
    if (value === undefined || value === null || value === false) continue;
    if (typeof value === "function") element.addEventListener(name, value);
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat().filter((child) => child !== null && child !== undefined));
  return element;
}

/** Makes an HTML element; a property that is a function listens to the event of that name. */
export const el = (name, properties = {}, ...children) =>
  make(document.createElement(name), properties, children);

/** Makes an SVG element. */
export const svg = (name, properties = {}, ...children) =>
  make(document.createElementNS(SVG, name), properties, children);

export const byId = (id) => document.getElementById(id);

/** Sets a text, unless it is there: a screen reader announces every change of a live region. */
export function say(element, text) {
  const wanted = String(text);
  if (element.textContent !== wanted) element.textContent = wanted;
}

/**
 * Makes the children of an element show items. An item that was there keeps its element, and with it focus and
 * animations; `build` returns an element, whose `update` is called with each newer item.
 */
export function show(parent, items, key, build) {
  const keys = new Set(items.map(key));
  const known = new Map();
  for (const child of [...parent.children]) {
    if (keys.has(child.itemKey)) known.set(child.itemKey, child);
    else child.remove();
  }
  items.forEach((item, at) => {
    const itemKey = key(item);
    let child = known.get(itemKey);
    if (!child) {
      child = build(item);
      child.itemKey = itemKey;
    }
    if (parent.children[at] !== child) parent.insertBefore(child, parent.children[at] ?? null);
    child.update?.(item);
  });
}

/** Makes a list of names and values. */
export const pairs = (entries) =>
  el("dl", { class: "pairs" }, entries.filter(Boolean).flatMap(([name, ...value]) => [el("dt", {}, name), el("dd", {}, ...value)]));

/** Makes a table; cells are texts or elements, and a column whose name begins with "#" holds numbers. */
export function table(columns, rows, caption) {
  const cell = (kind, at, content) =>
    el(kind, { class: columns[at].startsWith("#") ? "number" : null, scope: kind === "th" ? "col" : null }, content);
  const head = el("tr", {}, columns.map((name, at) => cell("th", at, name.replace("#", ""))));
  const body = rows.map((row) => el("tr", {}, row.map((content, at) => cell("td", at, content))));
  const scroll = { class: "scroll", tabindex: "0", role: "group", "aria-label": caption };
  return el("div", scroll, el("table", {}, el("caption", { class: "hidden" }, caption), el("thead", {}, head), el("tbody", {}, body)));
}
