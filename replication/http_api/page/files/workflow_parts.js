// What the views say of a workflow. They all use these parts, so that a workflow has one state on every page.

import { html, nothing } from "./lit-html.js";
import { change } from "./data.js";
import { actionButton, address, pill, time } from "./parts.js";

export const STATES = {
  parked: ["bad", "Parked"], running: ["plain", "Running"], waiting: ["plain", "Waiting"], succeeded: ["good", "Succeeded"],
  failed: ["warn", "Failed"], cancelled: ["plain", "Cancelled"], erased: ["plain", "Erased"],
};

/** The labels of a workflow until a worker has carried out a request. */
const REQUESTED = { retrying: ["warn", "Retrying"], cancelling: ["warn", "Cancelling"], skipping: ["warn", "Skipping"] };

export const labelOf = ({ label }) => pill(...(STATES[label] ?? REQUESTED[label]));

export const reasonOf = ({ reason, stall }) => html`<span class=${stall ? "bad" : "quiet"}>${reason}</span>`;

export const workflowLink = (name, id) => html`<a href=${address("workflow", { name, id })}>${id}</a>`;

export const errorText = (error) => (error ? html`<span class="bad">${error}</span>` : "–");

/** Return the columns of a table of workflows. The name is shown for those that have another one than `name`. */
export const workflowColumns = (name) => [
  ["Workflow", (each) => html`${workflowLink(each.name, each.id)}<br><span class="quiet small">${each.name === name ? "" : `${each.name}: `}${each.function}</span>`, "title"],
  ["State", (each) => html`${labelOf(each)}<br><span class="small">${reasonOf(each)}</span>`],
  ["Started", (each) => time(each.started)],
  ["Due", (each) => time(each.due)],
  ["Error", (each) => errorText(each.error)],
];

/** Return the requests that the state of a workflow allows. The server checks them again. */
export function requestsFor({ state, label, stall, has_begun: hasBegun }) {
  if (!["running", "waiting", "parked"].includes(state) || label === "skipping") return [];
  if (label === "parked") return ["retry", "cancel", "skip"];
  if (stall === "unknown function") return !hasBegun ? ["cancel"] : label === "cancelling" ? ["skip"] : ["cancel", "skip"];
  return label === "cancelling" ? [] : ["cancel"];
}

const BUTTONS = {
  retry: ["Retry"],
  cancel: ["Cancel", (id) => `Cancel the workflow ${id}?`],
  skip: ["Skip", (id) => `End the workflow ${id} as failed, without running any more of its code?`],
};

/** Return a button for each request. `onRequested` gets the request when the server has stored it. */
export function requestButtons(workflow, requests, page, onRequested = () => {}) {
  if (!requests.length) return nothing;
  if (!page.about.allow_changes) {
    return html`<p class="quiet">This page is read-only. To ${requests.join(" or ")} here, it needs --allow-changes, and a token of
      the level manage if it asks for one. Or use <code>calliope workflows</code>.</p>`;
  }
  const { name, id } = workflow;
  const send = (what) => page.act(async () => {
    const { outcome } = await change("/ui/data/workflow", { name, id, what });
    onRequested(what);
    return `The workflow ${id} ${outcome}.`;
  });
  return html`<p>${requests.map((what) => {
    const [title, question] = BUTTONS[what];
    return html`${actionButton(title, () => (!question || confirm(question(id))) && send(what), what === "retry" ? "primary" : "")} `;
  })}</p>`;
}

/** Return a notice for each limit that parked workflows fill. `found` are the followers. */
export const filledLimits = (found) => found.flatMap((each) => each.filled_limits ?? []).map((text) => html`<p class="notice">${text}</p>`);
