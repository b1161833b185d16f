// The banner above every view while the swarm's state is not known.

import { h } from "./dom.js";
import { clock } from "./format.js";
import { link } from "./link.js";
import { swarm } from "./store.js";

/** Title and advice for each cause. @type {Record<string, [string, string]>} */
const CAUSES = {
  quorum: ["No quorum", "This manager cannot reach a majority of the managers: they are down, or it is cut off from them. Without a majority, nothing can be changed or rescheduled."],
  connection: ["No connection to a manager", "The swarm may still be running. Check the network and the manager's daemon."],
  error: ["Cannot read the swarm's state", ""],
  page: ["No connection to skep dashboard", "If the command has ended, start it again and open the address that it prints."],
};

/** Returns the title of the present outage; empty if there is none. */
export function describeOutage() {
  return CAUSES[link.cause]?.[0] ?? "";
}

export function renderOutageBanner() {
  if (!link.cause) return null;
  const [title, advice] = CAUSES[link.cause];
  return h("div", { key: "outage", class: "outage", role: "alert" },
    h("strong", {}, title),
    h("span", {}, advice),
    link.message && h("span", {}, link.message),
    swarm.ready && h("span", { class: "last-known" }, "Below is the last known state", link.liveAt > 0 && `, from about ${clock(link.liveAt)}`, "."));
}
