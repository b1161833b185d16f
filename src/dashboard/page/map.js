// The map of many hosts: a tile per host on one canvas, a square per task. Tiles shrink until the
// whole swarm is in sight.

import { h } from "./dom.js";
import { bytes, cpus, plural, revealControls } from "./format.js";
import { hostState, isAlive, now, ORDER } from "./store.js";

const GAP = 3;
const my = { at: -1, hover: -1, hosts: [], tile: null, columns: 1 };
let colors = null;

// Colours come from the style sheet; a change of theme reads them again.
export function forgetColors() {
  colors = null;
}

function palette(canvas) {
  const style = getComputedStyle(canvas);
  const read = (name) => style.getPropertyValue(`--${name}`).trim();
  const names = ["ok", "busy", "wait", "fail", "gone", "tile", "text", "muted", "line", "used", "focus"];
  return Object.fromEntries(names.map((name) => [name, read(name)]));
}

// The largest tile with which all hosts fit into the space.
function fit(count, width, height) {
  for (let w = 132; w > 24; w -= 2) {
    const tall = Math.round(w * (w > 70 ? 0.56 : 0.84));
    const columns = Math.floor(width / (w + GAP));
    if (columns > 0 && Math.ceil(count / columns) * (tall + GAP) <= height) return { w, h: tall };
  }
  return { w: 26, h: 22 };
}

export function map({ hosts, lit, open, changed, height }) {
  my.hosts = hosts;
  const label = `${plural(hosts.length, "host")}. Arrow keys choose one, Enter opens it.`;
  const at = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    const column = Math.floor((event.clientX - box.left) / (my.tile.w + GAP));
    const row = Math.floor((event.clientY - box.top) / (my.tile.h + GAP));
    const index = row * my.columns + column;
    return column < my.columns && hosts[index] ? index : -1;
  };
  const keys = (event) => {
    const steps = { ArrowRight: 1, ArrowLeft: -1, ArrowDown: my.columns, ArrowUp: -my.columns };
    if (event.key in steps) my.at = Math.max(0, Math.min(hosts.length - 1, my.at + steps[event.key]));
    else if (event.key === "Enter" && hosts[my.at]) open(hosts[my.at]);
    else return;
    event.preventDefault();
    changed();
  };
  const shown = hosts[my.hover >= 0 ? my.hover : my.at];
  return h("div", { class: "map" },
    h("canvas", {
      tabindex: 0, role: "application", "aria-label": label, onkeydown: keys,
      onpointermove: (event) => {
        const hover = at(event);
        if (hover !== my.hover) changed((my.hover = hover) && true);
      },
      onpointerleave: () => changed((my.hover = -1) && true),
      onclick: (event) => at(event) >= 0 && open(hosts[at(event)]),
      draw: (canvas) => paint(canvas, hosts, lit, height),
    }),
    h("p", { class: "caption", "aria-live": "polite" }, shown ? describe(shown) : "Point at a host to read its figures."));
}

function describe(host) {
  const used = now(host.id, "cpu");
  const memory = now(host.id, "memory");
  return [
    h("strong", {}, host.name), ` ${hostState(host)}`, host.availability !== "active" && `, ${host.availability}`,
    ` · ${plural(host.tasks.length, "task")}`,
    ` · ${cpus(used ?? host.reserved.cpus)} of ${cpus(host.cpus)} CPUs ${used === undefined ? "reserved" : "used"}`,
    ` · ${bytes(memory ?? host.reserved.memory)} of ${bytes(host.memory)}`,
  ];
}

function paint(canvas, hosts, lit, height) {
  const width = canvas.parentElement.clientWidth;
  if (!width) return;
  colors ||= palette(canvas);
  const tile = (my.tile = fit(hosts.length, width, height));
  my.columns = Math.max(1, Math.floor(width / (tile.w + GAP)));
  const tall = Math.ceil(hosts.length / my.columns) * (tile.h + GAP);
  const scale = window.devicePixelRatio || 1;
  if (canvas.width !== Math.round(width * scale) || canvas.height !== Math.round(tall * scale)) {
    canvas.width = Math.round(width * scale);
    canvas.height = Math.round(tall * scale);
    canvas.style.width = `${width}px`;
    canvas.style.height = `${tall}px`;
  }
  const pen = canvas.getContext("2d");
  pen.setTransform(scale, 0, 0, scale, 0, 0);
  pen.clearRect(0, 0, width, tall);
  const grid = pitch(hosts, tile);
  hosts.forEach((host, index) => {
    const x = (index % my.columns) * (tile.w + GAP);
    const y = Math.floor(index / my.columns) * (tile.h + GAP);
    draw(pen, host, x, y, tile, grid, lit);
    if (index === my.at || index === my.hover) {
      pen.strokeStyle = colors.focus;
      pen.lineWidth = 2;
      pen.strokeRect(x + 1, y + 1, tile.w - 2, tile.h - 2);
    }
  });
}

// One size of squares for all hosts, so that their number can be compared: that at which all but
// the fullest twentieth fit.
function pitch(hosts, tile) {
  const counts = hosts.map((host) => host.tasks.length).sort((a, b) => a - b);
  const most = counts[Math.floor(counts.length * 0.95)] || 1;
  const { w, h: tall } = space(tile);
  let size = 12;
  while (size > 3 && Math.floor(w / size) * Math.floor(tall / size) < most) size -= 1;
  return size;
}

// The part of a tile that the tasks have: a large one has a name above them, and bars below.
function space({ w, h: tall }) {
  return w > 60 ? { edge: 6, top: 21, w: w - 12, h: tall - 37 } : { edge: 3, top: 3, w: w - 6, h: tall - 9 };
}

function draw(pen, host, x, y, tile, grid, lit) {
  const isDown = host.state === "down";
  pen.globalAlpha = host.availability === "active" || isDown ? 1 : 0.55;
  pen.fillStyle = colors.tile;
  pen.fillRect(x, y, tile.w, tile.h);
  if (!isAlive(host)) {
    pen.strokeStyle = isDown ? colors.fail : colors.wait;
    pen.lineWidth = 1.5;
    pen.strokeRect(x + 0.75, y + 0.75, tile.w - 1.5, tile.h - 1.5);
  }
  const inner = space(tile);
  const cpu = [now(host.id, "cpu") ?? host.reserved.cpus, host.cpus];
  const memory = [now(host.id, "memory") ?? host.reserved.memory, host.memory];
  if (!isAlive(host)) cpu[0] = memory[0] = 0;
  if (tile.w > 60) {
    pen.fillStyle = isDown ? colors.fail : colors.muted;
    pen.font = "11px system-ui, sans-serif";
    pen.textBaseline = "top";
    pen.fillText(cut(pen, revealControls(host.name), inner.w), x + inner.edge, y + inner.edge);
    level(pen, ...cpu, x + inner.edge, y + tile.h - 14, inner.w, 3);
    level(pen, ...memory, x + inner.edge, y + tile.h - 9, inner.w, 3);
  } else {
    // Room for one bar: that of whatever is scarcer.
    const scarce = cpu[0] / (cpu[1] || 1) > memory[0] / (memory[1] || 1) ? cpu : memory;
    level(pen, ...scarce, x + inner.edge, y + tile.h - 5, inner.w, 2);
  }
  tasks(pen, host.tasks, x + inner.edge, y + inner.top, inner, grid, lit);
  pen.globalAlpha = 1;
}

function tasks(pen, all, x, y, inner, grid, lit) {
  const columns = Math.max(1, Math.floor(inner.w / grid));
  const most = columns * Math.max(1, Math.floor(inner.h / grid));
  const size = grid > 5 ? grid - 2 : grid - 1;
  const alpha = pen.globalAlpha;
  // What does not run comes first, so that it is in sight on a full host too.
  const shown = all.length > most ? [...all].sort((a, b) => ORDER[a.look] - ORDER[b.look]) : all;
  shown.slice(0, most).forEach((task, index) => {
    const left = x + (index % columns) * grid;
    const top = y + Math.floor(index / columns) * grid;
    const calm = task.look === "ok" && !lit ? 0.7 : 1;
    pen.globalAlpha = alpha * (lit && !lit(task) ? 0.15 : calm);
    pen.fillStyle = colors[task.look];
    pen.fillRect(left, top, size, size);
  });
  pen.globalAlpha = alpha;
}

function level(pen, value, whole, x, y, width, height) {
  const part = Math.min(1, (value || 0) / (whole || 1));
  pen.fillStyle = colors.line;
  pen.fillRect(x, y, width, height);
  pen.fillStyle = part > 0.9 ? colors.wait : colors.used;
  pen.fillRect(x, y, width * part, height);
}

function cut(pen, text, width) {
  if (pen.measureText(text).width <= width) return text;
  let short = text;
  while (short.length > 1 && pen.measureText(`${short}…`).width > width) short = short.slice(0, -1);
  return `${short}…`;
}
