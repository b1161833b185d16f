// The swarm at a glance: what is wrong, what is used, and every host with its tasks.

import { bar, spark } from "./chart.js";
import { h } from "./dom.js";
import { ago, bytes, cpus, plural } from "./format.js";
import { map } from "./map.js";
import { isMinor, sentence } from "./events.js";
import { link } from "./link.js";
import { renderCharts } from "./plot.js";
import { capacity, healthWords, hostState, isAlive, isPaused, now, ORDER, sorted, stateWord, swarm, taskName } from "./store.js";

// Up to this many hosts have a card each, with their tasks by name.
const CARDS_MAX = 40;
const NAMED_MAX = 12;
const TILES_MAX = 60;
const my = { find: "" };

export function overview({ go, changed }) {
  const hosts = sorted(swarm.nodes);
  const problems = listProblems();
  const alive = hosts.filter(isAlive);
  const find = my.find.trim().toLowerCase();
  const lit = find ? (task) => taskName(task).toLowerCase().includes(find) : null;
  const input = h("input", {
    type: "search", placeholder: "Highlight a service", "aria-label": "Highlight the tasks of a service", value: my.find,
    oninput: (event) => changed((my.find = event.target.value) || true),
  });
  return h("div", { class: "overview" },
    h("section", { class: "summary" }, headline(problems.length), figures()),
    h("section", { class: "hosts-part", "aria-label": "Hosts" },
      h("header", {}, h("h2", {}, "Hosts"), legend(), input),
      hosts.length <= CARDS_MAX
        ? [h("div", { class: "cards" }, hosts.map((host) => card(host, lit, hosts.length <= NAMED_MAX))),
          alive.length > 0 && renderCharts("nodes", alive, [{ metric: "cpu" }, { metric: "memory" }], changed), tiles()]
        : map({ hosts, lit, changed, height: Math.max(320, innerHeight - 290), open: (host) => go(`hosts/${host.id}`) })),
    h("aside", {}, attention(problems), recent()));
}

// The managers' problems, and those that the page can see before the managers name them.
function listProblems() {
  const named = new Set(swarm.problems.map((problem) => problem.about.replace(/^manager /, "node ")));
  const own = [
    ...sorted(swarm.nodes).filter((host) => !isAlive(host) && host.state !== "unknown").map((host) => [`node ${host.name}`, hostState(host)]),
    ...sorted(swarm.services).filter((service) => service.health === "fail" || isPaused(service))
      .map((service) => [`service ${service.name}`, healthWords(service)]),
  ];
  return [...swarm.problems, ...own.filter(([about]) => !named.has(about)).map(([about, what]) => ({ about, what, notes: [] }))];
}

function headline(count) {
  const unheard = [...swarm.nodes.values()].filter((host) => !isAlive(host)).length;
  const [running, wanted] = counts();
  const [word, text] = link.state !== "live" ? ["gone", "State unknown"]
    : count ? ["fail", `${plural(count, "thing")} ${count === 1 ? "needs" : "need"} attention`]
    : unheard ? ["wait", `Waiting for ${plural(unheard, "host")} to report`]
    : running < wanted ? ["busy", `${plural(wanted - running, "task")} on the way`]
    : ["ok", "Everything runs"];
  return h("h1", { class: `headline ${word}`, "aria-live": "polite" }, h("i", { class: `mark ${word}`, "aria-hidden": "true" }), text);
}

function counts() {
  let running = 0;
  let wanted = 0;
  for (const service of swarm.services.values()) {
    if (service.stopped || service.mode.endsWith("job")) continue;
    running += Math.min(service.running, service.wanted);
    wanted += service.wanted;
  }
  return [running, wanted];
}

function figures() {
  const whole = capacity();
  const [running, wanted] = counts();
  const hosts = [...swarm.nodes.values()];
  const alive = hosts.filter(isAlive);
  const reserved = (name) => alive.reduce((total, host) => total + host.reserved[name], 0);
  const load = (title, name, all, held, show) => {
    const points = swarm.total[name];
    const value = points.at(-1);
    return figure(title, show(value ?? held), `of ${show(all)}${value === undefined ? " reserved" : ""}`,
      spark(points, all, `${title} over the last hour`));
  };
  return h("dl", { class: "figures" },
    figure("Tasks", running.toLocaleString("en"), `of ${wanted.toLocaleString("en")} running`),
    figure("Hosts", alive.length.toLocaleString("en"), `of ${hosts.length.toLocaleString("en")} ready`),
    load("CPUs", "cpu", whole.cpus, reserved("cpus"), cpus),
    load("Memory", "memory", whole.memory, reserved("memory"), bytes));
}

function figure(title, value, rest, more) {
  return h("div", { class: "figure" }, h("dt", {}, title), h("dd", {}, h("strong", {}, value), h("span", {}, rest), more));
}

function legend() {
  const words = { ok: "running", busy: "starting", wait: "waiting or unknown", fail: "failed", gone: "stopping" };
  return h("ul", { class: "legend", "aria-label": "Colours of tasks" },
    Object.entries(words).map(([look, word]) => h("li", {}, h("i", { class: `dot ${look}`, "aria-hidden": "true" }), word)));
}

function card(host, lit, isNamed) {
  const tasks = [...host.tasks].sort((a, b) => taskName(a).localeCompare(taskName(b), "en", { numeric: true }));
  const cpu = now(host.id, "cpu");
  const memory = now(host.id, "memory");
  return h("article", { key: host.id, class: `card ${hostState(host)} ${host.availability}` },
    h("header", {}, h("a", { class: "name", href: `#/hosts/${host.id}` }, host.name), badges(host)),
    !isAlive(host) ? h("p", { class: "silent" }, "No current figures; not counted in the totals.") : h("div", { class: "levels" },
      h("span", { class: "muted" }, "CPU"),
      bar(cpu, host.reserved.cpus, host.cpus, `${cpus(cpu ?? 0)} CPUs used, ${cpus(host.reserved.cpus)} reserved of ${cpus(host.cpus)}`),
      h("span", { class: "num" }, `${cpus(cpu ?? host.reserved.cpus)} / ${cpus(host.cpus)}`),
      h("span", { class: "muted" }, "Mem"),
      bar(memory, host.reserved.memory, host.memory, `${bytes(memory ?? 0)} used, ${bytes(host.reserved.memory)} reserved of ${bytes(host.memory)}`),
      h("span", { class: "num" }, `${bytes(memory ?? host.reserved.memory)} / ${bytes(host.memory)}`)),
    h("div", { class: isNamed ? "chips" : "squares" }, tasks.map((task) => h("a", {
      key: task.id, class: `task ${task.look}${lit && !lit(task) ? " dim" : ""}`, href: `#/services/${task.service}`,
      title: `${taskName(task)}: ${task.error || stateWord(task)}`, "aria-label": taskName(task),
    }, isNamed && taskName(task))), tasks.length === 0 && h("span", { class: "muted" }, "no tasks")));
}

export function badges(host) {
  return h("span", { class: "badges" },
    host.role === "manager" && h("span", { class: host.leader ? "badge leader" : "badge" }, host.leader ? "leader" : "manager"),
    host.availability !== "active" && h("span", { class: "badge wait" }, host.availability === "drain" ? "drained" : "paused"),
    !isAlive(host) && h("span", { class: "badge fail", title: host.message }, hostState(host)));
}

function attention(problems) {
  return h("section", { class: "panel attention" }, h("h2", {}, "Needs attention"),
    problems.length === 0 && h("p", { class: "muted" }, link.state === "live" ? "Nothing." : "Not known at the moment."),
    h("ul", {}, problems.map((problem) => h("li", {},
      h("a", { href: target(problem.about) }, problem.about), h("p", {}, problem.what),
      problem.notes.slice(0, 2).map((note) => h("p", { class: "muted" }, note))))));
}

// Services in a few words each, those in trouble first.
function tiles() {
  // What only starts keeps its place, so that tiles do not jump all the time.
  const rank = (service) => Math.min(ORDER[service.health], ORDER.busy);
  const all = sorted(swarm.services).sort((a, b) => rank(a) - rank(b));
  return h("section", { "aria-label": "Services" },
    h("h2", {}, h("a", { href: "#/services" }, "Services")),
    h("div", { class: "tiles" }, all.slice(0, TILES_MAX).map((service) => h("a", {
      key: service.id, class: "tile", href: `#/services/${service.id}`, title: healthWords(service),
    }, h("span", { class: "name" }, h("i", { class: `mark ${service.health}`, "aria-hidden": "true" }), service.name),
    h("span", { class: "num muted" }, service.mode.endsWith("job") ? "job" : `${service.running}/${service.wanted}`),
    spark(swarm.past.get(service.id)?.cpu, 0, "CPU over the last hour")))),
    all.length > TILES_MAX && h("p", { class: "muted" }, h("a", { href: "#/services" }, `All ${all.length} services`)));
}

// Where a problem's object is shown: "service web", "node beta".
function target(about) {
  const [kind, name] = about.split(/ (.*)/);
  const find = (objects) => [...objects.values()].find((object) => object.name === name)?.id;
  if (kind === "service" && find(swarm.services)) return `#/services/${find(swarm.services)}`;
  if (["node", "manager"].includes(kind) && find(swarm.nodes)) return `#/hosts/${find(swarm.nodes)}`;
  return ["volume", "network"].includes(kind) ? `#/${kind}s` : "#/hosts";
}

function recent() {
  const all = swarm.events.filter((event) => event.kind !== "task" && !isMinor(event)).slice(-200);
  // An update makes the same event for each of its steps; only the newest is shown.
  const newest = new Map(all.map((event) => [sentence(event), event]));
  const events = all.filter((event) => newest.get(sentence(event)) === event).slice(-30).reverse();
  return h("section", { class: "panel recent" }, h("h2", {}, h("a", { href: "#/events" }, "Events")),
    events.length === 0 && h("p", { class: "muted" }, "None yet."),
    h("ul", {}, events.map((event) => h("li", {},
      h("span", {}, sentence(event)), h("time", { class: "muted" }, ago(event.at))))));
}
