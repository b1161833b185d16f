// The volumes of services: where their copies are, and when they were last backed up.

import { h } from "./dom.js";
import { bytes, moment, natural } from "./format.js";
import { query } from "./query.js";
import { isAlive, swarm } from "./store.js";
import { matchesFilter, renderAge, renderAnswer, renderFilter, renderLink, renderStackLink, renderState, renderTable } from "./widgets.js";

/**
 * @typedef {{node: string, host: string, state: string}} Copy
 * @typedef {{name: string, kind: string, stack: string, service: string, serviceName: string, slot: number, copies: Copy[],
 *   move: {stage: string, to: string, error: string} | null,
 *   backup: {at: number, host: string, path: string, size: number} | null,
 *   schedule: {cron: string, due: number, error: string} | null}} Volume
 */

/** @type {Record<string, string>} */
const COPY_LOOKS = { current: "ok", incoming: "busy", missing: "fail" };
const STUCK_STAGES = ["failed", "blocked", "stranded"];
const state = { filter: "" };

/** @param {import("./widgets.js").ViewContext} context */
export function renderVolumes({ changed }) {
  /** @param {Volume[]} volumes */
  const renderAll = (volumes) => renderTable({
    label: "Volumes", changed, empty: state.filter ? "No volume matches." : "No service has mounted a named volume.",
    items: volumes.filter((volume) => matchesFilter(state, volume.name, volume.serviceName, ...volume.copies.map((copy) => copy.host)))
      .sort((a, b) => natural(a.name, b.name)),
    columns: {
      Volume: (volume) => h("span", { class: "name" }, volume.name),
      Kind: (volume) => volume.kind,
      Stack: (volume) => renderStackLink(volume.stack),
      "Used by": (volume) => [
        renderLink("services", volume.service, volume.serviceName && `${volume.serviceName} (removed)`), volume.slot > 0 && `, slot ${volume.slot}`],
      Copies: (volume) => [volume.copies.map(renderCopy), renderMove(volume)],
      Backup: renderBackup,
    },
  });
  return h("div", { class: "page long" },
    h("header", { class: "bar-top" }, h("h1", {}, "Volumes"), renderFilter("Filter volumes", state, changed)),
    renderAnswer(query("volumes", {}, changed), renderAll));
}

/** @param {Copy} copy */
function renderCopy(copy) {
  const isReachable = isAlive(swarm.nodes.get(copy.node));
  const look = COPY_LOOKS[copy.state] ?? "gone";
  return h("p", {}, renderState(isReachable || look === "gone" ? look : "fail", isReachable ? copy.state : `${copy.state}, unreachable`),
    " on ", renderLink("hosts", copy.node, copy.host));
}

/** @param {Volume} volume */
function renderMove({ move }) {
  if (!move || move.stage === "done") return null;
  return h("p", {}, renderState(STUCK_STAGES.includes(move.stage) ? "fail" : "busy", "move"),
    move.to && [" to ", renderLink("hosts", move.to, "a removed host")], `: ${move.stage}`, move.error && h("small", {}, move.error));
}

/** @param {Volume} volume */
function renderBackup({ backup, schedule }) {
  return [
    schedule?.error && h("p", {}, renderState("fail", "last backup failed"), h("small", {}, schedule.error)),
    backup ? h("p", {}, renderAge(backup.at), `, ${bytes(backup.size)}`, h("small", {}, `${backup.host}: ${backup.path}`))
      : h("p", { class: "muted" }, "never"),
    schedule && h("small", {}, `schedule ${schedule.cron}`, schedule.due > 0 && `, due ${moment(schedule.due)}`),
  ];
}
