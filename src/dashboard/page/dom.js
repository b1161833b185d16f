// A small renderer: views return plain descriptions of elements, and `render` changes the page
// only where they differ. Text always becomes a text node, so nothing that users named is ever
// parsed as markup.

import { revealControls } from "./format.js";

const SVG = "http://www.w3.org/2000/svg";
const SVG_TAGS = new Set(["svg", "path", "line", "rect", "circle", "g", "title"]);

// Describes an element. `props`: attributes; `key` identifies a child in a list that changes;
// `on…` are event handlers; `style` is an object; `draw` is called with the element after each
// render; `own` leaves the children to the caller.
export function h(tag, props, ...children) {
  return { tag, props: props || {}, key: props?.key, children: children.flat(Infinity).filter(isShown) };
}

function isShown(child) {
  return child !== null && child !== undefined && child !== false && child !== true && child !== "";
}

// What draws itself does so when all elements are in their places, and have their sizes.
let drawn = [];

export function render(parent, ...descriptions) {
  place(parent, descriptions.flat(Infinity).filter(isShown));
  const all = drawn;
  drawn = [];
  for (const [draw, node] of all) draw(node);
}

function place(parent, wanted) {
  const keyed = new Map();
  const plain = [];
  for (const node of parent.childNodes) {
    if (node.vKey === undefined) plain.push(node);
    else keyed.set(node.vKey, node);
  }
  let next = 0;
  const nodes = wanted.map((child) => {
    const old = child.key === undefined ? plain[next++] : keyed.get(child.key);
    return update(old, child, parent);
  });
  const kept = new Set(nodes);
  for (const node of [...parent.childNodes]) if (!kept.has(node)) node.remove();
  let at = parent.firstChild;
  for (const node of nodes) {
    if (node === at) at = at.nextSibling;
    else parent.insertBefore(node, at);
  }
  wanted.forEach((child, index) => child.props?.draw && drawn.push([child.props.draw, nodes[index]]));
}

function update(old, wanted, parent) {
  if (typeof wanted !== "object") {
    const text = revealControls(String(wanted));
    if (old?.nodeType !== Node.TEXT_NODE) return document.createTextNode(text);
    if (old.data !== text) old.data = text;
    return old;
  }
  const isSvg = SVG_TAGS.has(wanted.tag) && (wanted.tag === "svg" || parent.namespaceURI === SVG);
  let node = old;
  if (!node || node.vTag !== wanted.tag) {
    node = isSvg ? document.createElementNS(SVG, wanted.tag) : document.createElement(wanted.tag);
    node.vTag = wanted.tag;
    node.vProps = {};
    if (wanted.key !== undefined) node.vKey = wanted.key;
  }
  const before = node.vProps;
  for (const name in before) if (!(name in wanted.props)) set(node, name, undefined, before[name]);
  for (const name in wanted.props) {
    if (wanted.props[name] !== before[name]) set(node, name, wanted.props[name], before[name]);
  }
  node.vProps = wanted.props;
  if (!wanted.props.own) place(node, wanted.children);
  return node;
}

function set(node, name, value, before) {
  if (name === "key" || name === "draw" || name === "own") return;
  if (name.startsWith("on")) {
    node[name.toLowerCase()] = value || null;
  } else if (name === "style") {
    for (const key in before || {}) if (!value || !(key in value)) node.style.removeProperty(key);
    for (const key in value || {}) {
      if (value[key] !== before?.[key]) node.style.setProperty(key, value[key]);
    }
  } else if (name === "value") {
    if (node.value !== String(value ?? "")) node.value = value ?? "";
  } else if (name === "checked" || name === "disabled" || name === "selected") {
    node[name] = Boolean(value);
  } else if (value === undefined || value === null || value === false) {
    node.removeAttribute(name);
  } else {
    node.setAttribute(name, value === true ? "" : revealControls(String(value)));
  }
}
