// Asks before anything changes, and shows the plan: what would happen to which task.

import { h, render } from "./dom.js";
import { bytes, plural } from "./format.js";
import { call } from "./link.js";

const WORDS = { create: "new", replace: "replaced", stop: "stopped", move: "moved", keep: "unchanged" };
const SHOWN_MAX = 60;

function open(view) {
  const dialog = document.createElement("dialog");
  document.body.append(dialog);
  const close = () => dialog.close();
  dialog.addEventListener("close", () => dialog.remove());
  dialog.addEventListener("click", (event) => event.target === dialog && close());
  const draw = () => render(dialog, view(draw, close));
  draw();
  dialog.showModal();
  return draw;
}

function frame({ title, button, busy, error, ready, submit, close }, ...content) {
  return h("form", {
    method: "dialog",
    onsubmit: (event) => {
      event.preventDefault();
      if (ready && !busy) submit();
    },
  }, h("h2", {}, title), ...content,
  h("p", { class: "error", role: "alert" }, error && [error.message, error.hint && h("span", {}, error.hint)]),
  h("div", { class: "buttons" }, h("button", { type: "button", onclick: close }, "Cancel"),
    h("button", { type: "submit", class: "main", disabled: !ready || busy }, busy ? "…" : button)));
}

// Asks about what is no change of one service. `drain`: the request whose volumes are listed first.
export function confirm({ title, text, list, button, act, drain }) {
  const my = { busy: false, error: null, ready: !drain, volumes: [] };
  const redraw = open((draw, close) => frame({
    title, button, close, ...my,
    submit: async () => {
      draw(Object.assign(my, { busy: true, error: null }));
      try {
        await act();
        close();
      } catch (error) {
        draw(Object.assign(my, { busy: false, error }));
      }
    },
  }, h("p", {}, text), list?.length > 0 && h("ul", { class: "plan" },
    list.slice(0, SHOWN_MAX).map((name) => h("li", {}, name)),
    list.length > SHOWN_MAX && h("li", { class: "muted" }, `and ${list.length - SHOWN_MAX} more`)),
  h("div", { "aria-live": "polite" }, my.ready ? plannedVolumes(my.volumes) : h("p", { class: "muted" }, "Measuring volumes…"))));
  if (!drain) return;
  call("plan", drain)
    .then(({ volumes }) => ({ volumes }), (error) => ({ error }))
    .then((answer) => redraw(Object.assign(my, answer, { ready: true })));
}

function plannedVolumes(volumes) {
  if (!volumes.length) return null;
  const moving = volumes.filter((volume) => volume.to);
  const size = bytes(moving.reduce((sum, volume) => sum + (volume.size ?? 0), 0));
  const total = moving.some((volume) => volume.size === null) ? `at least ${size}` : size;
  return [
    h("p", {}, moving.length ? `${plural(moving.length, "volume")} will move (${total}). Tasks keep running until their volumes are copied.` : "No volume will move."),
    h("ul", { class: "plan volumes" }, volumes.slice(0, SHOWN_MAX).map((volume) => h("li", {},
      h("span", { class: `act ${volume.to ? "move" : "stop"}` }, volume.to ? "moves" : "stays"), h("strong", {}, volume.name),
      h("span", { class: "muted" }, `${volume.size === null ? "size unknown" : bytes(volume.size)}${volume.to ? ` → ${volume.to}` : `: ${volume.reason}`}`))),
    volumes.length > SHOWN_MAX && h("li", { class: "muted" }, `and ${volumes.length - SHOWN_MAX} more`)),
  ];
}

// Shows what a change of a service would do, and does it. `number`: a field of `body` to choose.
export function change({ title, text, body, button, number }) {
  const my = { plan: null, error: null, busy: false, asked: 0, timer: 0 };
  const ask = async () => {
    const turn = ++my.asked;
    try {
      const plan = await call("plan", body);
      if (turn === my.asked) Object.assign(my, { plan, error: null });
    } catch (error) {
      if (turn === my.asked) Object.assign(my, { plan: null, error });
    }
    draw();
  };
  const choose = (value) => {
    body = { ...body, [number]: Math.max(0, Math.round(Number(value)) || 0) };
    my.asked += 1;
    my.plan = null;
    clearTimeout(my.timer);
    my.timer = setTimeout(ask, 200);
    draw();
  };
  const draw = open((draw, close) => frame({
    title, button: number ? `${button} to ${body[number]}` : button, close, ready: my.plan !== null, busy: my.busy, error: my.error,
    submit: async () => {
      draw(Object.assign(my, { busy: true, error: null }));
      try {
        await call("do", { ...body, version: my.plan.version });
        close();
      } catch (error) {
        draw(Object.assign(my, { busy: false, error }));
      }
    },
  },
  text && h("p", {}, text),
  number && h("div", { class: "stepper" },
    h("button", { type: "button", "aria-label": "One less", onclick: () => choose(body[number] - 1) }, "−"),
    h("input", { type: "number", min: 0, "aria-label": number, autofocus: true, value: body[number], oninput: (event) => choose(event.target.value) }),
    h("button", { type: "button", "aria-label": "One more", onclick: () => choose(body[number] + 1) }, "+")),
  h("div", { class: "plan-box", "aria-live": "polite" }, my.plan ? plan(my.plan) : !my.error && h("p", { class: "muted" }, "Planning…"))));
  ask();
}

function plan({ tasks, verdicts, unplaced, warnings, rolling, fields }) {
  const changes = tasks.filter((task) => task.action !== "keep");
  const counts = {};
  for (const task of tasks) counts[task.action] = (counts[task.action] || 0) + 1;
  const total = Object.keys(WORDS).filter((action) => counts[action]).map((action) => `${counts[action]} ${WORDS[action]}`);
  return [
    h("p", {}, changes.length || fields.length ? total.join(", ") || "No task changes." : "Nothing would change.", rolling && " One after the other, as the service's updates do."),
    unplaced > 0 && h("p", { class: "warning" }, `${plural(unplaced, "task")} would wait for a node: ${verdicts.join("; ")}`),
    warnings.map((warning) => h("p", { class: "warning" }, warning)),
    h("ul", { class: "plan" }, changes.slice(0, SHOWN_MAX).map((task) => h("li", {},
      h("span", { class: `act ${task.action}` }, WORDS[task.action]), h("strong", {}, task.name),
      h("span", { class: "muted" }, where(task)))),
    changes.length > SHOWN_MAX && h("li", { class: "muted" }, `and ${changes.length - SHOWN_MAX} more`)),
  ];
}

function where({ action, from, to, reason }) {
  if (action === "stop") return `on ${from}`;
  if (!to) return reason || "no node yet";
  return from && from !== to ? `${from} → ${to}` : `on ${to}`;
}
