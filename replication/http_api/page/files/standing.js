// How a projection, process manager, receptor or scheduler stands. The overview and the list of them say the same.

import { html, nothing } from "./lit-html.js";
import { counted, duration, pill } from "./parts.js";

export const NAMES = { projection: "Projection", process: "Process manager", receptor: "Receptor", job: "Scheduler", timer: "Timers", workflow: "Workflows" };

/** A projection reports every two seconds, so an event that has waited less than this is no sign of a lag. */
const LAG_SECONDS = 10;

/** Return how many seconds the first unhandled event has waited, by the clock of the server. */
export const waited = (follower, now) => (follower.waiting_since ? Math.max((new Date(now) - new Date(follower.waiting_since)) / 1000, 0) : 0);

export const lags = (follower, now) => waited(follower, now) >= LAG_SECONDS;

export const isOfWorkflows = ({ kind }) => kind === "workflow";

/** Return how many jobs or workflows make no progress for one reason: "retrying", "unknown task", "unknown function" or "overdue". */
export const stalled = (follower, kind) => follower.stall_counts[kind] ?? 0;

export const isStuck = (follower) =>
  follower.parked_count + follower.failing_jobs.length + stalled(follower, "retrying") + stalled(follower, "unknown task")
    + stalled(follower, "unknown function") > 0
  || Boolean(follower.rebuild_error) || follower.stays_disordered;

/** Return its state in a word or two, the most urgent one first. */
export function state(follower, now) {
  if (follower.parked_count) return pill("bad", `${follower.parked_count.toLocaleString()} parked`);
  if (follower.failing_jobs.length) return pill("bad", counted(follower.failing_jobs.length, "failed job"));
  if (stalled(follower, "retrying")) return pill("bad", counted(stalled(follower, "retrying"), isOfWorkflows(follower) ? "retrying workflow" : "retrying job"));
  if (stalled(follower, "unknown function")) return pill("bad", `${counted(stalled(follower, "unknown function"), "workflow")} without a worker`);
  if (stalled(follower, "unknown task")) return pill("bad", `${counted(stalled(follower, "unknown task"), "job")} without a worker`);
  if (follower.rebuild_error) return pill("bad", "Rebuild failed");
  if (follower.disorder) return pill(follower.stays_disordered ? "bad" : "warn", "Wrong order");
  if (follower.unserved) return pill("warn", follower.workers.length ? "Partly running" : "Not running");
  if (stalled(follower, "overdue")) return pill("warn", counted(stalled(follower, "overdue"), "overdue job"));
  return lags(follower, now) ? pill("warn", "Lagging") : pill("good", "Running");
}

export function workers({ workers: found, unserved, partitions }) {
  if (!found.length) return html`<span class="warn">No worker runs it</span>`;
  const hint = found.map((worker) => `process ${worker.process_id} on ${worker.host}`).join("\n");
  return html`<span title=${hint}>${counted(found.length, "worker")}</span>
    ${unserved ? html`<br><span class="warn">No worker runs ${unserved} of ${partitions} partitions</span>` : nothing}`;
}

export function lag(follower, now) {
  if (follower.kind !== "projection") return html`<span class="quiet">not reported</span>`;
  if (!follower.is_lag_known) return html`<span class="quiet">not known yet</span>`;
  if (!follower.waiting_since) return "none";
  return html`<span class=${lags(follower, now) ? "warn" : nothing} title="An event has waited since ${follower.waiting_since}">${duration(waited(follower, now))} behind</span>`;
}

export const named = ({ name, kind, partitions }) =>
  html`<strong>${name}</strong><br><span class="quiet small">${NAMES[kind] ?? kind}${partitions > 1 ? `, ${partitions} partitions` : ""}</span>`;
