// Figures and times as people read them.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

export function bytes(count) {
  let unit = 0;
  let value = Math.max(0, count || 0);
  while (value >= 1000 && unit < UNITS.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${short(value)} ${UNITS[unit]}`;
}

// Three significant digits at most.
export function short(value) {
  if (value >= 100 || Number.isInteger(value)) return Math.round(value).toLocaleString("en");
  return value.toFixed(value >= 10 ? 1 : 2).replace(/\.?0+$/, "");
}

export function cpus(count) {
  return count > 0 && count < 0.01 ? "<0.01" : short(count || 0);
}

export function percent(part) {
  return Number.isFinite(part) ? `${Math.round(part * 100)}%` : "";
}

export function plural(count, one, many = `${one}s`) {
  return `${count.toLocaleString("en")} ${count === 1 ? one : many}`;
}

export function span(ms) {
  const s = Math.max(0, Math.floor(ms / 1000));
  if (s < 60) return `${s} s`;
  if (s < 3600) return `${Math.floor(s / 60)} min`;
  if (s < 86400) return `${Math.floor(s / 3600)} h`;
  return plural(Math.floor(s / 86400), "day");
}

export function ago(at, now = Date.now()) {
  if (!at) return "";
  return now - at < 5000 ? "just now" : `${span(now - at)} ago`;
}

export function clock(at) {
  return new Date(at).toLocaleTimeString("en-GB");
}

export function moment(at) {
  return at ? new Date(at).toLocaleString("sv-SE") : "";
}

// Without the digest, which says nothing to people.
export function image(name) {
  return (name || "").replace(/@sha256:[0-9a-f]+$/, "");
}

// Spells out bidirectional control characters, with which a name could reorder the text around it.
export function revealControls(text) {
  return text.replace(/\p{Bidi_Control}/gu, (control) => `<U+${control.charCodeAt(0).toString(16).toUpperCase().padStart(4, "0")}>`);
}

// Orders names so that web.10 follows web.9.
export const natural = new Intl.Collator("en", { numeric: true }).compare;
