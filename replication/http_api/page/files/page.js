// The frame of the page: it shows the view that the address names, and shows it again when something has changed.
// It polls. A browser opens at most six connections to a host, so with a feed in each tab, six tabs would block all others.

import { html, nothing, render } from "./lit-html.js";
import { LATE, TokenNeeded, ask, watched } from "./data.js";
import { allEvents, allStreams, oneEvent, oneStream } from "./events.js";
import { askFollowers, followers, jobs } from "./followers.js";
import { overview } from "./overview.js";
import { address, entered } from "./parts.js";
import { allProcesses, oneProcess } from "./processes.js";
import { oneCollection, oneRecord, recordsAndKeys } from "./records.js";
import { oneKey, replicas } from "./replicas.js";
import { currentToken, keepToken, noteRefused, shareToken, takeTokenFromAddress } from "./token.js";
import { allWorkflows, oneWorkflow } from "./workflows.js";

const REFRESH_SECONDS = 2;

/** The pause while the server reads the journal for a view, one part for each request. */
const READING_SECONDS = 0.25;

const OUTCOME_SECONDS = 8;

/** The buttons stay disabled at least this long after a click, so the second half of a double click does nothing. */
const DOUBLE_CLICK_SECONDS = 0.6;

const PAUSED = "This page is not updated while text is selected, so it may be out of date.";

const CHANGE_WITHOUT_EVENTS = ["overview", "followers", "jobs", "workflows", "workflow", "replicas", "key", "records", "collection", "record"];

const page = {
  about: null, seen: Infinity, view: nothing, problem: "", outcome: nothing, parked: 0, parkedWorkflows: 0, filledLimits: [],
  failedErasures: 0, hasErasingViews: false, isReading: false, act, announce,
};

/** The address of the present view, and the description of the journal when the view was loaded, as JSON. */
let loaded = { hash: null, view: null, about: null };
let lastLoad = 0, nextRefresh = null, needsToken = false, isActing = false;

/** Why the view may be out of date, if no request has failed. */
let delay = "";

/** Whether a search has failed. Its form stays, so that the reader can correct it, but the earlier results are hidden. */
let hasSearchFailed = false;

const pause = (seconds) => new Promise((resolve) => setTimeout(resolve, seconds * 1000));

const LINKS = [
  ["overview", "Overview"],
  ["events", "Events"],
  ["streams", "Streams"],
  ["records", "Records and keys"],
  ["workflows", "Workflows"],
  ["processes", "Processes"],
  ["followers", "Workers"],
  ["jobs", "Jobs"],
  ["replicas", "Replicas"],
];

/** A journal without a node has no replicas, and a token with a prefix sees nothing that concerns the whole journal. */
function isOffered(view) {
  if (view === "replicas") return page.about?.replica_id;
  return !page.about?.prefix || !["overview", "workflows", "processes", "followers", "jobs"].includes(view);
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
    case "workflows": return allWorkflows(parameters);
    case "workflow": return oneWorkflow(parameters, page);
    case "processes": return allProcesses(parameters, page);
    case "process": return oneProcess(parameters, page);
    case "followers": return followers(page);
    case "jobs": return jobs(page);
    case "replicas": return replicas(parameters, page);
    case "records": return recordsAndKeys(parameters, page);
    case "collection": return oneCollection(parameters);
    case "record": return oneRecord(parameters, page);
    case "key": return oneKey(parameters);
    case "token": return tokenForm("Enter another token", parameters.get("then") ?? "");
    default: return allEvents(parameters, page);
  }
}

function draw() {
  const { view } = place(), problems = page.parked + page.parkedWorkflows + page.failedErasures;
  const current = { event: "events", stream: "streams", workflow: "workflows", process: "processes", key: "replicas", collection: "records", record: "records" }[view] ?? view;
  render(
    html`<header><strong class="brand">Calliope</strong>
        <nav>${LINKS.filter(([name]) => isOffered(name)).map(([name, title]) => html`
          <a href="#/${name}" aria-current=${name === current ? "page" : nothing}>${title}${name === "followers" && problems ? html`<span class="badge">${problems}</span>` : nothing}</a>`)}
        </nav>
        ${page.about ? identity(page.about) : nothing}
        ${currentToken() && !needsToken && view !== "token" ? html`<a class="small" href=${address("token", { then: location.hash })}>Change token</a>` : nothing}</header>
      <main class=${hasSearchFailed ? "no-results" : nothing}>
        ${page.problem ? html`<p class="notice problem" role="alert">${page.problem}</p>` : nothing}
        <div class="outcome" role="status" tabindex="-1">${page.outcome}
          ${delay && !page.problem ? html`<p class="notice mild delay">${delay}</p>` : nothing}</div>
        ${page.about?.fault ? warning(`Storage fault: ${page.about.fault}.`) : nothing}
        ${page.about?.forks.map(warning)}
        ${page.about?.homes.map((report) => warning(`Homes: ${report}.`))}
        ${page.about?.duplicate_ids.map(duplicateNotice)}
        ${view === "followers" || !page.parked ? nothing : notice()}
        ${view === "followers" || !page.parkedWorkflows ? nothing : workflowNotice()}
        ${["overview", "workflows", "workflow"].includes(view) ? page.filledLimits : nothing}
        ${view === "followers" || !page.failedErasures ? nothing : erasureNotice}${page.view}</main>`,
    document.body,
  );
  // Not in the templates: a view is made when it is loaded, but its buttons must be disabled at the click.
  for (const button of document.querySelectorAll("button.action")) button.disabled = isActing;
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

function workflowNotice() {
  const what = page.parkedWorkflows === 1 ? "A workflow is" : `${page.parkedWorkflows.toLocaleString()} workflows are`;
  return html`<p class="notice"><a href="#/followers">${what} parked. See why, and retry.</a></p>`;
}

/** Return the form for a token. `then` is the address to show with it. */
function tokenForm(title, then) {
  const enter = (event) => {
    keepToken(entered(event).token ?? "");
    page.parked = page.parkedWorkflows = page.failedErasures = 0; // the new token may have no right to count them
    page.filledLimits = [];
    if (then === location.hash) show();
    else location.hash = then;
  };
  return html`<h1>${title}</h1>
    <p>Open or paste the address that the command printed at its last start, or enter the token from its file in <code>~/.calliope</code>.
      If the command has <code>--http-token-file</code> or <code>--http-rights-file</code>, the token is in that file.
      For a space of a hub, <code>calliope hub token</code> makes one.</p>
    <form @submit=${enter}><label>Token<input name="token" type="password" autocomplete="off" required></label><button class="primary">Open</button></form>`;
}

/** Load the present view and show it. Say so if that takes long. A later call replaces an earlier one that still waits. */
async function show({ isRefresh = false } = {}) {
  const number = ++lastLoad;
  clearTimeout(nextRefresh);
  nextRefresh = null;
  try {
    await watched(load(number, isRefresh), () => number === lastLoad && noteDelay(LATE));
  } finally {
    if (number === lastLoad) {
      planRefresh();
      noteDelay(isRefresh && isSelected() ? PAUSED : "");
    }
  }
}

/** Return whether the reader has selected text. An update could replace it before the reader has copied it. */
const isSelected = () => getSelection()?.type === "Range" && !getSelection().isCollapsed;

function noteDelay(reason) {
  delay = reason;
  draw();
}

/** Wait while the reader presses something. An update could put another link or button there before the click. */
async function untilReleased() {
  while (document.querySelector("main :active")) await pause(0.05);
}

/** Load the present view and draw it, unless the reader has gone on meanwhile. A refresh loads it only after a change. */
async function load(number, isRefresh) {
  takeTokenFromAddress();
  const hash = location.hash, isNew = hash !== loaded.hash;
  let view = null, about = null, failure = null, here = place();
  const wasReading = page.isReading, fieldsBefore = fieldStates();
  page.isReading = false;
  if (isNew) page.outcome = nothing;
  try {
    page.about = await ask("/ui/data/about");
    here = place(); // the first view depends on the rights
    const asked = JSON.stringify(page.about);
    if (isRefresh && !isNew && !wasReading && asked === loaded.about && !CHANGE_WITHOUT_EVENTS.includes(here.view)) {
      if (page.failedErasures || page.hasErasingViews) await countProblems(); // an erasure fails or ends without an event
      return;
    }
    if (isNew || needsToken) page.seen = page.about.head;
    view = await viewOf(here);
    about = asked;
  } catch (error) {
    failure = error;
  }
  await untilReleased();
  if (number !== lastLoad) return;
  if (isRefresh && isSelected()) {
    loaded.about = null; // so that the first refresh after the selection loads the view
    return;
  }
  const isFirst = loaded.hash === null;
  const isSearch = !needsToken && loaded.view === here.view && Boolean(document.querySelector("main form"));
  const earlier = needsToken || (isNew && !isSearch) ? nothing : page.view;
  loaded = { hash, about, view: here.view };
  needsToken = failure instanceof TokenNeeded;
  hasSearchFailed = Boolean(failure) && !needsToken && (isNew ? isSearch : hasSearchFailed);
  page.view = needsToken ? tokenForm("This node needs a token", hash) : view ?? earlier;
  page.problem = needsToken ? noteRefused() : described(failure);
  draw();
  if ((isNew || !isRefresh) && !failure) resetFields(fieldsBefore);
  introduce(isNew && !isFirst);
  if (!needsToken && !["overview", "followers"].includes(here.view)) await countProblems(); // these count them themselves
}

const fieldStates = () => new Map([...document.querySelectorAll("main input")].map((field) => [field, `${field.checked} ${field.value}`]));

/** Let the fields show the search whose results are shown. Keep what the reader has typed while these were loaded. */
function resetFields(statesBefore) {
  for (const [field, state] of fieldStates()) {
    if (statesBefore.get(field) === state) Object.assign(field, { value: field.defaultValue, checked: field.defaultChecked });
  }
}

/** Return what to say about a failure. If the page still shows the last answer, say that too. */
function described(failure) {
  const isStale = failure && page.view !== nothing && !hasSearchFailed && !failure.message.startsWith(LATE);
  return isStale ? `This page may be out of date: ${failure.message}` : failure?.message;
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

/** Show a sentence for some seconds, from the next drawing on. */
function announce(text) {
  const done = html`<p class="done">${text}</p>`;
  page.outcome = done;
  pause(OUTCOME_SECONDS).then(() => {
    if (page.outcome === done) page.outcome = nothing;
    draw();
  });
}

/** Change something, then show the result. `action` returns a sentence that says what it did. */
async function act(action) {
  const doubleClick = pause(DOUBLE_CLICK_SECONDS);
  isActing = true;
  draw();
  try {
    announce(await watched(action(), () => noteDelay(LATE)));
  } catch (error) {
    page.outcome = warning(error.message);
  }
  draw();
  // The lists may move. A second Enter must not press the button of another event or job.
  document.querySelector(".outcome").focus({ preventScroll: true });
  await Promise.all([show(), doubleClick]);
  isActing = false;
  draw();
}

async function countProblems() {
  if (!isOffered("followers")) return;
  try {
    await askFollowers(page);
  } catch (error) {
    page.problem ||= described(error);
    loaded.about = null; // so that the next refresh tries again
  }
  await untilReleased();
  draw();
}

function planRefresh() {
  clearTimeout(nextRefresh);
  nextRefresh = setTimeout(refresh, (page.isReading ? READING_SECONDS : REFRESH_SECONDS) * 1000);
}

function refresh() {
  if (!document.hidden && !needsToken && !isSelected()) return show({ isRefresh: true });
  if (!needsToken && isSelected()) noteDelay(PAUSED);
  planRefresh();
}

/** Whether the first press of the present double click was on a link or a button. */
let hasPressedControl = false;

/** The control may be gone at the second press. That would select a word of the next view, and so stop the updates. */
function selectNothingAfterControl(event) {
  if (event.detail === 1) hasPressedControl = Boolean(event.target.closest("a, button"));
  else if (hasPressedControl) event.preventDefault();
}

document.body.replaceChildren();
addEventListener("mousedown", selectNothingAfterControl);
addEventListener("hashchange", () => show());
addEventListener("click", ({ target }) => target.closest("a")?.href === location.href && show()); // this causes no "hashchange"
shareToken(() => needsToken, show);
document.addEventListener("visibilitychange", () => nextRefresh !== null && refresh()); // a hidden tab is not updated
show();
