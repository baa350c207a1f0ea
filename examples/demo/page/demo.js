// Three replicas side by side. The page asks for their values several times a second and shows where they differ.

import { html, nothing, render } from "/ui/files/lit-html.js";
import { LATE, ask, change, watched } from "/ui/files/data.js";
import { counted, pill } from "/ui/files/parts.js";
import { deliveries, network, runs, travel } from "/ui/network.js";

const REFRESH_MILLISECONDS = 200;

const DELIVERIES_SHOWN = 5;

const STATES = { up: ["good", "running"], severed: ["warn", "cut off"], killed: ["bad", "killed"], down: ["bad", "stopped"] };

let replicas = [], delivered = [], problem = "", outage = "";

/** Have something done. Only `refresh` takes the new state, so an older answer never replaces a newer one. */
async function act(replica, what, text) {
  try {
    problem = "";
    await change("/ui/data/replicas", { replica, do: what, text });
  } catch (error) {
    problem = error.message;
  }
}

/** Return a handler that ignores the second click of a double click, because by then another button may be in its place. */
const once = (replica, what, text) => (event) => event.detail > 1 || act(replica, what, text);

function add(replica, event) {
  event.preventDefault();
  const text = new FormData(event.target).get("item").trim();
  event.target.reset();
  if (text) act(replica, "add", text);
}

/** The items of all running replicas, so that equal items stand in one row. */
function items({ name, cart }, running) {
  const all = [...new Set(running.flatMap((each) => each.cart))].sort();
  if (!all.length) return html`<p class="quiet">The list is empty.</p>`;
  return html`<ul class="items">${all.map((item) => {
    if (!cart.includes(item)) return html`<li class="absent"><span>${item}</span><em>not here</em></li>`;
    const lacking = running.filter((each) => !each.cart.includes(item)).map((each) => each.name);
    return html`<li class=${lacking.length ? "present differs" : "present"}><span>${item}</span>
      ${lacking.length ? html`<em>not at ${lacking.join(", ")}</em>` : nothing}
      <button aria-label="Remove ${item}" @click=${once(name, "remove", item)}>×</button></li>`;
  })}</ul>`;
}

function controls(replica, running) {
  const { name, state, visits } = replica, differs = running.some((each) => each.visits !== visits);
  return html`<div class="visits ${differs ? "differs" : ""}"><span>Visits <strong>${visits}</strong></span>
      ${differs ? html`<em>differs</em>` : nothing}<button @click=${() => act(name, "visit")}>Add one</button></div>
    <form @submit=${(event) => add(name, event)}><label>Shopping list<input name="item" maxlength="40" autocomplete="off"></label><button class="primary">Add</button></form>
    ${items(replica, running)}
    <div class="faults"><button @click=${once(name, state === "up" ? "sever" : "mend")}>${state === "up" ? "Cut its network" : "Connect it again"}</button>
      <button class="bad" @click=${once(name, "kill")}>Kill it</button></div>`;
}

const ended = ({ name, is_changing: isChanging }) => html`<p class="quiet">Its process has ended, so it cannot read or write. Its data is on its disk.</p>
  <div class="faults">${isChanging ? html`<span class="quiet">Please wait…</span>` : html`<button class="primary" @click=${once(name, "restart")}>Start it again</button>`}</div>`;

const card = (replica, running) => html`<section class="card ${replica.state}" aria-label=${replica.name}>
  <h2>${replica.name} ${pill(...STATES[replica.state])}</h2>${runs(replica) ? controls(replica, running) : ended(replica)}</section>`;

const delivery = ({ from, to, writer, count, isConcurrent }) =>
  html`<li><span>${from} → ${to} ${isConcurrent ? pill("warn", "concurrent") : nothing}</span> <span class="quiet">${counted(count, "operation")}${writer === from ? "" : ` of ${writer}`}</span></li>`;

function verdict(running) {
  if (!running.length) return ["bad", "No replica runs."];
  const isEqual = new Set(running.map(({ visits, cart }) => JSON.stringify([visits, cart]))).size === 1;
  return isEqual ? ["good", "All running replicas show the same."] : ["warn", "The replicas differ: changes have not arrived everywhere."];
}

function draw() {
  const running = replicas.filter(runs), [tone, text] = verdict(running), alert = outage || problem;
  render(html`<header><strong class="brand">Calliope</strong><span class="quiet">Three replicas</span></header><main>
      <p class="intro">Each replica is a process with its own journal. Write at one of them and watch the others. Then cut the
        network of one, write on both sides, and connect it again.</p>
      ${alert ? html`<p class="notice" role="alert">${alert}</p>` : nothing}
      <div class="card stage">${network(replicas)}
        <div><p role="status" class=${tone}>${text}</p><h2>Latest deliveries</h2>
          <ol class="deliveries" aria-label="Latest deliveries">${delivered.map(delivery)}</ol>
          ${delivered.length ? nothing : html`<p class="quiet">None yet. Add a visit or an item.</p>`}</div></div>
      <div class="cards">${replicas.map((replica) => card(replica, running))}</div></main>`, document.body);
}

async function refresh() {
  const before = replicas;
  try {
    ({ replicas } = await watched(ask("/ui/data/replicas"), () => {
      outage = LATE;
      draw();
    }));
    outage = "";
  } catch {
    outage = "The demonstration has ended, or does not answer.";
  }
  const arrived = deliveries(before, replicas);
  delivered = [...arrived, ...delivered].slice(0, DELIVERIES_SHOWN);
  if (!document.querySelector("button:active")) draw(); // a pressed button must not move before the click
  arrived.forEach(travel);
  setTimeout(refresh, REFRESH_MILLISECONDS);
}

refresh();
