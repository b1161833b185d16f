// Lines of the last hour, or of as much as was measured, as SVG: they take their colours from the
// style sheet.

import { h } from "./dom.js";

const POINTS = 60;

function shape(points, top, width, height) {
  const shown = points.slice(-POINTS - 1);
  const at = (value, index) => {
    const x = (index / (shown.length - 1)) * width;
    const y = height - 1 - Math.min(1, value / top) * (height - 2);
    return `${x.toFixed(1)} ${y.toFixed(1)}`;
  };
  const line = shown.map(at).join("L");
  return { line: `M${line}`, area: `M0 ${height}L${line}L${width} ${height}Z` };
}

// A small line without axes, for a row. `top`: the value at the upper edge.
export function spark(points, top, label) {
  if (!points || points.length < 2) return h("span", { class: "spark" });
  const { line, area } = shape(points, top || Math.max(...points) * 1.2 || 1, 120, 24);
  return h("svg", {
    class: "spark", viewBox: "0 0 120 24", preserveAspectRatio: "none", role: "img", "aria-label": label,
  }, h("path", { class: "area", d: area }), h("path", { class: "line", d: line }));
}

// A bar: `used` filled, `held` (reserved) as a shade behind it.
export function bar(used, held, whole, label) {
  const part = (value) => `${Math.min(100, Math.max(0, (value / (whole || 1)) * 100)).toFixed(1)}%`;
  const fill = used === undefined ? held : used;
  const level = fill / (whole || 1) > 0.9 ? " full" : "";
  return h("span", { class: `bar${level}`, role: "img", "aria-label": label, title: label },
    h("i", { class: "held", style: { width: part(held) } }),
    used !== undefined && h("i", { class: "used", style: { width: part(used) } }));
}
