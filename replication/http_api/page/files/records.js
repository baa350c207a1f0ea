// The views of records and keys. The server reads them from the journal, so they need neither a node nor the classes.

import { html, nothing } from "./lit-html.js";
import { ask } from "./data.js";
import { address, brief, counted, entered, highlighted, inOrder, json, pill, table, tile } from "./parts.js";

const PREFIX = "calliope:record:";

const PAGE_KEYS = 50, COLUMNS_MAX = 8, TILES_MAX = 8, CELL_CHARACTERS = 120;

/** How long the overview waits for a count. It shows the previous one meanwhile. */
const COUNT_MILLISECONDS = 500;

const keyLink = (name, title = name) => html`<a href=${address(name.startsWith(PREFIX) ? "record" : "key", { name })}>${title}</a>`;

const collectionLink = (name) => html`<a href=${address("collection", { name })}>${name}</a>`;

const failure = (each) => html`<span class="bad">${each.error}</span>`;

let counting = null, lastCounts = null;

/** The numbers of records and keys, if there are any, with a tile for each of the largest collections. */
export async function mentionOfKeys() {
  counting ??= ask("/ui/data/collections").catch(() => null).then((counts) => ([counting, lastCounts] = [null, counts]));
  await Promise.race([counting, new Promise((resolve) => setTimeout(resolve, COUNT_MILLISECONDS))]);
  if (!lastCounts) return nothing;
  const records = lastCounts.collections.reduce((sum, each) => sum + each.records, 0), keys = lastCounts.keys + lastCounts.document_keys;
  const parts = [records && counted(records, "record"), keys && counted(keys, "key")].filter(Boolean);
  if (!parts.length) return nothing;
  const largest = lastCounts.collections.toSorted((one, other) => other.records - one.records).slice(0, TILES_MAX);
  return html`<section class="collections" aria-label="Records and keys"><p>This journal has <a href="#/records">${parts.join(" and ")}</a>.</p>
    <div class="tiles">${largest.map(({ name, records: count }) =>
      tile(name, count.toLocaleString(), count === 1 ? "record" : "records", "", address("collection", { name })))}</div></section>`;
}

/** The keys that are no records, with a search. `view` is the view that shows them. */
export async function keyList(view, parameters, page) {
  const prefix = parameters.get("prefix") ?? "";
  const { keys, next } = await ask("/ui/data/keys", { prefix, after: parameters.get("after"), limit: PAGE_KEYS });
  const find = (event) => {
    location.hash = address(view, entered(event));
  };
  const valueOf = (each) => (each.fields ? Object.fromEntries(each.fields.map(({ name, value }) => [name, value])) : each.value);
  return html`<form @submit=${find}><label>Key begins with<input name="prefix" value=${prefix}></label><button class="primary">Search</button></form>
    ${table(
      [
        ["Key", (each) => (page.about.replica_id ? keyLink(each.key) : each.key), "title"],
        ["Type", (each) => each.type ?? ""],
        ["Value", (each) => (each.error ? failure(each) : html`<code title=${json(valueOf(each)).slice(0, 2000)}>${brief(valueOf(each), 300)}</code>`)],
      ],
      keys,
      { empty: "There are no such keys." },
    )}
    ${next ? html`<p><a href=${address(view, { prefix, after: next })}>More keys</a></p>` : nothing}`;
}

/** The collections, and the keys that are no records. */
export async function recordsAndKeys(parameters, page) {
  const [counts, keys] = await Promise.all([ask("/ui/data/collections"), keyList("records", parameters, page)]);
  return html`<h1>Records and keys</h1>
    <h2>Collections</h2>
    ${table(
      [
        ["Collection", (each) => collectionLink(each.name), "title"],
        ["Records", (each) => each.records.toLocaleString(), "number"],
      ],
      counts.collections,
      { empty: page.about.prefix ? "This token sees only its own keys, not the records." : "There are no records." },
    )}
    <h2>${counted(counts.keys, "key")}</h2>
    ${counts.document_keys ? html`<p class="quiet">Yjs documents have ${counted(counts.document_keys, "key")} besides, which the page does not list.</p>` : nothing}
    ${keys}`;
}

/** The value of a field: a text as it is, anything else as JSON. */
function shown({ value, conflict }, { isBrief }) {
  const mark = conflict ? html` ${pill("warn", "conflict")}` : nothing;
  if (typeof value !== "string") return html`<code class="text">${isBrief ? brief(value) : highlighted(json(value))}</code>${mark}`;
  const text = isBrief && value.length > CELL_CHARACTERS ? `${value.slice(0, CELL_CHARACTERS)}…` : value;
  return html`<span class=${isBrief ? nothing : "text"}>${inOrder(text)}</span>${mark}`;
}

/** The records of a collection, in the order of their ids, with a search. A whole id comes before those that it begins. */
export async function oneCollection(parameters) {
  const name = parameters.get("name") ?? "", prefix = `${PREFIX}${name}/`, id = parameters.get("id") ?? "";
  const { keys, next } = await ask("/ui/data/keys", { prefix: prefix + id, after: parameters.get("after"), limit: PAGE_KEYS });
  const find = (event) => {
    location.hash = address("collection", { name, id: entered(event).prefix ?? "" });
  };
  const names = [...new Set(keys.flatMap((each) => each.fields?.map((field) => field.name) ?? []))].sort();
  const cell = (each, wanted) => each.fields?.filter((field) => field.name === wanted).map((field) => shown(field, { isBrief: true }));
  const title = (each) => html`${keyLink(each.key, each.key.slice(prefix.length))}${each.error ? html`<br>${failure(each)}` : nothing}`;
  return html`<h1>${name} <span class="quiet">collection</span></h1>
    <form @submit=${find}><label>Id begins with<input name="prefix" size="38" value=${id}></label><button class="primary">Search</button></form>
    <div class="wide">${table(
      [["Id", title, "title mono"], ...names.slice(0, COLUMNS_MAX).map((wanted) => [wanted, (each) => cell(each, wanted)])],
      keys,
      { empty: id ? "No id begins with this text. Upper and lower case differ." : "There are no records here." },
    )}</div>
    ${names.length > COLUMNS_MAX ? html`<p class="quiet">Open a record to see all ${names.length} fields.</p>` : nothing}
    ${next ? html`<p><a href=${address("collection", { name, id, after: next })}>More records</a></p>` : nothing}`;
}

/** One record as its fields. */
export async function oneRecord(parameters, page) {
  const name = parameters.get("name") ?? "", [collection, ...id] = name.slice(PREFIX.length).split("/");
  const { keys } = await ask("/ui/data/keys", { prefix: name, limit: 1 });
  const found = keys.find((each) => each.key === name && name.startsWith(PREFIX));
  const heading = html`<h1>${collectionLink(collection)} <span class="quiet">${id.join("/")}</span></h1>`;
  if (!found) return html`${heading}<p class="empty">There is no such record. It may have been deleted.</p>`;
  return html`${heading}
    ${found.error ? html`<p class="notice">This record cannot be shown: ${found.error}</p>`
      : html`<dl class="card">${found.fields.map((field) => html`<dt>${inOrder(field.name)}</dt><dd>${shown(field, { isBrief: false })}</dd>`)}</dl>`}
    ${page.about.replica_id ? html`<p><a href=${address("key", { name })}>Its newest changes</a></p>` : nothing}`;
}
