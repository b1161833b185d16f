// All services: replicas, health, the last hour of load.

import { spark } from "./chart.js";
import { h } from "./dom.js";
import { bytes, cpus, image } from "./format.js";
import { rows } from "./rows.js";
import { healthWords, now, ORDER, sorted, swarm } from "./store.js";

const my = { find: "" };

export function services({ go, changed }) {
  const find = my.find.trim().toLowerCase();
  const all = sorted(swarm.services).filter((service) =>
    `${service.name} ${service.image} ${service.health} ${healthWords(service)}`.toLowerCase().includes(find));
  return h("div", { class: "page" },
    h("header", { class: "bar-top" }, h("h1", {}, "Services"), h("span", { class: "muted" }, all.length.toLocaleString("en")),
      h("input", {
        type: "search", placeholder: "Filter by name, image or state", "aria-label": "Filter services", value: my.find,
        oninput: (event) => changed((my.find = event.target.value) || true),
      })),
    rows({
      name: "services", label: "Services", items: all, changed, height: 44, key: (service) => service.id,
      open: (service) => go(`services/${service.id}`),
      empty: find ? "No service matches." : "No services yet: skep service create, or skep stack deploy.",
      columns: [
        { title: "Service", class: "name", by: (s) => s.name, cell: (s) => h("a", { href: `#/services/${s.id}` }, s.name) },
        { title: "State", class: "state", by: (s) => ORDER[s.health], cell: state },
        { title: "Replicas", class: "replicas", by: (s) => s.running, cell: replicas },
        { title: "CPU", class: "load", by: (s) => now(s.id, "cpu") ?? -1, cell: (s) => load(s, "cpu", cpus) },
        { title: "Memory", class: "load", by: (s) => now(s.id, "memory") ?? -1, cell: (s) => load(s, "memory", bytes) },
        { title: "Image", class: "image", by: (s) => s.image, cell: (s) => h("span", { title: s.image }, image(s.image)) },
        { title: "Ports", class: "ports", cell: (s) => s.ports.map((p) => p.published).filter(Boolean).join(", ") },
      ],
    }));
}

export function state(service) {
  return h("span", { class: `state-word ${service.health}` },
    h("i", { class: `mark ${service.health}`, "aria-hidden": "true" }), healthWords(service));
}

function replicas(service) {
  if (service.mode.endsWith("job")) return h("span", { class: "muted" }, "job");
  const { ok, busy, wait, fail } = service.count;
  const whole = Math.max(service.wanted, ok + busy + wait + fail, 1);
  const parts = { ok, busy, wait, fail };
  return [
    h("span", { class: "num" }, `${service.running}/${service.wanted}`),
    h("span", { class: "parts", "aria-hidden": "true" }, Object.keys(parts).filter((look) => parts[look]).map((look) =>
      h("i", { key: look, class: look, style: { width: `${(parts[look] / whole) * 100}%` } }))),
  ];
}

function load(service, name, show) {
  const value = now(service.id, name);
  return [
    spark(swarm.past.get(service.id)?.[name], 0, `${name} over the last hour`),
    h("span", { class: "num" }, value === undefined ? "" : show(value)),
  ];
}
