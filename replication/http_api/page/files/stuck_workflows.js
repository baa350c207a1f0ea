// The workflows that need an operator, for the view of workers: the parked ones, and those without progress.

import { html, nothing } from "./lit-html.js";
import { counted, table } from "./parts.js";
import { filledLimits, labelOf, reasonOf, requestButtons, requestsFor, workflowColumns, workflowLink } from "./workflow_parts.js";

/**
 * The cards about which the reader has decided, by stream. Each stays until the reader leaves the view: otherwise the
 * buttons of the next workflow would move under the pointer.
 */
const decided = new Map();
addEventListener("hashchange", () => decided.clear());

function card(parked, page, isGone) {
  const { workflow } = parked, { name, id } = workflow, decision = decided.get(parked.stream_id);
  const isParked = !isGone && workflow.label === "parked";
  const requests = isParked ? requestsFor(workflow) : [];
  const state = isGone ? "It is no longer parked." : html`${labelOf(workflow)} ${reasonOf(workflow)}
    ${isParked && decision?.what === "retry" && decision.parked.position !== parked.position ? html`<strong>The retry failed too.</strong>` : nothing}`;
  return html`<section class="notice ${isParked ? "" : "mild"} workflow" aria-label="Parked workflow ${id}">
    <p><strong>Workflow ${workflowLink(name, id)}</strong> of ${name} was parked after ${counted(parked.attempts, "attempt")}.</p>
    <pre class="reason">${parked.error}</pre>
    <p>${state}</p>
    <div class="requests">${requestButtons(workflow, requests, page, (what) => decided.set(parked.stream_id, { parked, what }))}</div>
    ${parked.traceback ? html`<details><summary>Traceback</summary><pre>${parked.traceback}</pre></details>` : nothing}
  </section>`;
}

function parkedSection(found, page) {
  const listed = found.flatMap((each) => each.parked);
  const gone = [...decided.values()].map((each) => each.parked).filter((each) => !listed.some((other) => other.stream_id === each.stream_id));
  const cards = [...listed, ...gone].toSorted((one, other) => one.first_position - other.first_position);
  if (!cards.length) return nothing;
  const more = page.parkedWorkflows - listed.filter((each) => each.workflow.label === "parked").length;
  return html`<h2 class="bad">Parked workflows</h2>
    <p>Correct the cause first, then retry. Cancel lets a workflow compensate. Skip ends it as failed, and runs none of its code.</p>
    ${cards.map((each) => card(each, page, gone.includes(each)))}
    ${more > 0 ? html`<p>${more.toLocaleString()} more are parked. <code>calliope workflows</code> lists all, and retries many at once.</p>` : nothing}`;
}

function stalledSection(found, carded) {
  const all = found.flatMap((each) => each.stalled_workflows ?? []);
  const stalled = all.filter(({ name, id, stall }) => stall !== "retrying" || !carded.some((each) => each.name === name && each.id === id));
  const more = found.flatMap((each) => Object.values(each.stall_counts)).reduce((sum, count) => sum + count, 0) - all.length;
  const unchecked = found.reduce((sum, each) => sum + (each.unchecked_workflows ?? 0), 0);
  return html`${stalled.length ? html`<section aria-label="Workflows without progress"><h2>Workflows without progress</h2>
      ${table(workflowColumns(), stalled)}${more > 0 ? html`<p class="quiet">${more.toLocaleString()} more are not shown.</p>` : nothing}</section>` : nothing}
    ${unchecked ? html`<p class="quiet">The page is still checking ${counted(unchecked, "open workflow")}.</p>` : nothing}`;
}

/** Return the sections for some followers of the kind "workflow". */
export function stuckWorkflows(found, page) {
  const carded = found.flatMap((each) => each.parked.map((parked) => parked.workflow));
  return html`${parkedSection(found, page)}${filledLimits(found)}${stalledSection(found, carded)}`;
}
