// The reference of the registry's API, from its own OpenAPI document.

import { byId, el, table } from "./dom.js";

const found = await (await fetch("openapi.json")).json();
const { schemas, responses } = found.components;

const nameOf = (reference) => reference.split("/").at(-1);
const paragraphs = (text) => (text ?? "").split("\n\n").filter(Boolean).map((part) => el("p", {}, part));

/** Returns the type of a schema, with links to the types that it names. */
function type(schema) {
  if (!schema) return [""];
  if (schema.$ref) return [el("a", { href: `#${nameOf(schema.$ref)}` }, nameOf(schema.$ref))];
  if (schema.enum) return [schema.enum.map((value) => JSON.stringify(value)).join(" | ")];
  const options = schema.oneOf ?? schema.anyOf;
  if (options) return options.flatMap((option, at) => [at ? " | " : "", ...type(option)]);
  if (schema.allOf) return schema.allOf.flatMap((part, at) => [at ? " & " : "", ...type(part)]);
  if (schema.type === "array") return ["[", ...type(schema.items), "]"];
  return [[schema.type ?? "any"].flat().join(" | ")];
}

/** Returns what a field says of itself; a reference may say it beside others. */
const described = (schema) => schema.description ?? schema.oneOf?.find((option) => option.description)?.description ?? "";

function fields(schema, name) {
  if (!schema.properties) return null;
  const required = schema.required ?? [];
  const row = ([field, value]) => [
    el("code", {}, required.includes(field) ? field : `${field}?`),
    el("span", { class: "mono" }, type(value)),
    el("span", {}, described(value)),
  ];
  return table(["Field", "Type", "Meaning"], Object.entries(schema.properties).map(row), `Fields of ${name}`);
}

function schemaCard([name, schema]) {
  const variants = (schema.oneOf ?? schema.allOf ?? []).filter((variant) => variant.properties);
  const shown = variants.length
    ? variants.flatMap((variant, at) => [...paragraphs(variant.description), fields(variant, `${name}, form ${at + 1}`)])
    : [fields(schema, name) ?? el("p", { class: "mono" }, type(schema))];
  return el("section", { class: "card", id: name, "aria-label": name }, el("h3", {}, name), paragraphs(schema.description), shown);
}

function answers(call, name) {
  const row = ([status, answer]) => {
    const whole = answer.$ref ? responses[nameOf(answer.$ref)] : answer;
    const [kind, content] = Object.entries(whole.content ?? {})[0] ?? ["", {}];
    return [el("code", {}, status), whole.description, el("span", { class: "mono" }, type(content.schema)), kind];
  };
  return table(["Status", "When", "Body", "Content type"], Object.entries(call.responses).map(row), `Answers of ${name}`);
}

function callCard([path, method, call]) {
  const name = `${method.toUpperCase()} ${path}`;
  const parameter = (one) => [el("code", {}, one.name), one.in, el("span", { class: "mono" }, type(one.schema)), one.description ?? ""];
  const body = Object.values(call.requestBody?.content ?? {})[0];
  return el(
    "section",
    { class: "card", id: call.operationId, "aria-label": name },
    el("h3", {}, el("code", {}, name), " ", call.security ? el("span", { class: "badge warn" }, "admin token") : null),
    el("p", {}, el("strong", {}, call.summary)),
    paragraphs(call.description),
    call.parameters ? table(["Parameter", "In", "Type", "Meaning"], call.parameters.map(parameter), `Parameters of ${name}`) : null,
    body ? el("p", {}, "Body: ", el("span", { class: "mono" }, type(body.schema))) : null,
    answers(call, name),
  );
}

const calls = Object.entries(found.paths).flatMap(([path, methods]) => Object.entries(methods).map(([method, call]) => [path, method, call]));
const groups = Map.groupBy(calls, ([, , call]) => call.tags?.[0] ?? "other");
const group = ([name, members]) => [el("h2", { class: "part" }, name), ...members.map(callCard)];

byId("main").replaceChildren(
  el("h1", {}, `${found.info.title} ${found.info.version}`),
  ...paragraphs(found.info.description),
  el("div", { class: "reference" }, [...groups].flatMap(group), el("h2", { class: "part" }, "types"), Object.entries(schemas).map(schemaCard)),
);
// The address may name a part that was not there when the page was loaded.
if (location.hash) document.getElementById(location.hash.slice(1))?.scrollIntoView();
