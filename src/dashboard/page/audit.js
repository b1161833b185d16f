// The audit log: who changed the swarm or entered a container, and what was refused.

import { h } from "./dom.js";
import { moment } from "./format.js";
import { fetchRights } from "./offers.js";
import { query } from "./query.js";
import { matchesFilter, renderAnswer, renderChoice, renderFilter, renderState, renderTable } from "./widgets.js";

/**
 * @typedef {{at: number, user: string, role: string, via: string, from: string, action: string, object: string,
 *   detail: string, refused: string}} AuditRecord
 * @typedef {{records: AuditRecord[], total: number, gaps: {manager: string, reason: string}[]}} AuditLog
 */

const PERIODS = { "1 h": 3600, "24 h": 86_400, "7 days": 604_800, "30 days": 2_592_000 };
const REFRESH_MS = 14_000;
const state = { filter: "", seconds: PERIODS["24 h"], refused: false };

/** @param {import("./widgets.js").ViewContext} context */
export function renderAudit({ changed }) {
  // Each attempt without the right would be recorded as a refusal.
  if (!fetchRights(changed).administer) return h("p", { class: "empty" }, "Only an administrator can read the audit log.");
  /** @param {Partial<typeof state>} choice */
  const choose = (choice) => {
    Object.assign(state, choice);
    changed();
  };
  /** @param {AuditLog} log */
  const renderLog = ({ records, total, gaps }) => [
    gaps.map((gap) => h("p", { class: "warning" }, `Records from manager ${gap.manager} are missing: ${gap.reason}`)),
    total > records.length && h("p", { class: "muted" }, `The newest ${records.length} of ${total} records. skep audit shows them all.`),
    renderTable({
      label: "Audit log", changed, empty: "No record in this period matches.",
      items: records.filter((record) => matchesFilter(state, record.user, record.action, record.object, record.via, record.from, record.refused)),
      columns: {
        Time: (record) => h("time", {}, moment(record.at)),
        User: (record) => [h("span", { class: "name" }, record.user), " ", h("span", { class: "muted" }, record.role)],
        Action: (record) => record.action,
        Object: (record) => [record.object, record.detail && h("small", {}, record.detail)],
        Via: (record) => [record.via, record.from && h("small", {}, record.from)],
        Result: (record) => (record.refused ? [renderState("fail", "refused"), h("small", {}, record.refused)] : "done"),
      },
    }),
  ];
  return h("div", { class: "page long" },
    h("header", { class: "bar-top" }, h("h1", {}, "Audit log"),
      renderChoice("Period", PERIODS, state.seconds, (seconds) => choose({ seconds })),
      h("label", { class: "check" }, h("input", { type: "checkbox", checked: state.refused, onchange: () => choose({ refused: !state.refused }) }), "refused only"),
      renderFilter("Filter records", state, changed)),
    renderAnswer(query("audit", { seconds: state.seconds, refused: state.refused }, changed, { refreshMs: REFRESH_MS, needsQuorum: false }), renderLog));
}
