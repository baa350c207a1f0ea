// The frame of the page: it shows the view that the address names, and shows it again when something has changed.
// It polls. A browser opens at most six connections to a host, so with a feed in each tab, six tabs would block all others.

import { html, nothing, render } from "./lit-html.js";
import { TokenNeeded, ask, hasToken, keepToken, takeTokenFromAddress } from "./data.js";
import { allEvents, allStreams, oneEvent, oneStream } from "./events.js";
import { followers, jobs, noteProblems } from "./followers.js";
import { overview } from "./overview.js";
import { allProcesses, oneProcess } from "./processes.js";
import { oneCollection, oneRecord, recordsAndKeys } from "./records.js";
import { oneKey, replicas } from "./replicas.js";

const REFRESH_SECONDS = 2;

/** The pause while the server reads the journal for a view, one part for each request. */
const READING_SECONDS = 0.25;

const OUTCOME_SECONDS = 8;

const CHANGE_WITHOUT_EVENTS = ["overview", "followers", "jobs", "replicas", "key", "records", "collection", "record"];

const page = { about: null, seen: Infinity, view: nothing, problem: "", outcome: nothing, parked: 0, failedErasures: 0, hasErasingViews: false, isReading: false, act };

/** The address and the last position of the journal when the present view was loaded. */
let loaded = { address: null, head: null };
let lastLoad = 0, loading = 0, needsToken = false;

const LINKS = [
  ["overview", "Overview"],
  ["events", "Events"],
  ["streams", "Streams"],
  ["records", "Records and keys"],
  ["processes", "Processes"],
  ["followers", "Workers"],
  ["jobs", "Jobs"],
  ["replicas", "Replicas"],
];

/** A journal without a node has no replicas, and a token with a prefix sees nothing that concerns the whole journal. */
function isOffered(view) {
  if (view === "replicas") return page.about?.replica_id;
  return !page.about?.prefix || !["overview", "processes", "followers", "jobs"].includes(view);
}

function place() {
  const [path, query = ""] = location.hash.replace(/^#\/?/, "").split("?");
  const [view, argument] = path.split("/");
  const first = isOffered("overview") && !query ? "overview" : "events"; // "#/?tag=vip" is a search
  return { view: view || first, argument, parameters: new URLSearchParams(query) };
}

function viewOf({ view, argument, parameters }) {
  switch (view) {
    case "overview": return overview(page);
    case "event": return oneEvent(argument);
    case "streams": return allStreams(parameters);
    case "stream": return oneStream(parameters, page);
    case "processes": return allProcesses(parameters, page);
    case "process": return oneProcess(parameters, page);
    case "followers": return followers(page);
    case "jobs": return jobs(page);
    case "replicas": return replicas(parameters, page);
    case "records": return recordsAndKeys(parameters, page);
    case "collection": return oneCollection(parameters);
    case "record": return oneRecord(parameters, page);
    case "key": return oneKey(parameters);
    default: return allEvents(parameters, page);
  }
}

function draw() {
  const { view } = place(), problems = page.parked + page.failedErasures;
  const current = { event: "events", stream: "streams", process: "processes", key: "replicas", collection: "records", record: "records" }[view] ?? view;
  render(
    html`<header><strong class="brand">Calliope</strong>
        <nav>${LINKS.filter(([name]) => isOffered(name)).map(([name, title]) => html`
          <a href="#/${name}" aria-current=${name === current ? "page" : nothing}>${title}${name === "followers" && problems ? html`<span class="badge">${problems}</span>` : nothing}</a>`)}
        </nav>
        ${page.about ? identity(page.about) : nothing}</header>
      <main>${page.problem ? warning(page.problem) : nothing}<div class="outcome" role="status" tabindex="-1">${page.outcome}</div>
        ${page.about?.fault ? warning(`Storage fault: ${page.about.fault}.`) : nothing}
        ${page.about?.forks.map(warning)}
        ${page.about?.homes.map((report) => warning(`Homes: ${report}.`))}
        ${page.about?.duplicate_ids.map(duplicateNotice)}
        ${view === "followers" || !page.parked ? nothing : notice()}
        ${view === "followers" || !page.failedErasures ? nothing : erasureNotice}${page.view}</main>`,
    document.body,
  );
}

const identity = ({ title, journal, replica_id: replica }) => html`<span class="about" title="Journal ${journal}">
  ${replica ? html`<span class="replica">${replica}</span>` : nothing} <code>${title || `journal ${journal.slice(0, 8)}`}</code></span>`;

const duplicateNotice = (id) => html`<p class="notice">Two running nodes have the replica id <strong>${id}</strong>. Stop one of them, or give it another id.</p>`;

const warning = (text) => html`<p class="notice" role="alert">${text}</p>`;

const erasureNotice = html`<p class="notice"><a href="#/followers">An erasure failed, so data of a forgotten person remain. See why.</a></p>`;

function notice() {
  const what = page.parked === 1 ? "An event" : `${page.parked} events`;
  return html`<p class="notice"><a href="#/followers">${what} could not be handled. See why, and retry.</a></p>`;
}

function tokenForm() {
  const enter = (event) => {
    event.preventDefault();
    keepToken(new FormData(event.target).get("token").trim().replace(/^Authorization: Bearer /, ""));
    show();
  };
  return html`<h1>This node needs a token</h1>
    <p>Open the address that the command printed at its last start, or enter the token from its file in <code>~/.calliope</code>.
      If the command has <code>--http-token-file</code> or <code>--http-rights-file</code>, the token is in that file.
      For a space of a hub, <code>calliope hub token</code> makes one.</p>
    <form @submit=${enter}><label>Token<input name="token" type="password" autocomplete="off" required></label><button class="primary">Open</button></form>`;
}

/** Load the present view and show it, unless the reader has gone on meanwhile. */
async function show({ onlyIfChanged = false } = {}) {
  takeTokenFromAddress();
  const number = ++lastLoad, address = location.hash, isNew = address !== loaded.address;
  let view = isNew || needsToken ? nothing : page.view, head = null, failure = null, here = place();
  const wasReading = page.isReading, fault = page.about?.fault;
  page.isReading = false;
  loading++;
  try {
    page.about = await ask("/ui/data/about");
    here = place(); // the first view depends on the rights
    const isSame = !isNew && !wasReading && page.about.head === loaded.head && !CHANGE_WITHOUT_EVENTS.includes(here.view);
    if (onlyIfChanged && isSame && page.about.fault === fault) { // a full disk adds no event
      if (page.failedErasures || page.hasErasingViews) await countProblems(); // an erasure fails or ends without an event
      return;
    }
    if (isNew || needsToken) page.seen = page.about.head;
    const asked = page.about.head;
    view = await viewOf(here);
    head = asked;
  } catch (error) {
    failure = error;
  } finally {
    loading--;
  }
  if (number !== lastLoad) return;
  const isFirst = loaded.address === null;
  loaded = { address, head };
  needsToken = failure instanceof TokenNeeded;
  page.view = needsToken ? tokenForm() : view;
  page.problem = needsToken ? (hasToken() ? "This token is wrong." : "") : failure?.message;
  if (isNew) page.outcome = nothing;
  draw();
  introduce(isNew && !isFirst);
  if (!needsToken && !["overview", "followers"].includes(here.view)) await countProblems(); // these count them themselves
}

/** Name the tab after the view. After a link has gone with the previous view, continue at the new heading. */
function introduce(isNew) {
  const heading = document.querySelector("h1");
  document.title = heading ? `${heading.textContent} - Calliope` : "Calliope";
  if (!isNew) return;
  scrollTo(0, 0);
  if (heading && document.activeElement === document.body) {
    heading.tabIndex = -1;
    heading.focus({ preventScroll: true });
  }
}

/** Change something, then show the result. `action` returns a sentence that says what it did. */
async function act(action) {
  try {
    const done = html`<p class="done">${await action()}</p>`;
    page.outcome = done;
    setTimeout(() => {
      if (page.outcome === done) page.outcome = nothing;
      draw();
    }, OUTCOME_SECONDS * 1000);
  } catch (error) {
    page.outcome = warning(error.message);
  }
  // The lists may move. A second Enter must not press the button of another event or job.
  document.querySelector(".outcome").focus({ preventScroll: true });
  await show();
}

async function countProblems() {
  if (!isOffered("followers")) return;
  try {
    noteProblems(page, await ask("/ui/data/followers"));
  } catch (error) {
    page.problem ||= error.message;
    loaded.head = null; // so that the next refresh tries again
  }
  draw();
}

async function refresh() {
  const isSelected = getSelection()?.type === "Range" && !getSelection().isCollapsed; // the reader wants to copy text
  if (!document.hidden && !loading && !needsToken && !isSelected) await show({ onlyIfChanged: true });
  setTimeout(refresh, (page.isReading ? READING_SECONDS : REFRESH_SECONDS) * 1000);
}

document.body.replaceChildren();
addEventListener("hashchange", () => show());
show().then(() => setTimeout(refresh, REFRESH_SECONDS * 1000));
