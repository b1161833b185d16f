// Parts that several views share.

import { h } from "./dom.js";
import { ago, moment } from "./format.js";
import { swarm } from "./store.js";

/** @typedef {import("./query.js").Redraw} Redraw */
/** @typedef {{id?: string, go: (to: string) => void, changed: Redraw}} ViewContext */

const PAGE_ROWS = 100;
/** Number of rows shown, by table. @type {Map<string, number>} */
const rowLimits = new Map();

/**
 * Renders a table whose cells wrap, so that nothing is cut off. On a phone each row is a card.
 * @template T
 * @param {{label: string, items: T[], empty: string, changed: Redraw,
 *   columns: Record<string, (item: T) => unknown>}} table
 */
export function renderTable({ label, items, empty, changed, columns }) {
  if (items.length === 0) return h("p", { class: "empty" }, empty);
  const limit = rowLimits.get(label) ?? PAGE_ROWS;
  const showMore = () => {
    rowLimits.set(label, limit + PAGE_ROWS);
    changed();
  };
  return h("div", { class: "list" },
    h("table", { "aria-label": label },
      h("thead", {}, h("tr", {}, Object.keys(columns).map((title) => h("th", { scope: "col" }, title)))),
      h("tbody", {}, items.slice(0, limit).map((item) => h("tr", {},
        Object.entries(columns).map(([title, cell]) => h("td", { "data-title": title }, h("div", {}, cell(item)))))))),
    items.length > limit && h("button", { onclick: showMore }, `Show more (${items.length - limit} left)`));
}

/**
 * Renders an answer, and the error of the last attempt to refresh it.
 * @template T
 * @param {import("./query.js").Answer<T>} answer
 * @param {(value: T) => unknown} renderValue
 */
export function renderAnswer({ value, error }, renderValue) {
  return [
    error && h("p", { key: "error", class: "error", role: "status" }, error.message, error.hint && h("span", {}, error.hint)),
    value ? h("div", { key: "value", class: error ? "answer outdated" : "answer" }, renderValue(value))
      : !error && h("p", { key: "loading", class: "empty" }, "Loading…"),
  ];
}

/**
 * Renders a box that filters a list.
 * @param {string} label
 * @param {{filter: string}} state
 * @param {Redraw} changed
 */
export function renderFilter(label, state, changed) {
  /** @param {{target: HTMLInputElement}} event */
  const oninput = (event) => {
    state.filter = event.target.value;
    changed();
  };
  return h("input", { type: "search", placeholder: "Filter", "aria-label": label, value: state.filter, oninput });
}

/**
 * Returns whether any of the texts contains the filter's.
 * @param {{filter: string}} state
 * @param {...string} texts
 */
export function matchesFilter({ filter }, ...texts) {
  return texts.join(" ").toLowerCase().includes(filter.trim().toLowerCase());
}

/**
 * Renders buttons of which one is pressed.
 * @param {string} label
 * @param {Record<string, number>} choices Values by title.
 * @param {number} chosen
 * @param {(value: number) => void} choose
 */
export function renderChoice(label, choices, chosen, choose) {
  return h("div", { class: "choice", role: "group", "aria-label": label }, Object.entries(choices).map(([title, value]) =>
    h("button", { "aria-pressed": String(value === chosen), onclick: () => choose(value) }, title)));
}

/**
 * Renders a state with its colour and shape.
 * @param {string} look ok, busy, wait, fail or gone
 * @param {string} text
 */
export function renderState(look, text) {
  return h("span", { class: `state-word ${look}` }, h("i", { class: `mark ${look}`, "aria-hidden": "true" }), text);
}

/** @param {number} at Milliseconds since the epoch. */
export function renderAge(at) {
  return h("time", { title: moment(at) }, ago(at));
}

/**
 * Renders a link to a service or host, or `fallback` if that no longer exists.
 * @param {"services" | "hosts"} view
 * @param {string} id
 * @param {string} fallback
 */
export function renderLink(view, id, fallback) {
  const object = (view === "hosts" ? swarm.nodes : swarm.services).get(id);
  return object ? h("a", { class: "ref", href: `#/${view}/${id}` }, object.name) : fallback;
}

/** @param {string} name Empty for an object without a stack. */
export function renderStackLink(name) {
  return name && h("a", { class: "ref", href: `#/stacks/${encodeURIComponent(name)}` }, name);
}
