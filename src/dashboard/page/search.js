// Finds stacks, services, hosts, tasks, networks and views by a few letters. `/` begins, arrows choose.

import { h } from "./dom.js";
import { natural } from "./format.js";
import { listStacks } from "./stacks.js";
import { swarm, taskName } from "./store.js";

const SHOWN_MAX = 12;
const my = { text: "", at: 0, open: false };

function find(views) {
  const text = my.text.trim().toLowerCase();
  if (!text) return [];
  const found = [];
  const add = (kind, name, to) => {
    const at = name.toLowerCase().indexOf(text);
    if (at >= 0) found.push({ kind, name, to, rank: (kind === "task" ? 2 : 0) + (at === 0 ? 0 : 1) });
  };
  for (const [to, title] of views) add("view", title, to);
  for (const service of swarm.services.values()) add("service", service.name, `services/${service.id}`);
  for (const { name } of listStacks()) add("stack", name, `stacks/${encodeURIComponent(name)}`);
  for (const node of swarm.nodes.values()) add("host", node.name, `hosts/${node.id}`);
  for (const network of swarm.networks.values()) add("network", network.name, "networks");
  if (found.length < SHOWN_MAX) {
    for (const task of swarm.tasks.values()) add("task", taskName(task), `services/${task.service}`);
  }
  return found.sort((a, b) => a.rank - b.rank || natural(a.name, b.name)).slice(0, SHOWN_MAX);
}

export function search({ views, go, changed }) {
  const found = my.open ? find(views) : [];
  my.at = Math.max(0, Math.min(my.at, found.length - 1));
  const take = (item) => {
    Object.assign(my, { text: "", open: false, at: 0 });
    document.activeElement?.blur();
    go(item.to);
  };
  const keys = (event) => {
    // Keys may come faster than frames, so the list on the screen may be outdated.
    const chosen = event.key === "Enter" && find(views)[my.at];
    if (event.key === "ArrowDown") my.at += 1;
    else if (event.key === "ArrowUp") my.at -= 1;
    else if (chosen) take(chosen);
    else if (event.key === "Escape") Object.assign(my, { text: "", open: false }), event.target.blur();
    else return;
    event.preventDefault();
    event.stopPropagation();
    changed();
  };
  return h("div", { class: "search", role: "search" },
    h("input", {
      id: "search", type: "text", placeholder: "Search", autocomplete: "off", spellcheck: "false", value: my.text,
      role: "combobox", "aria-label": "Search the swarm", "aria-expanded": found.length ? "true" : "false",
      "aria-controls": "found", "aria-activedescendant": found.length ? `found-${my.at}` : undefined,
      onkeydown: keys, onfocus: () => changed((my.open = true)), onblur: () => setTimeout(() => changed((my.open = false) || true), 150),
      oninput: (event) => changed(Object.assign(my, { text: event.target.value, at: 0, open: true })),
    }),
    h("kbd", { "aria-hidden": "true" }, "/"),
    h("ul", { id: "found", role: "listbox", class: found.length ? "" : "hidden" }, found.map((item, index) => h("li", {
      id: `found-${index}`, role: "option", "aria-selected": index === my.at ? "true" : "false", onpointerdown: () => take(item),
    }, h("span", {}, item.name), h("span", { class: "muted" }, item.kind)))));
}
