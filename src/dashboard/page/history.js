// A service's past tasks, and a job's runs.

import { h } from "./dom.js";
import { image, moment, plural, span } from "./format.js";
import { query } from "./query.js";
import { taskName } from "./store.js";
import { renderAge, renderAnswer, renderLink, renderState, renderTable } from "./widgets.js";

/**
 * @typedef {{node: string, state: string, ended: number, error: string, exit: number | null, image: string}} PastTask
 * @typedef {{number: number, scheduled: boolean, started: number, ended: number, succeeded: boolean, completed: number, failed: number}} Run
 * @typedef {{tasks: PastTask[], ended: number, runs: Run[], next: number, missed: number, skipped: number}} History
 * @typedef {{id: string, count: object, lastRun: string}} Service
 * @typedef {import("./query.js").Redraw} Redraw
 */

/** @type {(service: Service, changed: Redraw) => import("./query.js").Answer<History>} */
const fetchHistory = ({ id, count, lastRun }, changed) => query("history", { of: id }, changed, { mark: JSON.stringify([count, lastRun]) });

/** @param {Service} service @param {Redraw} changed */
export function renderPastTasks(service, changed) {
  return renderAnswer(fetchHistory(service, changed), ({ tasks, ended }) => [
    ended > tasks.length && h("p", { class: "muted" }, `The newest ${tasks.length} of ${ended} tasks.`),
    renderTable({
      label: "Past tasks", items: tasks, changed, empty: "No task has ended.",
      columns: {
        Task: (task) => h("span", { class: "name" }, taskName(task)),
        State: (task) => renderState(["complete", "shutdown"].includes(task.state) ? "gone" : "fail", task.state),
        Ended: (task) => renderAge(task.ended),
        Host: (task) => renderLink("hosts", task.node, task.node.slice(0, 12)),
        Image: (task) => image(task.image),
        "Exit code": (task) => task.exit,
        Error: (task) => task.error,
      },
    }),
  ]);
}

/** @param {Service} service @param {Redraw} changed */
export function renderRuns(service, changed) {
  return renderAnswer(fetchHistory(service, changed), ({ runs, next, missed, skipped }) => [
    h("p", { class: "facts" },
      next > 0 && h("span", {}, `Next run at ${moment(next)}`),
      missed > 0 && h("span", {}, `${plural(missed, "run")} missed`),
      skipped > 0 && h("span", {}, `${plural(skipped, "run")} skipped because the previous one was still running`)),
    renderTable({
      label: "Runs", items: runs, changed, empty: "This job has not run yet.",
      columns: {
        Run: (run) => h("span", { class: "name" }, `#${run.number}`),
        Result: (run) => (!run.ended ? renderState("busy", "running") : run.succeeded ? renderState("ok", "succeeded") : renderState("fail", "failed")),
        Started: (run) => h("time", {}, moment(run.started)),
        Duration: (run) => span((run.ended || Date.now()) - run.started),
        Trigger: (run) => (run.scheduled ? "schedule" : "manual"),
        Tasks: (run) => `${run.completed} completed${run.failed ? `, ${run.failed} failed` : ""}`,
      },
    }),
  ]);
}
