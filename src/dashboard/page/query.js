// Reads what the stream does not carry, for as long as a view asks for it.

import { call, link } from "./link.js";

/** @typedef {() => void} Redraw */
/** @typedef {Error & {hint?: string}} CallError */
/**
 * @template T
 * @typedef {{value: T | null, error: CallError | null}} Answer
 */
/** @typedef {Answer<any> & {request: string, mark: string, at: number, isPending: boolean}} Entry */

const REFRESH_MS = 4000;
const UNAVAILABLE = { value: null, error: new Error("Not available during the outage") };
/** The newest request of each kind. @type {Map<string, Entry>} */
const entries = new Map();

/**
 * Returns the last answer to a request, and asks again once that is old or `mark` has changed.
 * @param {string} name
 * @param {object} body
 * @param {Redraw} changed
 * @param {{mark?: string, refreshMs?: number, needsQuorum?: boolean}} [options]
 * @returns {Answer<any>}
 */
export function query(name, body, changed, { mark = "", refreshMs = REFRESH_MS, needsQuorum = true } = {}) {
  const request = JSON.stringify(body);
  const known = entries.get(name);
  const entry = known?.request === request ? known : { request, mark, at: -Infinity, isPending: false, value: null, error: null };
  entries.set(name, entry);
  // Unanswered requests would use up the few connections that a browser allows.
  if (link.cause && (needsQuorum || link.cause !== "quorum")) return entry.value ? entry : UNAVAILABLE;
  const isOld = performance.now() - entry.at >= (entry.error ? REFRESH_MS : refreshMs);
  if (!entry.isPending && (isOld || entry.mark !== mark)) {
    Object.assign(entry, { isPending: true, mark });
    call(name, body)
      .then((value) => ({ value, error: null }), (error) => ({ error }))
      .then((answer) => {
        Object.assign(entry, answer, { isPending: false, at: performance.now() });
        changed();
      });
  }
  return entry;
}

/** Drops the answers that belong to a view, so that no later visit starts from old ones. */
export function forgetAnswers() {
  for (const name of entries.keys()) if (name !== "rights") entries.delete(name);
}
