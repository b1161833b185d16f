// A shell in a task's container: draws its screen and sends the keys.

import { h } from "./dom.js";
import { call, lines } from "./link.js";
import { Terminal } from "./terminal.js";

const KEYS = {
  Enter: "\r", Backspace: "\x7f", Tab: "\t", Escape: "\x1b", Delete: "\x1b[3~", Insert: "\x1b[2~",
  PageUp: "\x1b[5~", PageDown: "\x1b[6~",
};
const ARROWS = { ArrowUp: "A", ArrowDown: "B", ArrowRight: "C", ArrowLeft: "D", Home: "H", End: "F" };
const my = { task: "", stop: null, id: "", screen: null, box: null, sending: null, queue: [], status: "", frame: 0 };

export function leave() {
  my.stop?.abort();
  Object.assign(my, { task: "", stop: null, id: "", screen: null, box: null, queue: [] });
}

export function shell({ task, name, changed }) {
  if (!task) return h("p", { class: "empty" }, "No task of this service runs.");
  const isNew = my.task !== task.id;
  return h("section", { key: "shell", class: "shell" },
    h("p", { class: "muted", role: "status" }, isNew ? `Connecting to ${name}…` : my.status || `${name}: Esc goes to the shell; leave it with the mouse or Shift+Tab.`),
    h("div", {
      key: task.id, class: "screen", own: true, tabindex: 0, role: "textbox", "aria-multiline": "true", "aria-label": `Shell in ${name}`,
      onkeydown: press, onpaste: paste,
      draw: (box) => {
        if (!isNew || my.task === task.id) return;
        leave();
        my.task = task.id;
        my.box = box;
        run(task.id, changed);
        box.focus();
      },
    }));
}

function size() {
  const line = document.createElement("div");
  const probe = document.createElement("span");
  probe.textContent = "0".repeat(20);
  line.append(probe);
  my.box.append(line);
  const { width } = probe.getBoundingClientRect();
  const { height } = line.getBoundingClientRect();
  line.remove();
  const fit = (space, one, most) => Math.max(2, Math.min(most, Math.floor(space / one)));
  return { columns: fit(my.box.clientWidth - 20, width / 20 || 8, 400), rows: fit(my.box.clientHeight - 16, height || 17, 200) };
}

async function run(task, changed) {
  const stop = (my.stop = new AbortController());
  const { columns, rows } = size();
  const screen = (my.screen = new Terminal(columns, rows, send));
  my.status = "";
  const text = new TextDecoder();
  const fitted = new ResizeObserver(() => {
    const next = size();
    if (next.columns === screen.columns && next.rows === screen.rows) return;
    screen.resize(next.columns, next.rows);
    post({ size: next });
    draw();
  });
  try {
    for await (const part of lines("shell", { task, columns, rows }, stop.signal)) {
      if (part.id) {
        my.id = part.id;
        fitted.observe(my.box);
      }
      if (part.data) screen.write(text.decode(Uint8Array.from(atob(part.data), (c) => c.charCodeAt(0)), { stream: true }));
      if ("exit" in part) changed((my.status = `The shell has ended with ${part.exit}.`));
      if (part.error) changed((my.status = part.error));
      my.frame ||= requestAnimationFrame(draw);
    }
  } catch (error) {
    if (my.stop === stop) changed((my.status = error.message));
  } finally {
    fitted.disconnect();
    if (my.stop === stop) my.id = "";
  }
}

function press(event) {
  const { key, ctrlKey, altKey, metaKey, shiftKey } = event;
  if (metaKey || (key === "Tab" && shiftKey) || (ctrlKey && shiftKey)) return;
  let text = "";
  if (key in ARROWS) text = `\x1b${my.screen?.modes.keys ? "O" : "["}${ARROWS[key]}`;
  else if (key in KEYS) text = KEYS[key];
  else if (ctrlKey && key.length === 1) text = key === " " ? "\0" : String.fromCharCode(key.toUpperCase().charCodeAt(0) & 31);
  else if (key.length === 1) text = key;
  if (!text) return;
  event.preventDefault();
  event.stopPropagation();
  send(altKey ? `\x1b${text}` : text);
}

function paste(event) {
  event.preventDefault();
  const text = event.clipboardData.getData("text").replace(/\r?\n/g, "\r");
  send(my.screen?.modes.paste ? `\x1b[200~${text}\x1b[201~` : text);
}

function send(text) {
  my.queue.push(text);
  my.sending ||= flush().finally(() => (my.sending = null));
}

// One request at a time keeps the keys in order; those typed meanwhile go together.
async function flush() {
  while (my.queue.length && my.id) {
    const input = my.queue.join("");
    my.queue = [];
    await post({ input });
  }
}

function post(body) {
  if (!my.id) return Promise.resolve();
  return call("type", { id: my.id, ...body }).catch(() => {});
}

function draw() {
  my.frame = 0;
  const { screen, box } = my;
  if (!screen || !box) return;
  const isAtEnd = box.scrollHeight - box.scrollTop - box.clientHeight < 40;
  const all = document.createDocumentFragment();
  const first = screen.scrolled.length;
  for (const [index, line] of [...screen.scrolled, ...screen.cells].entries()) {
    all.append(row(line, screen.modes.cursor && index - first === screen.y ? screen.x : -1));
  }
  box.replaceChildren(all);
  if (isAtEnd) box.scrollTop = box.scrollHeight;
}

function row(line, cursor) {
  const row = document.createElement("div");
  let part = null;
  line.forEach((cell, x) => {
    const style = x === cursor ? `${cell.style} cursor` : cell.style;
    if (!part || part.className !== style) {
      part = document.createElement("span");
      part.className = style;
      row.append(part);
    }
    part.textContent += cell.text;
  });
  return row;
}
