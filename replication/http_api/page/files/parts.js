// Parts that several views use. Values from users only reach the page as text.

import { html, nothing } from "./lit-html.js";

export const address = (view, parameters) => `#/${view}?${new URLSearchParams(parameters)}`;

/** Return the filled fields of a submitted form. A pasted id often has a space around it. */
export function entered(event) {
  event.preventDefault();
  return Object.fromEntries([...new FormData(event.target)].map(([name, value]) => [name, value.trim()]).filter(([, value]) => value));
}

/** Return a button that changes something. While one change is under way, the frame disables all such buttons. */
export const actionButton = (title, onClick, kind = "") => html`<button class="action ${kind}" @click=${onClick}>${title}</button>`;

export const eventLink = (position) => html`<a href="#/event/${position}">${position}</a>`;

export const streamLink = (id) => html`<a href="#/stream?id=${encodeURIComponent(id)}">${id}</a>`;

/** Return a time in the reader's time zone, with the exact time as a hint. */
export function time(text) {
  if (!text) return "–";
  const moment = new Date(text);
  return html`<time datetime=${text} title=${text}>${moment.toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" })}</time>`;
}

/** Escape the invisible characters that turn the direction of text: JSON would show its values in another order. */
export const inOrder = (text) => text?.replace(/[\u202a-\u202e\u2066-\u2069]/g, (found) => `\\u${found.charCodeAt(0).toString(16)}`);

export const json = (value) => inOrder(JSON.stringify(value, null, 2));

/** A string, which may be cut off, with the colon that makes it a key; a number; or a word. */
const TOKEN = /("(?:[^"\\]|\\.)*(?:"|\\?$))(:)?|(-?\d[\d.eE+-]*)|true|false|null/g;

/** A longer text gets no colours, because thousands of elements make the page slow. */
const HIGHLIGHTED_MAX = 100_000;

/** Return JSON text with a colour for each kind of token. */
export function highlighted(text) {
  if (text.length > HIGHLIGHTED_MAX) return text;
  const parts = [];
  let end = 0;
  for (const { 0: all, 1: string, 2: colon, 3: number, index } of text.matchAll(TOKEN)) {
    const token = string ?? all, kind = colon ? "key" : string ? "string" : number ? "number" : "word";
    parts.push(text.slice(end, index), html`<span class="json-${kind}">${token}</span>`);
    end = index + token.length;
  }
  return [...parts, text.slice(end)];
}

/** Return the beginning of a value as one line of JSON. */
export function brief(value, length = 120) {
  const text = inOrder(JSON.stringify(value)) ?? "";
  return [highlighted(text.slice(0, length)), text.length > length ? "…" : ""];
}

export const counted = (count, noun) => `${count.toLocaleString()} ${noun}${count === 1 ? "" : "s"}`;

/** Return a number of seconds in the largest unit that fits, such as "3 min". */
export function duration(seconds) {
  const units = [["days", 86400, 2], ["h", 3600, 1], ["min", 60, 1], ["s", 1, 1]];
  const [unit, length] = units.find(([, length, least]) => seconds >= length * least) ?? ["ms", 0.001];
  return `${(seconds / length).toLocaleString(undefined, { maximumFractionDigits: seconds / length < 10 ? 1 : 0 })} ${unit}`;
}

/** Return a state as a label. `tone` is "plain", "good", "warn" or "bad". */
export const pill = (tone, text) => html`<span class="pill ${tone}">${text}</span>`;

export const tile = (title, value, note, tone, link) => html`<a class="tile" href=${link}>
  <span class="quiet">${title}</span> <strong class=${tone || nothing}>${value}</strong> <span class="quiet small">${note}</span></a>`;

/** Return a table. Columns are [title, function of a row, class name]; on narrow screens each row becomes a list. */
export function table(columns, rows, { empty = "There is nothing here yet.", marked = () => false } = {}) {
  if (!rows.length) return html`<p class="empty">${empty}</p>`;
  return html`<table>
    <thead><tr>${columns.map(([title, , kind]) => html`<th scope="col" class=${kind ?? nothing}>${title}</th>`)}</tr></thead>
    <tbody>${rows.map((row) => html`<tr class=${marked(row) ? "new" : nothing}>
      ${columns.map(([title, cell, kind]) => html`<td data-name=${title} class=${kind ?? nothing}><div>${cell(row)}</div></td>`)}
    </tr>`)}</tbody>
  </table>`;
}

/** Return a table of events. `options` are those of `table`, and `showsWriter` for the events of one replicated stream. */
export const events = (rows, options) =>
  table(
    [
      ["Position", (event) => eventLink(event.position), "number position"],
      ["Time", (event) => time(event.timestamp)],
      options.showsWriter ? ["Writer", (event) => event.replica_id, "name"] : ["Stream", (event) => streamLink(event.stream_id), "name"],
      ["Type", (event) => event.type, "name"],
      ["Data", (event) => html`<code>${brief(event.data)}</code>`],
    ],
    rows,
    options,
  );
