// Secrets and configs: their names and users, never their content.

import { h } from "./dom.js";
import { natural } from "./format.js";
import { query } from "./query.js";
import { swarm } from "./store.js";
import { matchesFilter, renderAge, renderAnswer, renderFilter, renderLink, renderStackLink, renderTable } from "./widgets.js";

/** @typedef {{kind: string, name: string, stack: string, revision: number, updated: number, users: string[]}} SwarmFile */

const state = { filter: "" };

/** @param {import("./widgets.js").ViewContext} context */
export function renderFiles({ changed }) {
  /** @param {SwarmFile[]} files */
  const renderAll = (files) => renderTable({
    label: "Secrets and configs", changed, empty: state.filter ? "Nothing matches." : "No secrets or configs.",
    items: files.filter((file) => matchesFilter(state, file.name, file.kind)).sort((a, b) => natural(a.name, b.name)),
    columns: {
      Name: (file) => h("span", { class: "name" }, file.name),
      Kind: (file) => file.kind,
      Stack: (file) => renderStackLink(file.stack),
      Revision: (file) => file.revision,
      Changed: (file) => renderAge(file.updated),
      "Used by": ({ users }) => (users.length === 0 ? h("span", { class: "muted" }, "no service")
        : users.map((id, index) => [index > 0 && ", ", renderLink("services", id, id)])),
    },
  });
  // Listing secrets is recorded in the audit log, so it is repeated only after an event.
  const events = /** @type {{kind: string, version: number}[]} */ (swarm.events);
  const mark = String(events.filter((event) => ["secret", "config", "service"].includes(event.kind)).at(-1)?.version);
  return h("div", { class: "page long" },
    h("header", { class: "bar-top" }, h("h1", {}, "Secrets and configs"), renderFilter("Filter secrets and configs", state, changed)),
    renderAnswer(query("files", {}, changed, { mark, refreshMs: Infinity }), renderAll));
}
