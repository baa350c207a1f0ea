// The views of what reacts to events: projections, process managers, receptors and jobs.

import { html, nothing } from "./lit-html.js";
import { ask, change } from "./data.js";
import { outboxSection } from "./outboxes.js";
import { actionButton, counted, eventLink, streamLink, table, time } from "./parts.js";
import { NAMES, isOfWorkflows, lag, named, state, workers } from "./standing.js";
import { stuckWorkflows } from "./stuck_workflows.js";
import { filledLimits } from "./workflow_parts.js";

/** The parked events that the reader has retried. If one is parked and waits for no retry, its retry has failed. */
const retried = new Set();

/** The projections whose rebuild the page has seen requested, and seen succeed. */
const rebuilds = { awaited: new Set(), succeeded: new Set() };

/** A command of a process gets a new position each time that it is parked. */
const keyOf = (parked) => `${parked.first_position} ${parked.follower}`;

/** Return a note if the server has cut a list: it sends at most `limit` rows of one name. */
function cut(names, limit, text) {
  const counts = new Map();
  for (const name of names) counts.set(name, (counts.get(name) ?? 0) + 1);
  return [...counts.values()].some((count) => count >= limit) ? html`<p class="quiet">${text}</p>` : nothing;
}

/** Everything that reacts to events, with what it could not handle. */
export async function followers(page) {
  const retriedBefore = new Set(retried); // the answer may be older than a retry that is requested while it loads
  const [{ head, now, followers: found, erasures }, { outboxes }] = await Promise.all([askFollowers(page), ask("/ui/data/outboxes")]);
  const parked = found.filter((each) => !isOfWorkflows(each)).flatMap((follower) => follower.parked);
  for (const key of retriedBefore) if (!parked.some((each) => keyOf(each) === key)) retried.delete(key);
  return html`<h1>Workers</h1>
    ${unfinishedErasures(erasures)}
    ${parked.length ? html`<h2 class="bad">Parked events</h2>
      <p>These events could not be handled. A projection stands still at its event. Correct the cause first, then retry. Skip
        leaves the event out for ever.</p>
      ${parked.map((each) => parkedEvent(each, page, retriedBefore.has(keyOf(each))))}` : html`<p>No event is parked.</p>`}
    ${page.parked > parked.length ? html`<p>These are ${parked.length} of ${page.parked} parked events. <code>calliope parked</code> lists all.</p>` : nothing}
    ${stuckWorkflows(found.filter(isOfWorkflows), page)}
    ${failingJobs(found.flatMap((follower) => follower.failing_jobs))}
    ${stalledJobs(found.flatMap((follower) => follower.stalled_jobs))}
    <h2>Progress</h2>
    ${table(
      [
        ["Name", named, "title"],
        ["State", (each) => state(each, now)],
        ["Workers", workers],
        ["Lag", (each) => lag(each, now), "short"],
        ["Handled up to", (each) => (each.position === null ? "not saved yet" : `${each.position.toLocaleString()} of ${head.toLocaleString()}`)],
        ["Saved", (each) => time(each.saved)],
        ...(page.about.allow_changes || found.some((each) => each.is_rebuild_requested || each.rebuild_error || each.rebuild_refusal || each.disorder)
          ? [["View", (each) => (each.kind === "projection" ? rebuilding(each, page) : "–")]] : []),
      ],
      found,
      { empty: "No projection, process manager, receptor or scheduler has used this journal." },
    )}
    ${found.some((each) => each.kind !== "projection") ? html`<p class="quiet">Only projections report their lag. The others save the
      position of the last event that concerned them, up to ten minutes later, so a lower number need not be a lag.</p>` : nothing}
    ${outboxSection(outboxes)}`;
}

/** Return what reacts to events. Tell the frame of the page what is parked, how the erasures stand, and which rebuild has ended. */
export async function askFollowers(page) {
  const awaitedBefore = new Set(rebuilds.awaited); // the answer may be older than a rebuild that is requested while it loads
  const answer = await ask("/ui/data/followers");
  page.parkedWorkflows = countParked(answer.followers.filter(isOfWorkflows));
  page.parked = countParked(answer.followers) - page.parkedWorkflows;
  page.filledLimits = filledLimits(answer.followers);
  page.failedErasures = countFailed(answer.erasures);
  page.hasErasingViews = answer.erasures.views.length > 0;
  for (const { name, is_rebuild_requested: isRequested, rebuild_error: error, rebuild_refusal: refusal } of answer.followers.filter((each) => each.kind === "projection")) {
    if (isRequested) rebuilds.awaited.add(name);
    else if (awaitedBefore.has(name) && rebuilds.awaited.delete(name)) {
      if (!refusal && !error) rebuilds.succeeded.add(name);
      page.announce(`The rebuild of ${name} ${refusal ? "was refused. Nothing was changed" : error ? "has failed" : "has finished"}.`);
    }
  }
  return answer;
}

const countParked = (found) => found.reduce((sum, follower) => sum + follower.parked_count, 0);

const countFailed = (erasures) => erasures.views.filter((view) => view.error).length + (erasures.key_error ? 1 : 0);

function unfinishedErasures(erasures) {
  const rows = [
    ...(erasures.key_error ? [{ place: "Key store", error: erasures.key_error }] : []),
    ...erasures.views.map((view) => ({ ...view, place: `View ${view.name}`, state: "Its projection is erasing, or does so when it starts." })),
    ...erasures.replicas.map((replica) => ({ ...replica, place: `Replica ${replica.replica_id}`, state: "It has not confirmed yet." })),
  ];
  if (!rows.length) return nothing;
  return html`<section aria-label="Unfinished erasures"><h2 class=${countFailed(erasures) ? "bad" : nothing}>Unfinished erasures</h2>
    <p>These places may still have data of forgotten people.</p>
    ${table(
      [
        ["Place", (row) => row.place],
        ["Erasures", (row) => row.erasures ?? "–", "number"],
        ["Since", (row) => time(row.since)],
        ["State", (row) => (row.error ? html`<span class="bad">Failed: ${row.error}</span>` : row.state)],
      ],
      rows,
    )}</section>`;
}

function failingJobs(runs) {
  if (!runs.length) return nothing;
  return html`<section aria-label="Failed jobs"><h2 class="bad">Failed jobs</h2>
    <p>The last run of these jobs has failed.</p>
    ${table([["Job", (run) => `${run.scheduler}: ${run.job_id}`], ["Ended", (run) => time(run.ended)], ["Error", (run) => run.error]], runs)}</section>`;
}

const stallText = ({ kind, state: text, error }) =>
  html`<span class=${kind === "overdue" ? "warn" : "bad"}>${text}${error === null ? "" : `, the last with ${error}`}</span>`;

function stalledJobs(stalls) {
  if (!stalls.length) return nothing;
  return html`<section aria-label="Jobs without progress"><h2>Jobs without progress</h2>
    ${table([["Job", (each) => `${each.scheduler}: ${each.job_id}`], ["Due", (each) => time(each.since)], ["State", stallText]], stalls)}</section>`;
}

function rebuilding(projection, page) {
  if (projection.is_rebuild_requested) return "A rebuild is running, or starts with the program.";
  const rebuild = () => confirm(`Build the view of ${projection.name} again from its first event?`)
    && page.act(async () => {
      await change("/ui/data/rebuilds", { projection: projection.name });
      rebuilds.awaited.add(projection.name);
      return `A rebuild of ${projection.name} was requested.`;
    });
  return html`${page.about.allow_changes ? actionButton("Rebuild", rebuild) : nothing}
    ${projection.rebuild_error ? html`<span class="bad">The last rebuild failed: ${projection.rebuild_error}</span>`
      : projection.rebuild_refusal ? html`<span class="quiet">The last rebuild was refused: ${projection.rebuild_refusal}</span>`
      : rebuilds.succeeded.has(projection.name) ? html`<span class="good">Rebuilt</span>` : nothing}
    ${projection.disorder ? html`<span class=${projection.stays_disordered ? "bad" : "warn"}>Wrong order: ${projection.disorder}.</span>` : nothing}`;
}

function parkedEvent(parked, page, wasRetried) {
  const decide = (skip) => page.act(async () => {
    await change("/ui/data/parked", { follower: parked.follower, position: parked.position, skip });
    if (skip) return `The event at position ${parked.position} is skipped.`;
    retried.add(keyOf(parked));
    return `A retry of the event at position ${parked.position} was requested.`;
  });
  const [kind, ...name] = parked.follower.split(":");
  const isCommand = ["calliope.process.command-parked", "calliope.receptor.parked"].includes(parked.event_type);
  const what = isCommand ? "deliver a command, parked" : `handle ${parked.event_type || "a damaged event"}`;
  const subject = html`<strong>${NAMES[kind] ?? kind} ${name.join(":")}</strong> could not ${what} at position
      ${eventLink(parked.position)} in ${streamLink(parked.stream_id)}`;
  const skipQuestion = `Let ${name.join(":")} leave out the event at position ${parked.position} for ever?`;
  return html`<section class="notice" aria-label="Parked event ${parked.position}">
    <p>${subject}${parked.attempts ? ` after ${counted(parked.attempts, "attempt")}` : ""}.</p>
    <pre class="reason">${parked.error}</pre>
    ${wasRetried && !parked.is_retried ? html`<p><strong>The retry failed too.</strong></p>` : nothing}
    ${parked.is_retried ? html`<p>It is being retried. If no program runs this ${NAMES[kind]?.toLowerCase()}, the next start retries it.</p>` : nothing}
    ${parked.is_under_way ? nothing : page.about.allow_changes
      ? html`<p>${actionButton("Retry", () => decide(false), "primary")}
          ${actionButton("Skip", () => confirm(skipQuestion) && decide(true))}</p>`
      : html`<p class="quiet">This page is read-only. To retry or skip events here, start it with --allow-changes; if it
          asks for a token, choose Change token and enter a token of the level manage. Or use
          <code>calliope retry</code> and <code>calliope skip</code>.</p>`}
    ${parked.traceback ? html`<details><summary>Traceback</summary><pre>${parked.traceback}</pre></details>` : nothing}
  </section>`;
}

/** Return how many runs of a job have failed, with the last error. The runs of Run now count too. */
function failures({ failed, error, extra_runs: extra }) {
  const last = error && extra.error ? `the last scheduled run with ${error}, the last extra run with ${extra.error}` : `the last with ${error ?? extra.error}`;
  return failed + extra.failed ? html`<span class="bad">${failed + extra.failed}, ${last}</span>` : 0;
}

function nextRun({ stall, running, problem, next_run: next }) {
  if (stall) return html`${stallText(stall)}<br><span class="quiet small">due ${time(stall.since)}</span>`;
  return running ? html`runs since ${time(running)}` : problem ? html`<span class="bad">${problem}</span>` : time(next);
}

/** All jobs that run or will run, their latest runs, and the timers. */
export async function jobs(page) {
  const [{ jobs: found, runs, timers, limit }, all] = await Promise.all([ask("/ui/data/jobs"), ask("/ui/data/followers")]);
  const waiting = new Set([...found.map((job) => `job:${job.scheduler}`), ...timers.map((timer) => `timer:${timer.name}`)]);
  const idle = all.followers.filter((each) => each.unserved && waiting.has(`${each.kind}:${each.name}`));
  const start = (job) => page.act(async () => {
    await change("/ui/data/jobs", { scheduler: job.scheduler, job_id: job.job_id });
    return `An additional run of ${job.job_id} is scheduled. Its result will appear under Latest runs.`;
  });
  return html`<h1>Jobs</h1>
    ${idle.map(({ kind, name }) => html`<p class="notice mild">No worker runs the ${kind === "job" ? "scheduler" : "timers"} <strong>${name}</strong>,
      so ${kind === "job" ? "its jobs do not start" : "they do not fire"}.</p>`)}
    ${table(
      [
        ["Job", (job) => html`<strong>${job.job_id}</strong><br><span class="quiet small">${job.scheduler}: ${job.task}</span>`, "title"],
        ["Schedule", (job) => job.schedule],
        ["Next run", nextRun],
        ["Succeeded", (job) => job.succeeded + job.extra_runs.succeeded],
        ["Failed", failures],
        ...(page.about.allow_changes ? [["", (job) => actionButton("Run now", () => start(job))]] : []),
      ],
      found,
      { empty: "No job runs or will run." },
    )}
    ${cut(found.map((job) => job.scheduler), limit, `At most ${limit} jobs of each scheduler are shown. calliope jobs lists all.`)}
    <section aria-label="Latest runs"><h2>Latest runs</h2>
      ${table(
        [
          ["Ended", (run) => time(run.ended)],
          ["Job", (run) => `${run.scheduler}: ${run.job_id}`],
          ["Result", (run) => (run.error === null ? "succeeded" : html`<span class="bad">failed with ${run.error}</span>`)],
        ],
        runs,
        { empty: "No run has ended yet." },
      )}</section>
    <section aria-label="Timers"><h2>Timers</h2>
      ${table([["Timer", (timer) => `${timer.name}: ${timer.timer_id}`], ["Due", (timer) => time(timer.due)]], timers, { empty: "No timer is set." })}
      ${cut(timers.map((timer) => timer.name), limit, `At most ${limit} timers of each set are shown. calliope jobs --show timers lists all.`)}</section>`;
}
