// All stacks, and one as a diagram of its services, networks and volumes.

import { h } from "./dom.js";
import { bytes, cpus, image, natural, plural } from "./format.js";
import { renderCharts } from "./plot.js";
import { healthWords, now, ORDER, sorted, swarm } from "./store.js";
import { matchesFilter, renderFilter, renderState, renderTable } from "./widgets.js";

/**
 * @typedef {{id: string, name: string, stack: string, image: string, mode: string, health: keyof typeof ORDER,
 *   running: number, wanted: number, networks: string[], volumes: string[],
 *   ports: {published: number, target: number}[]}} Service
 * @typedef {{name: string, services: Service[], networks: string[], volumes: string[]}} Stack
 */

/** Height of a row of the diagram, in pixels. */
const ROW_HEIGHT = 76;
const state = { filter: "" };

/** Groups the services by stack. @returns {Stack[]} */
export function listStacks() {
  /** @type {Map<string, Service[]>} */
  const groups = new Map();
  for (const service of sorted(swarm.services)) {
    if (service.stack) groups.set(service.stack, [...(groups.get(service.stack) ?? []), service]);
  }
  return [...groups].sort(([a], [b]) => natural(a, b)).map(([name, services]) => ({
    name, services,
    networks: [...new Set(services.flatMap((service) => service.networks))],
    volumes: [...new Set(services.flatMap((service) => service.volumes))],
  }));
}

/** Renders the state of the stack's worst service. @param {Stack} stack */
function renderHealth({ services }) {
  const [worst] = [...services].sort((a, b) => ORDER[a.health] - ORDER[b.health]);
  const isTrouble = ORDER[worst.health] < ORDER.ok;
  return renderState(worst.health, `${isTrouble ? `${worst.name}: ` : ""}${healthWords(worst)}`);
}

/** @param {import("./widgets.js").ViewContext} context */
export function renderStacks({ changed }) {
  const stacks = listStacks().filter((stack) => matchesFilter(state, stack.name));
  /** @type {(services: Service[], amount: (service: Service) => number | undefined) => number} */
  const sum = (services, amount) => services.reduce((total, service) => total + (amount(service) ?? 0), 0);
  return h("div", { class: "page long" },
    h("header", { class: "bar-top" }, h("h1", {}, "Stacks"), h("span", { class: "muted" }, stacks.length), renderFilter("Filter stacks", state, changed)),
    renderTable({
      label: "Stacks", items: stacks, changed, empty: state.filter ? "No stack matches." : "No stacks yet: skep stack deploy -c compose.yml NAME",
      columns: {
        Stack: (stack) => h("a", { class: "ref name", href: `#/stacks/${encodeURIComponent(stack.name)}` }, stack.name),
        State: renderHealth,
        Services: (stack) => stack.services.length,
        Tasks: ({ services }) => {
          const lasting = services.filter((service) => !service.mode.endsWith("job"));
          return `${sum(lasting, (service) => service.running)}/${sum(lasting, (service) => service.wanted)}`;
        },
        CPUs: ({ services }) => cpus(sum(services, (service) => now(service.id, "cpu"))),
        Memory: ({ services }) => bytes(sum(services, (service) => now(service.id, "memory"))),
        Ports: ({ services }) => services.flatMap((service) => service.ports.map((port) => port.published)).filter(Boolean).join(", "),
      },
    }));
}

/** @param {import("./widgets.js").ViewContext} context */
export function renderStack({ id, changed }) {
  const stack = listStacks().find(({ name }) => encodeURIComponent(name) === id);
  if (!stack) return h("div", { class: "page" }, h("p", { class: "empty" }, "This stack has no services. ", h("a", { href: "#/stacks" }, "All stacks")));
  return h("div", { class: "page long one" },
    h("header", { class: "bar-top" },
      h("h1", {}, h("a", { class: "up", href: "#/stacks", "aria-label": "All stacks" }, "Stacks"), stack.name), renderHealth(stack)),
    renderDiagram(stack),
    renderCharts("services", stack.services, [{ metric: "cpu" }, { metric: "memory" }], changed));
}

/** Renders networks, services and volumes in three columns, with a curve for each use. @param {Stack} stack */
function renderDiagram({ name, services, networks, volumes }) {
  const height = Math.max(services.length, networks.length, volumes.length) * ROW_HEIGHT;
  /** @type {(index: number, all: unknown[]) => number} */
  const centerOf = (index, all) => ((index + 0.5) * height) / all.length;
  /** @param {string} full */
  const shorten = (full) => (full.startsWith(`${name}_`) ? full.slice(name.length + 1) : full);
  /** @type {(kind: "networks" | "volumes", all: string[]) => unknown} */
  const renderCurves = (kind, all) => h("svg", { class: `curves to-${kind}`, viewBox: `0 0 100 ${height}`, preserveAspectRatio: "none", "aria-hidden": "true", style: { height: `${height}px` } },
    services.map((service, index) => service[kind].map((used) => {
      const [from, to] = [centerOf(index, services), centerOf(all.indexOf(used), all)];
      return h("path", { d: `M0 ${from}C50 ${from} 50 ${to} 100 ${to}` });
    })));
  /** @type {(kind: "networks" | "volumes", used: string) => string} */
  const listUsers = (kind, used) => `Used by ${services.filter((service) => service[kind].includes(used)).map((service) => service.name).join(", ")}`;
  /** @type {(label: string, boxes: unknown[]) => unknown} */
  const renderColumn = (label, boxes) => h("div", { class: "column", role: "group", "aria-label": label }, boxes.length ? boxes : h("span", { class: "muted" }, "none"));
  return h("section", { class: "panel diagram", "aria-label": `Diagram of ${plural(services.length, "service")}` },
    ["Networks", "", "Services", "", "Volumes"].map((title) => h("h2", { class: "muted" }, title)),
    renderColumn("Networks", networks.map((id) => {
      const network = swarm.networks.get(id);
      return h("a", { class: "box network", href: "#/networks", title: listUsers("networks", id) },
        h("strong", {}, shorten(network?.name ?? id)),
        h("small", {}, [network?.subnets[0], network?.encrypted && "encrypted", network?.internal && "internal"].filter(Boolean).join(" · ")));
    })),
    renderCurves("networks", networks),
    renderColumn("Services", services.map((service) => h("a", { class: `box service ${service.health}`, href: `#/services/${service.id}`, title: service.name },
      h("span", { class: "first" }, h("strong", {}, shorten(service.name)),
        renderState(service.health, service.health === "ok" ? `${service.running}/${service.wanted}` : healthWords(service))),
      h("small", {}, [...service.ports.map((port) => `port ${port.published} → ${port.target}`), image(service.image)].join(" · "))))),
    renderCurves("volumes", volumes),
    renderColumn("Volumes", volumes.map((volume) =>
      h("a", { class: "box volume", href: "#/volumes", title: `${volume}. ${listUsers("volumes", volume)}` }, h("strong", {}, shorten(volume))))));
}
