// The views of processes: all of them by state, and the timeline of one.

import { html, nothing } from "./lit-html.js";
import { ask } from "./data.js";
import { address, brief, counted, entered, pill, streamLink, table, time } from "./parts.js";

const STATES = { parked: ["bad", "Parked"], sending: ["warn", "Sending"], waiting: ["plain", "Waiting"], finished: ["good", "Finished"] };

const STEP = "calliope.process.";

export const isStep = (event) => event.type.startsWith(STEP);

export const timelineLink = (stream, title) => html`<a href=${address("process", { stream })}>${title}</a>`;

function awaited({ state, error, commands, deadlines }) {
  if (state === "finished") return "–";
  if (state === "parked") return html`<a href="#/followers">a retry</a> after <span class="bad">${error}</span>`;
  return html`${commands ? `the answer to ${counted(commands, "command")}` : "an event"}
    ${Object.entries(deadlines).map(([name, due]) => html`<br><span class="quiet small">deadline <span>${name}</span>: ${time(due)}</span>`)}`;
}

/** The number of processes in each state, and those that match a search. */
export async function allProcesses(parameters, page) {
  const { before, ...asked } = Object.fromEntries(parameters);
  const answer = await ask("/ui/data/process-list", { ...asked, before });
  page.isReading = !answer.is_complete;
  if (page.isReading) {
    return html`<h1>Processes</h1><p class="empty">Reading the journal <progress max=${page.about.head} value=${answer.through}></progress></p>`;
  }
  const find = (event) => {
    location.hash = address("processes", { ...asked, id: "", ...entered(event) });
  };
  const count = (state) => ({ name, [state]: number }) =>
    (number ? html`<a class=${state === "parked" ? "bad" : nothing} href=${address("processes", { manager: name, state })}>${number.toLocaleString()}</a>` : 0);
  const isCut = answer.managers.reduce((sum, each) => sum + each.finished, 0) > answer.finished_limit;
  return html`<h1>Processes</h1>
    ${table(
      [
        ["Process manager", ({ name }) => html`<a href=${address("processes", { manager: name })}>${name}</a>`, "title"],
        ...Object.entries(STATES).map(([state, [, title]]) => [title, count(state), "number"]),
      ],
      answer.managers,
      { empty: "This journal has no processes." },
    )}
    <p class="quiet">Parked means that a command has failed. Events that a process could not receive are under <a href="#/followers">Workers</a>.</p>
    ${answer.has_removals ? html`<p class="quiet">Events were archived or deleted. The page knows processes only by the events that are left.</p>` : nothing}
    ${isCut ? html`<p class="quiet">The list and its search have the newest ${answer.finished_limit.toLocaleString()} finished processes.
      Find older ones among <a href=${address("streams", { prefix: "calliope:process:" })}>their streams</a>.</p>` : nothing}
    ${answer.managers.length ? html`<h2>${STATES[asked.state]?.[1] ?? "All"} processes${asked.manager ? ` of ${asked.manager}` : ""}</h2>
      <form @submit=${find}><label>Id contains<input name="id" value=${asked.id ?? ""}></label><button class="primary">Search</button></form>
      ${table(
        [
          ["Process", (each) => html`${timelineLink(each.stream_id, each.process_id)}<br><span class="quiet small">${each.manager}</span>`, "title"],
          ["State", (each) => pill(...STATES[each.state])],
          ["Last received", (each) => each.received || "–", "name"],
          ["Waits for", awaited],
          ["Last step", (each) => time(each.changed)],
        ],
        answer.processes,
        { empty: "No process matches." },
      )}` : nothing}
    ${answer.next ? html`<p><a href=${address("processes", { ...asked, before: answer.next })}>Older processes</a></p>` : nothing}`;
}

/** Return what a step did, and its details. `steps` may have the one that names its command or deadline. */
function described(step, steps) {
  const data = step.data ?? {}, named = (name) => html`<strong>${name}</strong>`, fields = (value) => html`<code>${brief(value)}</code>`;
  const origin = (type, id) => steps.find((each) => each.type === STEP + type && each.data?.[id] === data[id])?.data;
  const command = named((data.command ?? origin("command-decided", "command_id")?.command)?.type ?? "a command");
  const due = time(data.due?.time ?? data.due);
  switch (isStep(step) && step.type.slice(STEP.length)) {
    case "event-received": return [html`Received ${named(data.event?.type)}`, fields(data.event?.data)];
    case "command-decided": return [html`Decided to send ${command} to <span>${data.to}</span>`, fields(data.command?.data)];
    case "command-delivered": return [html`Delivered ${command}`];
    case "command-rejected": return [html`<span class="warn">Rejected: ${command}</span>`, fields(data.reasons)];
    case "command-parked": return [html`<span class="bad">Parked ${command}</span>`, data.error];
    case "command-retried": return [html`Retried ${command}`];
    case "command-skipped": return [html`Skipped ${command}`];
    case "deadline-set": return [html`Set the deadline ${named(data.name)}`, due];
    case "deadline-cancelled": return [html`Cancelled the deadline ${named(data.name)}`];
    case "deadline-reached": return [html`Reached the deadline ${named(origin("deadline-set", "deadline_id")?.name)}`, due];
    case "completed": return [html`<span class="good">Completed</span>`];
    default: return [step.type, fields(step.data)];
  }
}

/** One process: its state, and its steps in the order in which they happened. */
export async function oneProcess(parameters, page) {
  const stream = parameters.get("stream") ?? "";
  const [{ events, next }, listed] = await Promise.all([
    ask("/ui/data/stream", { id: stream, before: parameters.get("before") }),
    ask("/ui/data/process-list", { stream }).catch(() => ({})), // the steps need neither the list nor its rights
  ]);
  page.isReading = listed.is_complete === false;
  const process = listed.processes?.find((each) => each.stream_id === stream), steps = events.toReversed();
  const rows = steps.map((step) => ({ ...step, texts: described(step, steps) }));
  return html`<h1>${process ? html`<span>${process.process_id}</span> <span class="quiet">${process.manager}</span>` : stream}</h1>
    <dl class="card">${process ? html`<dt>State</dt><dd>${pill(...STATES[process.state])}</dd>` : nothing}
      ${process && process.state !== "finished" ? html`<dt>Waits for</dt><dd>${awaited(process)}</dd>` : nothing}
      <dt>Stream</dt><dd>${streamLink(stream)}</dd></dl>
    <h2>Timeline</h2>
    ${next ? html`<p><a href=${address("process", { stream, before: next })}>Earlier steps</a></p>`
      : steps[0]?.sequence_number > 1 ? html`<p class="quiet">The earlier steps were archived or deleted.</p>` : nothing}
    ${rows.length ? html`<ol class="card timeline">${rows.map(({ position, timestamp, texts: [what, details] }) => html`
      <li><a class="small" href="#/event/${position}">${time(timestamp)}</a><div>${what}${details ? html`<div class="quiet small">${details}</div>` : nothing}</div></li>`)}</ol>`
      : html`<p class="empty">There are no steps here. They may have been archived or deleted.</p>`}`;
}
