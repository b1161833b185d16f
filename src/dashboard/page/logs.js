// Live log lines of a service or task. A bounded number is kept, and text stays text.

import { h } from "./dom.js";
import { clock, revealControls } from "./format.js";
import { lines } from "./link.js";

const LINES_MAX = 2000;
const TAIL = 200;
const HUES = 12;
const my = { of: "", stop: null, all: [], waiting: [], find: "", stuck: true, error: "", box: null, frame: 0 };

export function leave() {
  my.stop?.abort();
  Object.assign(my, { of: "", stop: null, all: [], waiting: [], error: "" });
}

async function read(of, changed) {
  leave();
  const stop = new AbortController();
  Object.assign(my, { of, stop, stuck: true });
  try {
    for await (const line of lines("logs", { of, tail: TAIL }, stop.signal)) {
      if (my.stop !== stop) return;
      my.waiting.push(line);
      if (my.waiting.length > LINES_MAX) my.waiting.shift();
      my.frame ||= requestAnimationFrame(show);
    }
    if (my.stop === stop) changed((my.error = "The log has ended."));
  } catch (error) {
    if (my.stop === stop) changed((my.error = error.message));
  }
}

export function logs({ of, title, all, changed }) {
  if (my.of !== of) read(of, changed);
  return h("section", { key: "log", class: "log" },
    h("div", { class: "log-top" },
      h("input", {
        type: "search", placeholder: "Filter lines", "aria-label": "Filter lines", value: my.find,
        oninput: (event) => {
          my.find = event.target.value;
          my.box?.replaceChildren();
          my.waiting = my.all.concat(my.waiting);
          my.all = [];
          show();
        },
      }),
      title && h("button", { onclick: all }, `${title} · show all`),
      h("span", { class: "muted", role: "status" }, my.error)),
    h("div", {
      class: "log-lines", own: true, tabindex: 0, role: "log", "aria-label": "Log lines", "aria-live": "off",
      onscroll: ({ currentTarget: box }) => (my.stuck = box.scrollHeight - box.scrollTop - box.clientHeight < 30),
      draw: (box) => {
        if (my.box === box) return;
        my.box = box;
        my.waiting = my.all.concat(my.waiting);
        my.all = [];
        show();
      },
    }));
}

// Adds what has arrived since the last frame.
function show() {
  my.frame = 0;
  if (!my.box) return;
  const find = my.find.toLowerCase();
  const some = document.createDocumentFragment();
  for (const line of my.waiting) {
    if (!find || `${line.task} ${line.text}`.toLowerCase().includes(find)) some.append(row(line));
  }
  my.all = my.all.concat(my.waiting).slice(-LINES_MAX);
  my.waiting = [];
  my.box.append(some);
  while (my.box.childElementCount > LINES_MAX) my.box.firstChild.remove();
  if (my.stuck) my.box.scrollTop = my.box.scrollHeight;
}

function row({ at, task, text, stderr, gap }) {
  const row = document.createElement("div");
  const part = (tag, name, value) => {
    const element = document.createElement(tag);
    element.className = name;
    element.textContent = revealControls(value);
    row.append(element);
  };
  if (stderr) row.className = "stderr";
  if (gap) row.className = "gap";
  part("time", "", at ? clock(at) : "");
  part("b", `hue${hue(task)}`, task);
  // Colours and the like are for terminals.
  part("span", "", text.replace(/\x1b\[[0-9;?]*[ -/]*[@-~]/g, ""));
  return row;
}

// The same task always has the same colour.
function hue(name) {
  let sum = 0;
  for (const letter of name) sum = (sum * 31 + letter.codePointAt(0)) % 9973;
  return sum % HUES;
}
