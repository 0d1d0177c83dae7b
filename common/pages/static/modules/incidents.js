// @ts-check
// Incidents: each failure of a validator, the steps of its healing, and what clients noticed.

import { el, say, show } from "./dom.js";
import { byLabel, clock, duration, moment } from "./format.js";
import { current, explain, t } from "./language.js";

/**
 * @typedef {{ stage: string, time: string, node?: string, event: number }} Step
 * @typedef {{ longest_wait_ms?: number, complete: boolean }} Impact
 * @typedef {{ id: number, cause: any, nodes: string[], successors: string[], timeline: Step[], resolution?: string,
 *   duration_ms?: number, impact?: Impact }} Incident
 */

/** Ended incidents beyond the newest ones are folded away. */
const UNFOLDED = 2;
/** The stages of every healing, unless a node that was running already makes the first two unnecessary. */
const EXPECTED = ["started", "synced", "voting"];

/** @param {Incident} incident */
const detectedAt = (incident) => Date.parse(incident.timeline[0].time);

/**
 * Returns when an incident began and ended.
 * @param {Incident} incident
 * @returns {[number, number]}
 */
export const spanOf = (incident) => [detectedAt(incident), detectedAt(incident) + (incident.duration_ms ?? Number.POSITIVE_INFINITY)];

/**
 * Returns the steps that sum an incident up: its detection, and the last of each stage of the nodes that end it.
 * @param {Incident} incident
 */
function milestones({ timeline, nodes, successors }) {
  const healers = successors.length ? successors : nodes;
  // A node that crashes starts over.
  const isUndone = (/** @type {Step} */ step) =>
    timeline.some((later) => later.stage === "detected" && later.node === step.node && later.event > step.event);
  const counts = (/** @type {Step} */ step) => !step.node || (step.stage !== "detected" && healers.includes(step.node) && !isUndone(step));
  const last = new Map(timeline.slice(1).filter(counts).map((step) => [step.stage, step]));
  return [timeline[0], ...[...last.values()].sort((one, other) => one.event - other.event)];
}

/** @param {string[]} labels */
const list = (labels) => labels.map((id) => ({ id })).sort(byLabel).map(({ id }) => id).join(", ");

/** @param {Impact | undefined} impact @param {boolean} isOpen */
function impactText(impact, isOpen) {
  if (!impact) return t(isOpen ? "impact_not_yet" : "impact_unknown");
  const wait = impact.longest_wait_ms;
  const text = wait === undefined ? t("impact_none") : t("impact_wait", { time: duration(wait) });
  return impact.complete ? text : t("impact_so_far", { text });
}

/** @param {Incident} incident */
function content(incident) {
  const { timeline, resolution, duration_ms: took, impact } = incident;
  const start = detectedAt(incident);
  const when = (/** @type {Step} */ step) => (step === timeline[0] ? clock(start) : `+${duration(Date.parse(step.time) - start)}`);
  const stage = (/** @type {Step} */ step) => el("a", { href: `#/events/${step.event}` }, t(`stage_${step.stage}`));
  const time = (/** @type {Step} */ step) => el("time", { datetime: step.time, title: moment(step.time) }, when(step));
  const done = (/** @type {Step} */ step) =>
    el("li", { class: "done", "data-stage": step.stage }, stage(step), el("span", { class: "muted" }, time(step), step.node ? ` · ${step.node}` : null));
  const toCome = (/** @type {string} */ name) => el("li", {}, el("span", { class: "muted" }, t(`stage_${name}`)));
  const row = (/** @type {Step} */ step) => el("li", {}, time(step), el("span", {}, stage(step), step.node ? ` · ${step.node}` : null));

  const shown = milestones(incident);
  const remaining = resolution ? [] : EXPECTED.filter((name) => !shown.some((step) => step.stage === name));
  const names = { nodes: list(incident.nodes) || t("validators"), successors: list(incident.successors) };
  return [
    el(
      "header",
      {},
      el("span", { class: `badge ${resolution ? "good" : "bad"}` }, took === undefined ? t("ongoing") : t("resolved_in", { time: duration(took) })),
      el("h3", {}, t(`incident_${resolution ?? "open"}`, names)),
      el("time", { class: "muted", datetime: timeline[0].time }, moment(start)),
    ),
    el("ol", { class: "stages" }, shown.map(done), remaining.map(toCome)),
    el(
      "dl",
      {},
      el("div", {}, el("dt", {}, t("clients")), el("dd", { class: "impact" }, impactText(impact, !resolution))),
      el("div", {}, el("dt", {}, t("cause")), el("dd", {}, explain(incident.cause))),
    ),
    ...(timeline.length > shown.length
      ? [el("details", {}, el("summary", {}, t("all_steps", { count: timeline.length })), el("ol", { class: "events" }, timeline.map(row)))]
      : []),
  ];
}

function article() {
  const element = el("article", { class: "incident" });
  let drawn = "";
  element.update = (/** @type {Incident} */ incident) => {
    // Drawn only when it changes, which keeps focus and selection.
    const state = JSON.stringify([current(), incident]);
    if (state === drawn) return;
    drawn = state;
    const wasOpen = element.querySelector("details")?.open;
    element.dataset.nodes = incident.nodes.join(" ");
    element.dataset.resolution = incident.resolution ?? "";
    element.replaceChildren(...content(incident));
    element.querySelector("details")?.toggleAttribute("open", !!wasOpen);
  };
  return element;
}

export class Incidents {
  #none = el("p", { class: "muted" });
  #newest = el("div");
  #earlier = el("div");
  #summary = el("summary");
  #fold = el("details", { class: "earlier", hidden: true }, this.#summary, this.#earlier);

  /** @param {HTMLElement} parent */
  constructor(parent) {
    parent.append(this.#none, this.#newest, this.#fold);
  }

  /** @param {Incident[]} incidents Newest first. */
  update(incidents) {
    const newest = incidents.filter((incident, at) => at < UNFOLDED || !incident.resolution);
    const earlier = incidents.filter((incident) => !newest.includes(incident));
    const id = (/** @type {Incident} */ incident) => incident.id;
    this.#none.hidden = incidents.length > 0;
    this.#fold.hidden = earlier.length === 0;
    say(this.#none, t("no_incidents"));
    say(this.#summary, t("earlier_incidents", { count: earlier.length }));
    show(this.#newest, newest, id, article);
    show(this.#earlier, earlier, id, article);
  }
}
