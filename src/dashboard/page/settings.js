// A service's settings, and how they differ from one revision to the next. Fields have the names
// that `skep service inspect` gives them.

import { h } from "./dom.js";
import { bytes } from "./format.js";
import { query } from "./query.js";
import { swarm } from "./store.js";
import { renderAnswer, renderTable } from "./widgets.js";

/**
 * @typedef {{kind: "current" | "previous" | "template", spec: object}} Revision
 * @typedef {{id: string, version: number, stopped: boolean}} Service
 * @typedef {import("./query.js").Redraw} Redraw
 */

/** Sections of the settings by the start of a field's path; the first match counts. */
const SECTIONS = [
  ["TaskTemplate.ContainerSpec.", "Container"], ["TaskTemplate.Resources.", "Resources"], ["TaskTemplate.Placement.", "Placement"],
  ["TaskTemplate.RestartPolicy.", "Restart policy"], ["TaskTemplate.", "Task"], ["UpdateConfig.", "Updates"],
  ["RollbackConfig.", "Rollbacks"], ["EndpointSpec.", "Endpoint"], ["", "Service"],
];
const TITLES = { current: "Current revision", previous: "Previous revision", template: "Older revision" };
const DURATION_FIELD = /(Delay|Monitor|Interval|Timeout|Period|Window|Deadline|After|Idle|FollowImage)$/;
/** Fields in which 0 is a choice, and not the absence of one. */
const ZERO_FIELD = /(Replicas|Parallelism|Min)$/;
/** @type {[number, string][]} */
const DURATION_UNITS = [[3600e9, "h"], [60e9, "min"], [1e9, "s"], [1e6, "ms"], [1, "ns"]];

/** @type {(service: Service, changed: Redraw) => import("./query.js").Answer<Revision[]>} */
const fetchRevisions = ({ id, version, stopped }, changed) => query("revisions", { of: id }, changed, { mark: `${version} ${stopped}`, refreshMs: 30_000 });

/** @param {string} path @param {unknown} value */
function formatValue(path, value) {
  if (typeof value !== "number") return swarm.networks.get(value)?.name ?? String(value);
  if (path.endsWith("NanoCPUs")) return `${value / 1e9} CPUs`;
  if (path.endsWith("Bytes")) return value % 2 ** 20 === 0 && value < 2 ** 40 ? `${value / 2 ** 20} MiB` : `${bytes(value)} (${value})`;
  if (path.endsWith(".Mode")) return value.toString(8).padStart(4, "0");
  const unit = DURATION_FIELD.test(path) && DURATION_UNITS.find(([size]) => value % size === 0);
  return unit ? `${value / unit[0]} ${unit[1]}` : String(value);
}

/**
 * Returns the path and text of each field that is set. List items go by their names where they have
 * any, so that inserting one does not make all later ones differ.
 * @param {any} value
 * @param {string} path
 * @returns {[string, string][]}
 */
function flatten(value, path = "") {
  if (/\.(Labels|Options)\.|^Labels\./.test(path)) return [[path, String(value) || '""']];
  if (value === null || value === "" || value === false) return [];
  if (value === 0 && (!ZERO_FIELD.test(path) || path.endsWith("MaxReplicas"))) return [];
  if (typeof value !== "object") return [[path, formatValue(path, value)]];
  if (!Array.isArray(value)) {
    const fields = Object.entries(value).flatMap(([key, field]) => flatten(field, path ? `${path}.${key}` : key));
    return fields.length === 0 && /^Mode\.\w+$/.test(path) ? [["Mode", path.slice("Mode.".length)]] : fields;
  }
  if (path.endsWith(".Env")) {
    return value.map((/** @type {string} */ variable) => {
      const [name, text] = variable.split(/=(.*)/s);
      return [`${path}.${name}`, text || '""'];
    });
  }
  if (value.every((item) => typeof item === "string")) {
    return value.length ? [[path, value.map((item) => (/^\S+$/.test(item) ? item : JSON.stringify(item))).join(" ")]] : [];
  }
  const names = value.map((item) => item.Target ?? item.SecretName ?? item.ConfigName ?? item.TargetPort ?? item.Name);
  const areUnique = new Set(names).size === names.length && !names.includes(undefined);
  return value.flatMap((item, index) => flatten(item, `${path}[${areUnique ? formatValue("", names[index]) : index}]`));
}

/** Splits a path into its section's title and the rest. @param {string} path */
function splitPath(path) {
  const [start, title] = SECTIONS.find(([start]) => path.startsWith(start)) ?? ["", ""];
  return { title, name: path.slice(start.length) };
}

/** @param {Service} service @param {Redraw} changed */
export function renderSettings(service, changed) {
  return renderAnswer(fetchRevisions(service, changed), ([current]) => {
    const fields = flatten(current.spec).map(([path, text]) => ({ ...splitPath(path), text }));
    return h("div", { class: "settings" }, SECTIONS.map(([, title]) => {
      const own = fields.filter((field) => field.title === title);
      return own.length > 0 && h("section", { class: "panel" }, h("h2", {}, title),
        h("dl", {}, own.map(({ name, text }) => [h("dt", {}, name), h("dd", {}, text)])));
    }));
  });
}

/** @param {Service} service @param {Redraw} changed */
export function renderRevisions(service, changed) {
  return renderAnswer(fetchRevisions(service, changed), (revisions) => revisions.map(({ kind, spec }, index) => {
    const older = revisions[index + 1];
    return h("section", { class: "panel revision" },
      h("h2", {}, TITLES[kind], kind === "previous" && h("span", { class: "badge" }, "target of a rollback")),
      older?.kind === "template" && h("p", { class: "muted" }, "Only the task's settings are kept of the revision before this one."),
      older ? renderDifferences(older.spec, spec, changed)
        : h("p", { class: "muted" }, `The oldest revision that is kept, with the image ${new Map(flatten(spec)).get("TaskTemplate.ContainerSpec.Image")}.`));
  }));
}

/** @param {object} older @param {object} newer @param {Redraw} changed */
function renderDifferences(older, newer, changed) {
  const [before, after] = [new Map(flatten(older)), new Map(flatten(newer))];
  /** @type {(tag: string, text: string | undefined) => unknown} */
  const renderValue = (tag, text) => (text === undefined ? h("span", { class: "muted" }, "not set") : h(tag, {}, text));
  return renderTable({
    label: "Differences", changed, empty: "No setting differs from the revision before.",
    items: [...new Set([...after.keys(), ...before.keys()])].filter((path) => before.get(path) !== after.get(path)),
    columns: {
      Setting: (path) => [h("span", { class: "muted" }, `${splitPath(path).title} `), splitPath(path).name],
      Before: (path) => renderValue("del", before.get(path)),
      After: (path) => renderValue("ins", after.get(path)),
    },
  });
}
