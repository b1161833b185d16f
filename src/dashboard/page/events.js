// What happened, newest first.

import { h } from "./dom.js";
import { image, moment } from "./format.js";
import { swarm } from "./store.js";
import { renderTable } from "./widgets.js";

const WORDS = { updatestate: "update", runstate: "run" };
const my = { find: "", tasks: false };

// `service web: replicas 3 → 5 (CPU use is 91%, target 70%)`
export function sentence(event) {
  const values = event.attributes;
  const changes = Object.keys(values)
    .filter((key) => key.endsWith(".new"))
    .map((key) => key.slice(0, -4))
    .filter((key) => !(key === "runstate" && values["run.new"] && values["runstate.new"] === "running"))
    .map((key) => describeChange(key, values[`${key}.old`], values[`${key}.new`]));
  const verb = { create: "created", remove: "removed", update: changes.length ? "" : "changed" }[event.action];
  const cause = values.scalecause || values.reason ? ` (${values.scalecause || values.reason})` : "";
  return `${event.kind} ${values.name || event.id.slice(0, 12)}${verb ? ` ${verb}` : ":"} ${changes.join(", ")}`.trim() + cause;
}

function describeChange(key, before, after) {
  if (key === "leader") return after === "true" ? "became the leader" : "is no longer the leader";
  if (key === "run") return `run ${after} started`;
  if (key === "updatestate" && after === "updating") return "update in progress";
  if (key === "updatestate" && after === "canary") return "update reached its canary stage";
  if (key === "updatestate" && after.startsWith("rollback")) return after.replace("_", " ");
  if (key in WORDS) return after ? `${WORDS[key]} ${after.replace("_", " ")}` : `${WORDS[key]} ended`;
  if (key !== "image") return `${key} ${before || "–"} → ${after || "–"}`;
  return image(before) === image(after) ? `new digest of image ${image(after)}` : `image ${image(before)} → ${image(after)}`;
}

// Whether it is the load of a drill, or only says that a host reports something else of itself.
export function isMinor(event) {
  if (event.attributes.name?.startsWith("skep-drill-")) return true;
  return event.kind === "node" && event.action === "update" && !Object.keys(event.attributes).some((key) => key.endsWith(".new"));
}

export function events({ changed }) {
  const find = my.find.trim().toLowerCase();
  const all = swarm.events
    .filter((event) => (my.tasks || event.kind !== "task") && (!find || sentence(event).toLowerCase().includes(find)))
    .reverse();
  return h("div", { class: "page long" },
    h("header", { class: "bar-top" }, h("h1", {}, "Events"),
      h("label", { class: "check" }, h("input", {
        type: "checkbox", checked: my.tasks, onchange: (event) => changed((my.tasks = event.target.checked) || true),
      }), "tasks too"),
      h("input", {
        type: "search", placeholder: "Filter", "aria-label": "Filter events", value: my.find,
        oninput: (event) => changed((my.find = event.target.value) || true),
      })),
    renderTable({
      label: "Events", items: all, changed, empty: find ? "No event matches." : "No events yet.",
      columns: { Time: (event) => h("time", {}, moment(event.at)), Event: linkedSentence },
    }));
}

function linkedSentence(event) {
  const service = event.kind === "task" ? event.attributes.service : event.id;
  const to = swarm.services.has(service) ? `services/${service}` : swarm.nodes.has(event.id) && `hosts/${event.id}`;
  return to ? h("a", { href: `#/${to}` }, sentence(event)) : sentence(event);
}
