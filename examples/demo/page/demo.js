// Three replicas side by side. The page asks for their values several times a second and shows whether they agree.

import { html, nothing, render, svg } from "/ui/files/lit-html.js";
import { ask, change } from "/ui/files/data.js";

const REFRESH_MILLISECONDS = 200;

const PLACES = { berlin: [150, 30], lisbon: [50, 130], oslo: [250, 130] };

let replicas = [], problem = "";

async function act(replica, what, text) {
  try {
    problem = "";
    ({ replicas } = await change("/ui/data/replicas", { replica, do: what, text }));
  } catch (error) {
    problem = error.message;
  }
  draw();
}

function add(replica, event) {
  event.preventDefault();
  const text = new FormData(event.target).get("item").trim();
  event.target.reset();
  if (text) act(replica, "add", text);
}

function network() {
  const links = replicas.flatMap((one) => one.connected.filter((other) => one.name < other).map((other) => [one.name, other]));
  return html`<svg viewBox="0 0 300 160" width="300" height="160" role="img" aria-label="${links.length} of 3 links work">
    ${links.map(([one, other]) => svg`<line class="seen" x1=${PLACES[one][0]} y1=${PLACES[one][1]} x2=${PLACES[other][0]} y2=${PLACES[other][1]}></line>`)}
    ${replicas.map(({ name, state }) => svg`<a class=${state === "up" ? "" : "concurrent"}><circle cx=${PLACES[name][0]} cy=${PLACES[name][1]} r="9"></circle></a>
      <text text-anchor="middle" x=${PLACES[name][0]} y=${PLACES[name][1] + (name === "berlin" ? -15 : 24)}>${name}</text>`)}</svg>`;
}

function card({ name, state, is_changing, visits, cart }) {
  const runs = state === "up" || state === "severed";
  return html`<section class="card" aria-label=${name}>
    <h2>${name} <span class=${state === "up" ? "quiet" : "bad"}>${{ up: "connected", severed: "cut off", killed: "killed", down: "stopped" }[state]}</span></h2>
    ${runs ? html`
      <p>Visits: <strong data-name="visits">${visits}</strong> <button @click=${() => act(name, "visit")}>Add one</button></p>
      <ul>${cart.map((item) => html`<li>${item} <button aria-label="Remove ${item}" @click=${() => act(name, "remove", item)}>×</button></li>`)}</ul>
      <form @submit=${(event) => add(name, event)}><label>Shopping list<input name="item" maxlength="40" autocomplete="off"></label><button>Add</button></form>
      <p><button @click=${() => act(name, state === "up" ? "sever" : "mend")}>${state === "up" ? "Cut its network" : "Connect it again"}</button>
        <button @click=${() => act(name, "kill")}>Kill it</button></p>`
    : is_changing ? html`<p>Please wait…</p>`
    : html`<p>Its process has ended. Its data is on its disk.</p><p><button @click=${() => act(name, "restart")}>Start it again</button></p>`}
  </section>`;
}

function draw() {
  const running = replicas.filter(({ state }) => state === "up" || state === "severed");
  const isEqual = new Set(running.map(({ visits, cart }) => JSON.stringify([visits, cart]))).size <= 1;
  render(html`<header><strong>Three replicas</strong></header><main>
      <p>Each replica is a process with its own journal. Write at one of them and watch the others. Then cut the network of
        one, write on both sides, and connect it again.</p>
      ${problem ? html`<p class="notice" role="alert">${problem}</p>` : nothing}
      <div class="columns"><div>${network()}</div>
        <p role="status" class=${isEqual ? "" : "bad"}>${isEqual ? "All running replicas show the same." : "The replicas differ: changes have not arrived everywhere."}</p></div>
      <div class="cards">${replicas.map(card)}</div></main>`, document.body);
}

async function refresh() {
  try {
    ({ replicas } = await ask("/ui/data/replicas"));
  } catch {
    problem = "The demonstration has ended.";
  }
  draw();
  setTimeout(refresh, REFRESH_MILLISECONDS);
}

refresh();
