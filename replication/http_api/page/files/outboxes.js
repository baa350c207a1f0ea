// The outboxes that feed the journal. The server knows their rows only if it was given the application's database.

import { html, nothing } from "./lit-html.js";
import { streamLink, table, time } from "./parts.js";

export const parkedRows = (outboxes) => outboxes.reduce((sum, each) => sum + (each.parked_count ?? 0), 0);

const rows = (count, tone) => (count === null ? html`<span class="quiet">not known</span>` : html`<span class=${(count && tone) || nothing}>${count.toLocaleString()}</span>`);

export function outboxSection(outboxes) {
  if (!outboxes.length) return nothing;
  const parked = outboxes.flatMap((each) => each.parked);
  return html`<section aria-label="Outboxes"><h2>Outboxes</h2>
    ${outboxes.filter((each) => each.error).map((each) => html`<p class="notice">The outbox <strong>${each.table}</strong> cannot be read: ${each.error}</p>`)}
    ${table(
      [
        ["Outbox", (each) => html`<strong>${each.table || "Outbox"}</strong><br><span class="quiet small">${each.outbox_id.slice(0, 8)}</span>`, "title"],
        ["Last batch", (each) => time(each.last_batch)],
        ["Waiting rows", (each) => rows(each.waiting), "number"],
        ["Parked rows", (each) => rows(each.parked_count, "bad"), "number"],
      ],
      outboxes,
    )}
    ${outboxes.some((each) => each.table) ? nothing : html`<p class="quiet">The rows are in your application's database. To see them, use
      <code>calliope ui JOURNAL --outbox DATABASE</code>; if it asks for a token, enter one of the level manage.</p>`}
    ${parked.length ? html`<h2 class="bad">${parked.length < parkedRows(outboxes) ? "The first parked rows" : "Parked rows"}</h2>
      <p>Later rows wait for these. Correct the cause, then call <code>relay.retry</code> in your program.</p>
      ${table([["Stream", (row) => streamLink(row.stream_id), "title"], ["Event id", (row) => row.event_id, "name"], ["Reason", (row) => row.error]], parked)}` : nothing}
  </section>`;
}
