// The first view: the rate of events, what runs, what lags and what is stuck.

import { html, nothing, svg } from "./lit-html.js";
import { ask } from "./data.js";
import { askFollowers } from "./followers.js";
import { outboxSection, parkedRows } from "./outboxes.js";
import { counted, duration, table, tile } from "./parts.js";
import { mentionOfKeys } from "./records.js";
import { isOfWorkflows, isStuck, lag, lags, named, stalled, state, waited, workers } from "./standing.js";

/** Return a rate in the smallest unit in which it is at least 1. It is that of the last sixth of the period. */
function rateTile({ counts, seconds }) {
  const recent = counts.slice(-counts.length / 6), span = seconds / 6;
  const rate = recent.reduce((sum, count) => sum + count, 0) / span;
  const [unit, length] = rate >= 1 ? ["s", 1] : rate >= 1 / 60 || !rate ? ["min", 60] : ["h", 3600];
  const shown = (rate * length).toLocaleString(undefined, { maximumFractionDigits: rate * length < 10 ? 1 : 0 });
  return tile("Events", html`${shown}<span class="unit"> / ${unit}</span>`, `in the last ${duration(span)}`, "", "#/events");
}

function tiles(activity, found, outboxes, now, page) {
  const idle = found.filter((each) => each.unserved).length, lagging = found.filter((each) => lags(each, now));
  const stuck = found.filter(isStuck).length + page.failedErasures + outboxes.filter((each) => each.parked_count).length;
  const longest = Math.max(...lagging.map((each) => waited(each, now)));
  const unknown = found.filter((each) => each.kind === "projection" && !each.is_lag_known).length;
  const stalledIn = (some, kind) => some.reduce((sum, each) => sum + stalled(each, kind), 0);
  const stalledJobs = (kind) => stalledIn(found.filter((each) => !isOfWorkflows(each)), kind);
  const stalledWorkflows = (kind) => stalledIn(found.filter(isOfWorkflows), kind);
  const reasons = [
    [page.parked, "parked event"],
    [page.parkedWorkflows, "parked workflow"],
    [parkedRows(outboxes), "parked outbox row"],
    [found.flatMap((each) => each.failing_jobs).length, "failed job"],
    [stalledJobs("retrying"), "retrying job"],
    [stalledWorkflows("retrying"), "retrying workflow"],
    [found.filter((each) => each.rebuild_error).length, "failed rebuild"],
    [found.filter((each) => each.stays_disordered).length, "disordered view"],
    [page.failedErasures, "failed erasure"],
  ].filter(([count]) => count).map(([count, noun]) => counted(count, noun));
  if (stalledJobs("unknown task")) reasons.push(`${counted(stalledJobs("unknown task"), "job")} without a worker`);
  if (stalledWorkflows("unknown function")) reasons.push(`${counted(stalledWorkflows("unknown function"), "workflow")} without a worker`);
  if (found.some((each) => each.unchecked_workflows)) reasons.push("still checking workflows");
  if (outboxes.some((each) => each.parked_count === null)) reasons.push("outbox not checked");
  return html`<div class="tiles">
    ${activity.error ? tile("Events", "–", "cannot be counted", "", "#/events") : rateTile(activity)}
    ${tile("Running", html`${found.length - idle}<span class="unit"> of ${found.length}</span>`,
      idle ? `${idle} without a worker` : found.length ? "each has a worker" : "no views or processes", idle && "warn", "#/followers")}
    ${tile("Lagging", lagging.length, lagging.length ? `up to ${duration(longest)} behind` : unknown ? `${unknown} not known yet` : "no projection is behind", lagging.length && "warn", "#/followers")}
    ${tile("Stuck", stuck, reasons.join(", ") || "nothing is parked", stuck && "bad", "#/followers")}
  </div>`;
}

function chart({ counts, seconds, is_complete: isComplete, types, newest, error }, now) {
  if (error) return html`<p class="notice">The events cannot be counted: ${error}</p>`;
  const total = counts.reduce((sum, count) => sum + count, 0), most = Math.max(...counts, 1), step = duration(seconds / counts.length);
  const summary = `${isComplete || !total ? "" : "At least "}${counted(total, "event")} in the last ${seconds === 3600 ? "hour" : duration(seconds)}`;
  return html`<div class="activity">
    <section class="card" aria-label="Rate of events"><h2>${summary}</h2>
      <svg class="bars" viewBox="0 0 ${counts.length * 10} 100" preserveAspectRatio="none" role="img" aria-label="Up to ${counted(total && most, "event")} in ${step}">
        ${counts.map((count, index) => {
          const height = count ? Math.max((100 * count) / most, 3) : 0;
          return svg`<rect x=${index * 10 + 1} width="8" y=${100 - height} height=${height}><title>${counted(count, "event")} in ${step}</title></rect>`;
        })}</svg>
      <p class="axis quiet small"><span>${duration(seconds)} ago</span>
        <span>${total ? `highest: ${most.toLocaleString()} in ${step}` : newest ? `last event ${duration((new Date(now) - new Date(newest)) / 1000)} ago` : "no recent events"}</span><span>now</span></p></section>
    <section class="card" aria-label="Most frequent types"><h2>Most frequent types</h2>
      ${types.length ? html`<ol class="ranking">${types.map(([type, count]) => html`
        <li><a href="#/events?${new URLSearchParams({ type })}" title=${type}>${type}</a><span>${count.toLocaleString()}</span></li>`)}</ol>`
        : html`<p class="quiet">None in this period.</p>`}</section>
  </div>`;
}

export async function overview(page) {
  const [answer, activity, keys, { outboxes }] = await Promise.all([
    askFollowers(page),
    ask("/ui/data/activity", { hide_own: 1 }).catch((error) => ({ error: error.message })), // a damaged event must not hide what is stuck
    mentionOfKeys(),
    ask("/ui/data/outboxes"),
  ]);
  const { followers: found, now } = answer;
  const urgency = (each) => (isStuck(each) ? 0 : each.unserved ? 1 : lags(each, now) || stalled(each, "overdue") ? 2 : 3);
  return html`<h1>Overview</h1>
    ${keys}
    ${tiles(activity, found, outboxes, now, page)}
    ${chart(activity, now)}
    <h2>What reacts to events</h2>
    ${table(
      [
        ["Name", named, "title"],
        ["State", (each) => state(each, now)],
        ["Workers", workers],
        ["Lag", (each) => lag(each, now)],
      ],
      found.toSorted((one, other) => urgency(one) - urgency(other)),
      { empty: "No projection, process manager, receptor or scheduler has used this journal." },
    )}
    ${outboxSection(outboxes)}`;
}
