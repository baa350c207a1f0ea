// The page of the shop. Each click sends one command with a new id, and repeats it with the same id if the network fails.
// Each box shows the view of one part.
"use strict";

const REFRESH_MILLISECONDS = 300, TIMEOUT_MILLISECONDS = 5000, DOUBLE_CLICK_MILLISECONDS = 600, RETRYING_MILLISECONDS = 10000;

const boxes = { sales: "reservation", invoicing: "invoice", shipping: "shipment", headquarters: "order" };
const byId = (id) => document.getElementById(id);
const pause = (milliseconds) => new Promise((resolve) => setTimeout(resolve, milliseconds));

let addresses = {};
let order = ""; // the UUID that the reservation, the order, the invoice and the shipment share

const address = (part, uuid) => `${addresses[part]}/${boxes[part]}s/${boxes[part]}-${uuid}`;

/** Return the status and the content of an answer, or null if there is none. */
async function answerTo(url, request = {}) {
  try {
    const response = await fetch(url, { ...request, signal: AbortSignal.timeout(TIMEOUT_MILLISECONDS) });
    return { status: response.status, content: await response.json() };
  } catch {
    return null;
  }
}

/** Like `answerTo`, but try for some seconds: a part that was killed starts again. */
async function answerAfterRetries(url, request) {
  const end = performance.now() + RETRYING_MILLISECONDS;
  for (;;) {
    const answer = await answerTo(url, request);
    if (answer || performance.now() > end) return answer;
    await pause(REFRESH_MILLISECONDS);
  }
}

/** Send a command for an order. Return "done", or what went wrong. */
async function carryOut(part, uuid, type, fields = {}) {
  const headers = { "Command-Type": type, "Command-Id": crypto.randomUUID(), "Content-Type": "application/json" };
  const answer = await answerAfterRetries(address(part, uuid), { method: "POST", headers, body: JSON.stringify(fields) });
  if (!answer) return `${part} does not answer, so the command may not have been carried out`;
  return answer.status === 200 ? "done" : (answer.content.reasons || [answer.content.error]).join("; ");
}

async function pay(uuid, type) {
  const invoice = await answerAfterRetries(address("invoicing", uuid));
  if (invoice?.status === 200) return carryOut("invoicing", uuid, type, { amount: invoice.content.amount });
  return invoice?.status === 404 ? "there is no invoice yet" : "invoicing does not answer, so nothing was paid";
}

function tell(text, isRefused = false) {
  byId("answer").textContent = text;
  byId("answer").className = isRefused ? "refused" : "";
}

/** Let a button or a form send a command for the present order. Its button is disabled until a double click has passed. */
function offer(id, type, send, prepare = () => {}) {
  const form = byId(id).closest("form"), button = form?.querySelector("button") ?? byId(id);
  byId(id).addEventListener(form ? "submit" : "click", async (event) => {
    event.preventDefault();
    if (button.ariaDisabled) return;
    prepare();
    if (!order) return tell("Create a reservation first, or choose an order.", true);
    const uuid = order, doubleClick = pause(DOUBLE_CLICK_MILLISECONDS);
    button.ariaDisabled = "true"; // `disabled` would take the keyboard focus away
    tell(`${type}: waiting for the answer`);
    const result = await send(uuid, type, form?.elements);
    if (uuid === order) tell(`${type}: ${result}`, result !== "done");
    else if (result !== "done") tell(`${type} for the previous order: ${result}`, true);
    await doubleClick;
    button.ariaDisabled = null;
  });
}

/** Show the order that the address names, and nothing of the previous one. */
function openOrder() {
  order = location.hash.match(/^#([0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12})$/)?.[1] ?? "";
  for (const list of document.querySelectorAll("dl")) list.replaceChildren();
  tell("");
}

/**
 * Give a list one child for each [key, fill] pair, in their order. A child stays as long as its key does, because
 * replacing it would end a selection in it, and lose a click on it.
 */
function update(list, kind, entries) {
  if (list.matches(":active")) return; // a new child would move the pressed one away from the pointer
  const keys = new Set(entries.map(([key]) => key)), children = new Map();
  for (const child of [...list.children]) {
    if (keys.has(child.dataset.key)) children.set(child.dataset.key, child);
    else child.remove();
  }
  entries.forEach(([key, fill], index) => {
    const child = children.get(key) ?? document.createElement(kind);
    child.dataset.key = key;
    fill(child);
    if (list.children[index] !== child) list.insertBefore(child, list.children[index] ?? null);
  });
}

/** Set the text of the child of some kind, which is created if necessary. Return that child. */
function write(parent, kind, text) {
  const child = parent.querySelector(kind) ?? parent.appendChild(document.createElement(kind));
  if (child.textContent !== text) child.textContent = text;
  return child;
}

const lineText = (line) => `${line.quantity} × ${line.product} at ${line.price}`;

function fieldText(name, value) {
  if (name === "pay_until") return new Date(value).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "medium" });
  return Array.isArray(value) ? value.map(lineText).join(", ") : String(value ?? "");
}

async function showBox(part) {
  const uuid = order, answer = uuid ? await answerTo(address(part, uuid)) : { status: 404 };
  const isAnswered = [200, 404].includes(answer?.status);
  document.querySelector(`#${part} .silent`).hidden = isAnswered;
  if (!isAnswered || uuid !== order) return;
  const fields = answer.status === 200 ? Object.entries(answer.content) : [];
  update(document.querySelector(`#${part} dl`), "div", fields.map(([name, value]) => [name, (row) => {
    write(row, "dt", name.replace("_", " "));
    write(row, "dd", fieldText(name, value)).dataset.name = name;
  }]));
}

async function showOrders() {
  const answer = await answerTo(`${addresses.headquarters}/orders`);
  byId("orders-silent").hidden = answer?.status === 200;
  if (answer?.status !== 200) return;
  update(byId("orders"), "li", answer.content.map((one) => [one.id, (item) => {
    const text = `${one.customer}, ${one.total}: ${one.status}${one.reason ? `, ${one.reason}` : ""}`;
    write(item, "a", text).href = `#${one.id.replace("order-", "")}`;
  }]));
}

/** Each box has a loop of its own, so a part that hangs does not hold up the other boxes. */
async function repeat(show) {
  for (;;) {
    await show();
    await pause(REFRESH_MILLISECONDS);
  }
}

function beginOrder() {
  history.replaceState(null, "", `#${crypto.randomUUID()}`);
  openOrder();
}

offer("create", "create-reservation", (uuid, type, { customer }) => carryOut("sales", uuid, type, { customer: customer.value }), beginOrder);
offer("reserve", "reserve-product", (uuid, type, { product, quantity }) => carryOut("sales", uuid, type, {
  product: product.value, price: product.selectedOptions[0].dataset.price, quantity: quantity.valueAsNumber,
}));
offer("confirm", "confirm-reservation", (uuid, type) => carryOut("sales", uuid, type));
offer("pay", "receive-payment", pay);
offer("deliver", "deliver-shipment", (uuid, type) => carryOut("shipping", uuid, type));
offer("withdraw", "withdraw-order", (uuid, type) => carryOut("headquarters", uuid, type));
addEventListener("hashchange", openOrder);
openOrder();

async function follow() {
  addresses = (await answerAfterRetries("/addresses.json"))?.content;
  if (!addresses) return tell("The shop does not answer. Start it, and load this page again.", true);
  for (const [part, url] of Object.entries(addresses)) {
    const link = Object.assign(document.createElement("a"), { textContent: part, href: `${url}/openapi.json` });
    byId("documents").append(link, " ");
  }
  for (const part of Object.keys(boxes)) repeat(() => showBox(part));
  repeat(showOrders);
}
follow();
