// A failover drill: the leader fails under load, and each client's calls draw themselves.

import { confirm } from "./dialog.js";
import { h } from "./dom.js";
import { short } from "./format.js";
import { lines, link } from "./link.js";
import { fetchRights } from "./offers.js";
import { sorted, swarm } from "./store.js";

const MODES = {
  kill: ["Kill", "The leader's process aborts."],
  stop: ["Stop", "The leader stops gracefully."],
  cut: ["Cut", "The leader's packets are dropped for 2.5 s."],
};
const my = { mode: "kill", running: false, clients: [], calls: [], ended: null, now: 0, report: null, error: null, step: "" };

export function drill({ changed }) {
  const managers = sorted(swarm.nodes).filter((node) => node.role === "manager");
  const leader = managers.find((node) => node.leader);
  const isEnough = managers.filter((node) => node.reach === "reachable").length >= 3;
  const { administer } = fetchRights(changed);
  return h("div", { class: "page drill" },
    h("header", { class: "bar-top" }, h("h1", {}, "Failover drill")),
    h("section", { class: "panel" },
      h("p", {}, "Clients write and read through every other manager while the leader ",
        h("strong", {}, leader?.name || "(none)"), " fails. No write may be lost and no task may change."),
      h("div", { class: "modes", role: "radiogroup", "aria-label": "How the leader fails" },
        Object.entries(MODES).map(([mode, [title, text]]) => h("label", { class: my.mode === mode ? "mode chosen" : "mode" },
          h("input", { type: "radio", name: "mode", checked: my.mode === mode, disabled: my.running, onchange: () => changed((my.mode = mode)) }),
          h("strong", {}, title), h("span", { class: "muted" }, text)))),
      h("div", { class: "buttons" }, h("button", {
        class: "main", disabled: my.running || !administer || !isEnough || link.state !== "live",
        onclick: () => confirm({
          title: `${MODES[my.mode][0]} the leader ${leader?.name}`, button: MODES[my.mode][0],
          text: "Tasks keep running. The swarm elects another leader, which takes a fraction of a second.", act: async () => void start(changed),
        }),
      }, my.running ? "Running…" : `${MODES[my.mode][0]} the leader`),
      h("span", { class: "muted", role: "status" }, !swarm.writable ? "This page is read-only."
        : !administer ? "Only an administrator can run a drill."
        : !isEnough && !my.running ? "It needs three reachable managers: a smaller swarm would lose its quorum." : my.step))),
    my.error && h("p", { class: "error", role: "alert" }, my.error.message, my.error.hint && h("span", {}, my.error.hint)),
    my.clients.length > 0 && h("section", { class: "panel" },
      h("div", { class: "timeline" }, my.clients.map((client, index) => h("div", { class: "client" },
        h("span", {}, `${client.at} ${client.call}`),
        h("canvas", { role: "img", "aria-label": `Calls of client ${index + 1} at ${client.at}`, draw: (canvas) => paint(canvas, index) })))),
      h("ul", { class: "legend" }, Object.entries({ ok: "answered", wait: "waiting", fail: "failed" }).map(([look, word]) =>
        h("li", {}, h("i", { class: `dot ${look}`, "aria-hidden": "true" }), word)), h("li", {}, `The timeline spans ${short(measureTimeline() / 1000)} s; the vertical line marks the leader's failure.`))),
    my.report && result(my.report));
}

async function start(changed) {
  Object.assign(my, { running: true, clients: [], calls: [], ended: null, now: 0, report: null, error: null, step: "Starting the load" });
  changed();
  try {
    for await (const part of lines("drill", { mode: my.mode })) {
      if (part.clients) my.clients = part.clients;
      if (part.step) my.step = part.step;
      if (part.calls) my.calls.push(...part.calls);
      if (part.now) my.now = part.now;
      if (part.ended !== undefined) my.ended = part.ended;
      if (part.report) my.report = part.report;
      if (part.error) my.error = part.error;
      changed();
    }
  } catch (error) {
    my.error = error;
  }
  changed(Object.assign(my, { running: false, step: "" }));
}

// Returns the timeline's length in milliseconds. The load ends before the drill, which still looks at
// what the leader left.
function measureTimeline() {
  const end = my.calls.reduce((last, call) => Math.max(last, call[2]), 0);
  return Math.max(1500, my.report ? end * 1.01 : my.now);
}

// Calls are [client, start, end, ok], in milliseconds since the load began.
function paint(canvas, client) {
  const width = canvas.clientWidth;
  const scale = window.devicePixelRatio || 1;
  canvas.width = Math.max(50, width) * scale;
  canvas.height = 16 * scale;
  const style = getComputedStyle(canvas);
  const color = (name) => style.getPropertyValue(`--${name}`);
  const pen = canvas.getContext("2d");
  const whole = measureTimeline();
  const x = (ms) => (ms / whole) * canvas.width;
  let last = 0;
  for (const [number, start, end, ok] of my.calls) {
    if (number !== client) continue;
    pen.fillStyle = color("wait");
    if (end - start > 30) pen.fillRect(x(start), 6 * scale, x(end) - x(start), 4 * scale);
    pen.fillStyle = color(ok ? "ok" : "fail");
    pen.fillRect(x(end) - scale, 2 * scale, Math.max(1.5 * scale, x(12)), 12 * scale);
    last = Math.max(last, end);
  }
  if (my.running && my.now - last > 30) {
    pen.fillStyle = color("wait");
    pen.fillRect(x(last), 6 * scale, x(my.now) - x(last), 4 * scale);
  }
  if (my.ended !== null) {
    pen.fillStyle = color("text");
    pen.fillRect(x(my.ended), 0, 2 * scale, canvas.height);
  }
}

function result(report) {
  const ms = (value) => (value === null ? "never" : `${Math.round(value)} ms`);
  const rows = [
    ["New leader", `${report.new_leader} after ${ms(report.new_leader_after_ms)}`],
    ["First write after", ms(report.first_write_after_ms)],
    ["First read after", ms(report.first_read_after_ms)],
    ["Writes lost", `${report.writes_lost} of ${report.writes_acknowledged}`],
    ["Tasks changed", `${report.tasks_changed} of ${report.tasks_watched}`],
  ];
  return h("section", { class: "panel" }, h("dl", { class: "figures" }, rows.map(([title, value]) =>
    h("div", { class: "figure" }, h("dt", {}, title), h("dd", {}, h("strong", {}, value))))));
}
