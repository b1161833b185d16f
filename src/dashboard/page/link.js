// The connection to the command that serves this page.

import { take } from "./store.js";

// `state`: connecting, live, stale (the swarm cannot be read) or lost (the command does not answer).
// `cause`: of an outage, see outage.js. `liveAt`: when the state was last known to be current.
export const link = { state: "connecting", cause: "", message: "", liveAt: 0 };

// Exchanges the token in the address for a cookie, so that it does not stay in the history.
export async function enter() {
  const token = new URLSearchParams(location.hash.slice(1)).get("token");
  if (!token) return;
  await call("enter", { token });
  history.replaceState(null, "", location.pathname + location.search + "#/");
}

// Requests that change nothing.
const READS = ["audit", "explain", "files", "history", "load", "networks", "offers", "plan", "revisions", "rights", "series", "volumes"];

// Sends a request; throws an Error whose `hint` says what to do next.
export async function call(what, body) {
  const answer = await reach(what, {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify(body),
  });
  const value = await answer.json().catch(() => ({}));
  if (!answer.ok) fail(value.message || `the answer was ${answer.status}`, value.hint);
  return value;
}

// Browsers give up requests when a network interface comes or goes, as containers' do on this host. Reads
// are repeated.
async function reach(what, options) {
  for (let left = READS.includes(what) ? 3 : 0; ; left -= 1) {
    try {
      return await fetch(`/api/${what}`, options);
    } catch {
      if (left === 0) fail("skep dashboard does not answer", "it may have ended: start it again");
      await new Promise((resolve) => setTimeout(resolve, 200));
    }
  }
}

function fail(message, hint) {
  throw Object.assign(new Error(message), { hint: hint || "" });
}

// Sends a request whose answer goes on until `signal` is aborted; yields its JSON values, one a line.
export async function* lines(what, body, signal) {
  const answer = await fetch(`/api/${what}`, {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify(body),
    signal,
  });
  if (!answer.ok) {
    const value = await answer.json().catch(() => ({}));
    fail(value.message || `the answer was ${answer.status}`, value.hint);
  }
  const reader = answer.body.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    const parts = (rest + value).split("\n");
    rest = parts.pop();
    for (const part of parts) if (part) yield JSON.parse(part);
  }
}

// The server sends a status more than once a second. Silence is counted in ticks, not by the clock,
// so that a page that was busy or asleep reads its waiting messages first.
const TICK_MS = 250;
const LOST_TICKS = 9;
const REOPEN_TICKS = 120;
const RETRY_MS = 500;

// Follows the swarm while the page is visible: a browser allows few connections per server, and
// hidden pages would hold them all.
export function follow(changed) {
  let source = null;
  let silentTicks = 0;
  let hasSnapshot = false;
  let outage = null;
  const set = (state, cause = "", message = "") => {
    if (link.state === state && link.cause === cause && link.message === message) return;
    Object.assign(link, { state, cause, message });
    changed();
  };
  const receive = (kind, message) => {
    silentTicks = 0;
    if (kind === "status") {
      outage = message.outage;
    } else {
      take(kind, message);
      hasSnapshot ||= kind === "snapshot";
      changed();
    }
    if (outage) set("stale", outage.cause, outage.message);
    else set(hasSnapshot ? "live" : "connecting");
    if (link.state === "live") link.liveAt = Date.now();
  };
  const open = () => {
    if (source || document.hidden) return;
    [hasSnapshot, outage] = [false, null];
    source = new EventSource("/api/stream");
    for (const kind of ["snapshot", "delta", "load", "status"]) {
      source.addEventListener(kind, (event) => receive(kind, JSON.parse(event.data)));
    }
    source.onerror = () => {
      close();
      setTimeout(open, RETRY_MS);
    };
  };
  // One broken stream is no outage yet: the silence that follows it decides.
  const close = () => {
    source?.close();
    source = null;
    if (link.state === "live") set("connecting");
  };
  setInterval(() => {
    silentTicks = document.hidden ? 0 : silentTicks + 1;
    if (silentTicks >= LOST_TICKS) set("lost", "page");
    if (silentTicks === 0 || silentTicks % REOPEN_TICKS !== 0) return;
    close();
    open();
  }, TICK_MS);
  document.addEventListener("visibilitychange", () => (document.hidden ? close() : open()));
  open();
}
