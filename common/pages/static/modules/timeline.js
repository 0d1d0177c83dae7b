// The events of the registry: newest first, with a filter and a link to each. Routine ones are folded away.

import { byId, el, pairs, say, show } from "./dom.js";
import { clock, moment } from "./format.js";
import { current, explain, t } from "./language.js";

const KINDS = ["started", "registered", "healthy", "unhealthy", "spawned", "exited", "restarted", "stopped", "removed", "genesis", "epoch", "decision", "leader", "failure", "recovery", "warning"];
const BAD = ["unhealthy", "failure", "exited"];
const WARN = ["warning", "recovery"];
/** Events that are kept: as many as the registry sends. */
const KEPT = 500;
/** Most changes of leader among them. */
const KEPT_LEADERS = 50;
const RECENT = 6;
/** Codes of events that need nobody's attention, or only accompany one that does. */
const ROUTINE = ["leads", "healthy", "registered", "incident_detected", "caught_up", "candidate", "record", "back_off", "removal_decided", "key_destroyed", "data_removed"];
/** Codes of events that may cost a validator its seat. */
const FAILURES = ["failed", "not_voting", "equivocated", "stopped"];

const isRoutine = (event) => ROUTINE.includes(event.code);

/** Returns the events, newest first, with an array in place of each run of routine ones. */
function runs(events) {
  const found = [];
  for (const event of events) {
    if (!isRoutine(event)) found.push(event);
    else if (Array.isArray(found.at(-1))) found.at(-1).push(event);
    else found.push([event]);
  }
  return found;
}

const color = (event) => (BAD.includes(event.kind) ? "text bad" : WARN.includes(event.kind) ? "text warn" : "text");

/** Returns the failure for which a node was added, or an epoch signed. `events` are the newest first. */
function cause(event, events) {
  const replaced = event.data?.why?.data?.node;
  return replaced && events.find((one) => one.id < event.id && one.node === replaced && FAILURES.includes(one.code));
}

function details(event, events, search) {
  const failure = cause(event, events);
  const link = `#/events/${event.id}`;
  const others = (clicked) => {
    clicked.preventDefault();
    search(event.node);
  };
  return el(
    "div",
    { class: "more" },
    pairs([
      [t("event", event), el("a", { href: link }, t("link"))],
      [t("time"), moment(event.time)],
      [t("code"), el("code", {}, event.code)],
      failure && [t("cause"), el("a", { href: `#/events/${failure.id}` }, explain(failure))],
      event.node && [t("node"), el("a", { href: link, click: others }, t("same_node", event))],
      current() === "en" ? null : ["Registry", event.message],
    ]),
    event.data ? el("pre", { tabindex: "0", "aria-label": t("data") }, JSON.stringify(event.data, null, 2)) : null,
  );
}

export class Timeline {
  /** Newest first. */
  events = [];
  #chosen = null;
  /** Runs of routine events that are unfolded, each by the number of its oldest. */
  #unfolded = new Set();

  constructor() {
    byId("search").addEventListener("input", () => this.show());
    byId("kind").addEventListener("change", () => this.show());
    byId("filter").addEventListener("submit", (submitted) => submitted.preventDefault());
  }

  /** Adds events; returns whether any is new. */
  add(events) {
    const newest = this.events[0]?.id;
    const known = new Map(this.events.map((event) => [event.id, event]));
    for (const event of events) known.set(event.id, event);
    const all = [...known.values()].sort((one, other) => other.id - one.id);
    const surplus = new Set(all.filter((event) => event.kind === "leader").slice(KEPT_LEADERS));
    this.events = all.filter((event) => !surplus.has(event)).slice(0, KEPT);
    return this.events[0]?.id !== newest;
  }

  /** Drops everything, so that it is written in another language. */
  clear() {
    byId("recent").replaceChildren();
    byId("timeline").replaceChildren();
    const kinds = byId("kind");
    const chosen = kinds.value;
    kinds.replaceChildren(el("option", { value: "" }, t("all_kinds")), ...KINDS.map((kind) => el("option", { value: kind }, t(`kind_${kind}`))));
    kinds.value = chosen;
  }

  /** Opens one event, and brings it into view. */
  choose(id) {
    this.#chosen = id;
    if (id !== null && !this.#matching().some((event) => event.id === id)) {
      byId("search").value = "";
      byId("kind").value = "";
    }
    this.show();
    byId("timeline").querySelector(".chosen")?.scrollIntoView({ block: "center" });
  }

  #matching() {
    const words = byId("search").value.toLowerCase().split(/\s+/).filter(Boolean);
    const kind = byId("kind").value;
    return this.events.filter((event) => {
      const text = [event.id, event.code, event.node, event.message, explain(event), JSON.stringify(event.data)].join(" ").toLowerCase();
      return (!kind || event.kind === kind) && words.every((word) => text.includes(word));
    });
  }

  #item(event, isLong) {
    const link = el("a", { href: `#/events/${event.id}` }, explain(event));
    const time = el("time", { datetime: event.time, title: moment(event.time) }, clock(event.time));
    const item = el("li", {}, time, isLong ? el("span", { class: "muted" }, t(`kind_${event.kind}`)) : null, el("span", { class: color(event) }, link));
    item.dataset.event = event.id;
    item.dataset.code = event.code;
    item.dataset.node = event.node ?? "";
    return item;
  }

  #longItem(event) {
    const item = this.#item(event, true);
    const link = item.querySelector("a");
    item.update = () => {
      const isChosen = event.id === this.#chosen;
      if (item.classList.contains("chosen") === isChosen) return;
      item.classList.toggle("chosen", isChosen);
      if (isChosen) link.setAttribute("aria-current", "true");
      else link.removeAttribute("aria-current");
      item.querySelector(".more")?.remove();
      if (isChosen) item.append(details(event, this.events, (node) => this.#search(node)));
    };
    return item;
  }

  #search(text) {
    byId("search").value = text;
    this.show();
    byId("search").focus();
  }

  #foldItem({ oldest }) {
    const click = () => {
      if (!this.#unfolded.delete(oldest)) this.#unfolded.add(oldest);
      this.show();
    };
    const button = el("button", { type: "button", click });
    const item = el("li", { class: "fold" }, button);
    item.update = ({ count }) => {
      say(button, count === 1 ? t("routine_event") : t("routine_events", { count }));
      button.setAttribute("aria-expanded", this.#unfolded.has(oldest));
    };
    return item;
  }

  /** Returns the rows for events: one for each run of routine events, followed by these if it is unfolded. */
  #folded(events) {
    return runs(events).flatMap((item) => {
      if (!Array.isArray(item)) return [item];
      const oldest = item.at(-1).id;
      // The event that a link names is shown in any case.
      const shown = item.filter((event) => this.#unfolded.has(oldest) || event.id === this.#chosen);
      return [{ id: `fold ${oldest}`, oldest, count: item.length }, ...shown];
    });
  }

  showRecent() {
    const recent = this.events.filter((event) => !isRoutine(event)).slice(0, RECENT);
    show(byId("recent"), recent, (event) => event.id, (event) => this.#item(event, false));
  }

  show() {
    const found = this.#matching();
    const isGone = this.#chosen !== null && this.#chosen < this.events[0]?.id && !this.events.some((event) => event.id === this.#chosen);
    const count = found.length ? t("found", { count: found.length }) : t("no_events");
    say(byId("found"), isGone ? t("event_gone", { id: this.#chosen }) : count);
    // A search shows every match.
    const rows = byId("search").value.trim() || byId("kind").value ? found : this.#folded(found);
    show(byId("timeline"), rows, (row) => row.id, (row) => (row.count ? this.#foldItem(row) : this.#longItem(row)));
  }
}
