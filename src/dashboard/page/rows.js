// A table of any length: only the rows in sight are in the page. Arrows move the selection,
// Enter opens it.

import { h } from "./dom.js";

const MORE = 8;
const kept = new Map();

function state(name) {
  if (!kept.has(name)) kept.set(name, { top: 0, height: 900, at: -1, sort: null, down: false });
  return kept.get(name);
}

// `columns`: {title, cell(item), by(item) to sort, class}. `height`: of a row, in pixels.
// `changed` renders the page again.
export function rows({ name, items, columns, height = 40, key, open, changed, empty, label }) {
  const my = state(name);
  const column = columns.find((c) => c.title === my.sort);
  if (column) {
    const values = new Map(items.map((item) => [item, column.by(item)]));
    const sign = my.down ? -1 : 1;
    items = [...items].sort((a, b) => sign * compare(values.get(a), values.get(b)));
  }
  my.at = Math.min(my.at, items.length - 1);
  const from = Math.max(0, Math.floor(my.top / height) - MORE);
  const to = Math.min(items.length, Math.ceil((my.top + my.height) / height) + MORE);
  const choose = (at, box) => {
    my.at = Math.max(0, Math.min(items.length - 1, at));
    const y = my.at * height;
    if (y < box.scrollTop) box.scrollTop = y;
    if (y + height > box.scrollTop + box.clientHeight) box.scrollTop = y + height - box.clientHeight;
    changed();
  };
  const keys = (event) => {
    const steps = { ArrowDown: 1, ArrowUp: -1, PageDown: 10, PageUp: -10, Home: -1e9, End: 1e9 };
    if (event.key in steps) choose(my.at + steps[event.key], event.currentTarget);
    else if (event.key === "Enter" && open && items[my.at] && event.target === event.currentTarget) {
      open(items[my.at]);
    } else return;
    event.preventDefault();
  };
  const id = (at) => `${name}-row-${at}`;
  const row = (item, at) => h("div", {
    key: key(item), id: id(at), role: "row", "aria-rowindex": at + 2, "aria-selected": at === my.at ? "true" : "false",
    class: `row${open ? " opens" : ""}${at === my.at ? " chosen" : ""}`,
    style: { transform: `translateY(${at * height}px)`, height: `${height}px` },
    onclick: open && ((event) => event.target.closest("a,button") || open(item)),
  }, columns.map((c) => h("div", { role: "cell", class: c.class || "" }, c.cell(item))));
  const sort = (c) => () => {
    my.down = my.sort === c.title && !my.down;
    my.sort = c.title;
    changed();
  };
  return h("div", { key: name, class: `table ${name}`, role: "table", "aria-label": label, "aria-rowcount": items.length + 1 },
    h("div", { class: "heads", role: "row" }, columns.map((c) => h("div", {
      role: "columnheader", class: c.class || "",
      "aria-sort": my.sort === c.title ? (my.down ? "descending" : "ascending") : "none",
    }, c.by ? h("button", { class: "sort", onclick: sort(c) }, c.title,
      h("i", { "aria-hidden": "true" }, my.sort === c.title ? (my.down ? "↓" : "↑") : "")) : c.title))),
    items.length === 0 ? h("p", { class: "empty" }, empty) : h("div", {
      class: "rows", tabindex: 0, role: "rowgroup", onkeydown: keys,
      "aria-activedescendant": my.at >= from && my.at < to ? id(my.at) : undefined,
      onscroll: (event) => {
        my.top = event.currentTarget.scrollTop;
        changed(true);
      },
      draw: (box) => {
        if (box.clientHeight && Math.abs(box.clientHeight - my.height) > height) {
          my.height = box.clientHeight;
          changed(true);
        }
      },
    }, h("div", { class: "whole", style: { height: `${items.length * height}px` } },
      items.slice(from, to).map((item, index) => row(item, from + index)))));
}

function compare(a, b) {
  if (typeof a === "number" && typeof b === "number") return a - b;
  return String(a).localeCompare(String(b), "en", { numeric: true });
}
