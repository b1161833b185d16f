// All hosts, and one of them.

import { bar } from "./chart.js";
import { confirm } from "./dialog.js";
import { h } from "./dom.js";
import { ago, bytes, cpus, moment, natural, plural } from "./format.js";
import { call } from "./link.js";
import { fetchOffers } from "./offers.js";
import { badges } from "./overview.js";
import { renderCharts } from "./plot.js";
import { rows } from "./rows.js";
import { hostState, isAlive, now, sorted, stateWord, swarm, taskName } from "./store.js";

const my = { find: "" };

export function hosts({ go, changed }) {
  const find = my.find.trim().toLowerCase();
  const words = (host) => `${host.name} ${host.addr} ${hostState(host)} ${host.availability} ${host.role} ${Object.entries(host.labels).join(" ")}`;
  const all = sorted(swarm.nodes).filter((host) => words(host).toLowerCase().includes(find));
  const level = (host, name, whole, held, show) => {
    if (!isAlive(host)) return h("span", { class: "muted" }, "–");
    const value = now(host.id, name);
    return [bar(value, held, whole, `${show(value ?? held)} of ${show(whole)}`), h("span", { class: "num" }, `${show(Math.max(0, whole - (value ?? held)))} free`)];
  };
  return h("div", { class: "page" },
    h("header", { class: "bar-top" }, h("h1", {}, "Hosts"), h("span", { class: "muted" }, all.length.toLocaleString("en")),
      h("input", {
        type: "search", placeholder: "Name, address, label or state", "aria-label": "Filter hosts", value: my.find,
        oninput: (event) => changed((my.find = event.target.value) || true),
      })),
    rows({
      name: "hosts", label: "Hosts", items: all, changed, height: 44, key: (host) => host.id, open: (host) => go(`hosts/${host.id}`), empty: "No host matches.",
      columns: [
        { title: "Host", class: "name", by: (n) => n.name, cell: (n) => h("a", { href: `#/hosts/${n.id}` }, n.name) },
        { title: "State", class: "state", by: hostState, cell: (n) => [isAlive(n) && n.availability === "active" && h("span", { class: "muted" }, "ready "), badges(n)] },
        { title: "Tasks", class: "count", by: (n) => n.tasks.length, cell: (n) => n.tasks.length },
        { title: "CPU", class: "level", by: (n) => now(n.id, "cpu") ?? n.reserved.cpus, cell: (n) => level(n, "cpu", n.cpus, n.reserved.cpus, cpus) },
        { title: "Memory", class: "level", by: (n) => now(n.id, "memory") ?? n.reserved.memory, cell: (n) => level(n, "memory", n.memory, n.reserved.memory, bytes) },
        { title: "Address", class: "address", by: (n) => n.addr, cell: (n) => n.addr },
        { title: "Engine", class: "engine", by: (n) => n.engine, cell: (n) => n.engine },
      ],
    }));
}

export function host({ id, changed }) {
  const host = swarm.nodes.get(id);
  if (!host) return h("div", { class: "page" }, h("p", { class: "empty" }, "This host is gone. ", h("a", { href: "#/hosts" }, "All hosts")));
  const labels = Object.entries(host.labels);
  return h("div", { class: "page one" },
    h("header", { class: "bar-top" },
      h("h1", {}, h("a", { class: "up", href: "#/hosts", "aria-label": "All hosts" }, "Hosts"), host.name), badges(host), actions(host, changed)),
    h("p", { class: "facts" },
      h("span", {}, host.addr), h("span", {}, `Docker ${host.engine || "unknown"}`), host.skep && h("span", {}, `Skep ${host.skep}`),
      h("span", {}, `${host.os}/${host.arch}`), labels.map(([key, value]) => h("span", { class: "label" }, value ? `${key}=${value}` : key)),
      host.message && h("span", { class: "fail" }, host.message)),
    renderCharts("nodes", [host], [
      { metric: "cpu", limit: host.cpus, note: `of ${cpus(host.cpus)}, ${cpus(host.reserved.cpus)} reserved` },
      { metric: "memory", limit: host.memory, note: `of ${bytes(host.memory)}, ${bytes(host.reserved.memory)} reserved` },
    ], changed),
    rows({
      name: "host-tasks", label: `Tasks on ${host.name}`, changed, height: 38, key: (task) => task.id, empty: "No tasks run here.",
      items: [...host.tasks].sort((a, b) => natural(taskName(a), taskName(b))),
      columns: [
        { title: "Task", class: "name", by: taskName, cell: (t) => h("a", { href: `#/services/${t.service}` }, taskName(t)) },
        { title: "State", class: "state", by: (t) => t.state, cell: (t) => h("span", { class: `state-word ${t.look}` }, h("i", { class: `mark ${t.look}`, "aria-hidden": "true" }), stateWord(t)) },
        { title: "Since", class: "since", by: (t) => t.since, cell: (t) => h("time", { title: moment(t.since) }, ago(t.since)) },
        { title: "Reserved", class: "figure-cell", cell: (t) => [t.cpus ? `${cpus(t.cpus)} CPUs` : "", t.memory ? bytes(t.memory) : ""].filter(Boolean).join(", ") },
        { title: "Note", class: "wide", cell: (t) => t.error || "" },
      ],
    }));
}

function actions(host, changed) {
  const live = host.tasks.filter((task) => task.look !== "gone");
  const body = (availability) => ({ verb: "availability", node: host.id, availability });
  const offers = fetchOffers({ drain: body("drain"), pause: body("pause"), active: body("active") }, host.availability, changed);
  const set = (availability, title, text, list) => offers.has(availability) && host.availability !== availability && h("button", {
    key: availability,
    onclick: () => confirm({ title: `${title} ${host.name}`, text, list, button: title, drain: availability === "drain" && body(availability), act: () => call("do", body(availability)) }),
  }, title);
  const names = live.map((task) => taskName(task)).sort(natural);
  return h("div", { class: "buttons" },
    set("drain", "Drain", names.length ? `${plural(names.length, "task")} will move to other hosts, by the rules of their services. Global services stop here.` : "No new task will run here.", names),
    set("pause", "Pause", "Its tasks go on; no new one is placed here."),
    set("active", "Activate", "New tasks may be placed here again. Those that run elsewhere stay where they are."));
}
