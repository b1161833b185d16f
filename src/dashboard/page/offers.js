// What the viewer may do. The managers decide; the page only asks.

import { link } from "./link.js";
import { query } from "./query.js";
import { swarm } from "./store.js";

const RIGHTS_REFRESH_MS = 60_000;
const OFFERS_REFRESH_MS = 15_000;

/**
 * Returns the rights of the viewer's role.
 * @param {import("./query.js").Redraw} changed
 * @returns {{shell: boolean, administer: boolean}}
 */
export function fetchRights(changed) {
  const rights = swarm.writable && query("rights", {}, changed, { refreshMs: RIGHTS_REFRESH_MS }).value;
  return rights || { shell: false, administer: false };
}

/**
 * Returns the names of the changes that would be accepted now; none during an outage. One that the
 * object's state rules out appears as a refusal in the audit log, so callers leave those out.
 * @param {Record<string, object>} changes Requests by name.
 * @param {string} mark Changes whenever the object's state does.
 * @param {import("./query.js").Redraw} changed
 * @returns {Set<string>}
 */
export function fetchOffers(changes, mark, changed) {
  if (!swarm.writable || link.state !== "live") return new Set();
  const { value, error } = query("offers", { changes: Object.values(changes) }, changed, { mark, refreshMs: OFFERS_REFRESH_MS });
  return new Set(Object.keys(changes).filter((_, index) => !error && value?.[index]));
}
