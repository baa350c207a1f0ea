// The views of events and streams.

import { html, nothing } from "./lit-html.js";
import { ask } from "./data.js";
import { drawing } from "./drawing.js";
import { address, entered, eventLink, events, highlighted, json, streamLink, table, time } from "./parts.js";
import { isStep, timelineLink } from "./processes.js";

const FIELDS = [
  ["prefix", "Stream begins with", "text"],
  ["type", "Type", "text"],
  ["tag", "Tag", "text"],
  ["since", "From", "datetime-local"],
  ["until", "Until", "datetime-local"],
];

/** Return the time of a field in UTC, within the years that the server knows. A field accepts years of up to six digits. */
function utc(local, laterMilliseconds = 0) {
  if (!local) return "";
  const moment = /^\d{5}/.test(local) ? Infinity : new Date(local).getTime() + laterMilliseconds;
  return Number.isNaN(moment) ? local : new Date(Math.min(Math.max(moment, 0), Date.UTC(9999, 11, 31))).toISOString();
}

/** The server leaves out the time `until`, but a reader means to include that minute. */
const MINUTE_MILLISECONDS = 60_000;

const WIDENED = {
  stream: (text) => `Searching for “${text}” anywhere in the id of the stream, and as the id of an event.`,
  type: (text) => `Searching for “${text}” anywhere in the type.`,
  tag: (text) => `Searching for “${text}” anywhere in the tags.`,
};

const ownSwitch = (things, isOn) => html`<label class="choice"><input name="own" type="checkbox" value="1" ?checked=${isOn}
  @change=${(event) => event.target.form.requestSubmit()}>Calliope's own ${things}</label>`;

function searched(event) {
  location.hash = address("events", entered(event));
}

/** The newest events, or those that match a search. */
export async function allEvents(parameters, page) {
  const asked = Object.fromEntries(parameters);
  const query = { ...asked, prefix: "", stream: asked.prefix, since: utc(asked.since), until: utc(asked.until, MINUTE_MILLISECONDS) };
  const answer = await ask("/ui/data/events", { ...query, widen: 1 });
  const older = new URLSearchParams({ ...asked, before: answer.next });
  const none = query.since && query.until && new Date(query.since) >= new Date(query.until) ? "From is later than Until, so no event can match."
    : answer.next ? "No matching event was found so far. Choose Older events to continue the search." : "No event matches.";
  return html`<h1>Events</h1>
    <form @submit=${searched}>
      ${FIELDS.map(([name, label, type]) => html`<label>${label}<input name=${name} type=${type} value=${asked[name] ?? ""}></label>`)}
      ${ownSwitch("events", "own" in asked)}
      <button class="primary">Search</button>
    </form>
    ${answer.widened.map((name) => html`<p class="quiet">${WIDENED[name](query[name])}</p>`)}
    ${events(answer.events, { empty: none, marked: (event) => event.position > page.seen })}
    ${answer.next ? html`<p><a href="#/events?${older}">Older events</a></p>` : nothing}`;
}

/** One event: its data, what caused it, what it caused, and the state of its aggregate. */
export async function oneEvent(position) {
  const { event, cause, effects, searched, states, neighbours } = await ask(`/ui/data/events/${position}`, { hide_own: 1 });
  const processes = [...new Set([cause, event, ...effects].filter((each) => each && isStep(each)).map((each) => each.stream_id))];
  return html`<div class="heading"><h1>${event.type} <span class="quiet">at position ${event.position}</span></h1>
      <div class="steps">${step(neighbours.previous, "← Previous event")}${step(neighbours.next, "Next event →")}</div></div>
    <dl class="card">
      <dt>Stream</dt><dd>${streamLink(event.stream_id)}, event ${event.sequence_number}
        <span class="steps">${step(neighbours.previous_in_stream, "← Previous in stream")}${step(neighbours.next_in_stream, "Next in stream →")}</span></dd>
      ${processes.length ? html`<dt>Processes</dt><dd>${processes.map((id) => html`${timelineLink(id, id.replace(/^calliope:process:/, ""))}<br>`)}</dd>` : nothing}
      <dt>Time</dt><dd>${time(event.timestamp)}</dd>
      <dt>Id</dt><dd class="mono">${event.id}</dd>
      ${event.tags.length ? html`<dt>Tags</dt><dd>${event.tags.map((tag) => html`<a href="#/events?tag=${encodeURIComponent(tag)}">${tag}</a> `)}</dd>` : nothing}
      <dt>Cause</dt><dd>${cause ? html`${eventLink(cause.position)} ${cause.type} in ${streamLink(cause.stream_id)}` : "no recorded cause"}</dd>
    </dl>
    <h2>Data</h2><pre>${highlighted(json(event.data))}</pre>
    ${Object.keys(event.metadata).length ? html`<h2>Metadata</h2><pre>${highlighted(json(event.metadata))}</pre>` : nothing}
    ${states ? aggregate(states) : nothing}
    <h2>What it caused</h2>
    ${events(effects, { empty: searched ? "No effect was found." : "No later event names this one as its cause." })}
    ${searched ? html`<p class="quiet">Only the next ${searched.toLocaleString()} events were searched, and the steps of processes.</p>` : nothing}`;
}

const step = (position, text) => (position === null ? html`<span aria-disabled="true">${text}</span>` : html`<a href="#/event/${position}">${text}</a>`);

function aggregate(states) {
  if (states.error) return html`<h2>State of the aggregate</h2><p class="bad">${states.error}</p>`;
  return html`<div class="columns">
    <div><h2>State before</h2><pre>${highlighted(json(states.before))}</pre></div>
    <div><h2>State after</h2><pre>${changed(json(states.before), json(states.after))}</pre></div>
  </div>`;
}

/** Mark the lines of a text that another text does not have. */
function changed(before, after) {
  const old = new Set(before.split("\n").map((line) => line.replace(/,$/, "")));
  return after.split("\n").map((line) => (old.has(line.replace(/,$/, "")) ? [highlighted(line), "\n"] : html`<span class="changed">${highlighted(line)}</span>${"\n"}`));
}

/** The application's streams, or all streams, by id. */
export async function allStreams(parameters) {
  const asked = Object.fromEntries(parameters), { prefix = "", after, own } = asked;
  const answer = await ask("/ui/data/streams", { stream: prefix, after, hide_own: own ? "" : 1 });
  const find = (event) => {
    location.hash = address("streams", entered(event));
  };
  return html`<h1>Streams</h1>
    <form @submit=${find}><label>Id begins with<input name="prefix" value=${prefix}></label>
      ${ownSwitch("streams", Boolean(own))}<button class="primary">Search</button></form>
    ${answer.is_widened ? html`<p class="quiet">Searching for “${prefix}” anywhere in the id.</p>` : nothing}
    ${table(
      [
        ["Stream", (stream) => streamLink(stream.stream_id), "title"],
        ["Kind", (stream) => stream.kind],
        ["Events", (stream) => stream.events.toLocaleString(), "number"],
      ],
      answer.streams,
      { empty: answer.next ? "No such stream was found so far. Choose More streams to continue the search." : "No stream has such an id." },
    )}
    ${answer.next ? html`<p><a href=${address("streams", { ...asked, after: answer.next })}>More streams</a></p>` : nothing}`;
}

/** One stream, the newest events first; a replicated stream with a space-time diagram. */
export async function oneStream(parameters, page) {
  const stream = parameters.get("id");
  const answer = await ask("/ui/data/stream", { id: stream, before: parameters.get("before") });
  const isReplicated = answer.events.some((event) => event.writer);
  const chosen = answer.events.find((event) => event.position === Number(parameters.get("event")));
  const link = (event) => `#/stream?${new URLSearchParams({ ...Object.fromEntries(parameters), event: event.position })}`;
  return html`<h1>${stream}</h1>
    ${answer.events.some(isStep) ? html`<p>${timelineLink(stream, "Show the timeline of this process")}</p>` : nothing}
    ${isReplicated ? drawing([...answer.events].reverse(), answer.outside, chosen, link, "event") : nothing}
    ${chosen ? html`<p><a href="#/event/${chosen.position}">Show the chosen event</a></p>` : nothing}
    ${events(answer.events, { empty: "This stream has no events.", showsWriter: isReplicated, marked: (event) => event === chosen || event.position > page.seen })}
    ${answer.next ? html`<p><a href="#/stream?${new URLSearchParams({ id: stream, before: answer.next })}">Older events</a></p>` : nothing}`;
}
