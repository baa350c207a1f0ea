// Asks the node for data, with the token of this tab if it has one.

import { currentToken, noteAccepted } from "./token.js";

/** Where the API is. A proxy or an application may have put it under any path. */
const ROOT = new URL("../../", import.meta.url);

/** After this time without an answer, a page says that it may be out of date. The request goes on. */
const LATE_SECONDS = 5;

/** After this time a request is given up, because its connection may be dead. */
const REQUEST_SECONDS = 60;

export const LATE = "The server does not answer, so this page may be out of date. It keeps trying.";

const UNCONFIRMED = "The server has not confirmed this change. Check whether it was made before you try again.";

export class TokenNeeded extends Error {}

function headers() {
  const token = currentToken();
  try {
    return new Headers(token ? { Authorization: `Bearer ${token}` } : {});
  } catch {
    throw new TokenNeeded("A header cannot contain this token.");
  }
}

/** Keep the digits of an integer that a JavaScript number would round, such as a 64-bit id. JSON.stringify writes them. */
function exact(key, value, context) {
  const isRounded = typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d+$/.test(context?.source);
  return isRounded ? JSON.rawJSON(context.source) : value;
}

/** Return the server's answer. `unanswered` is the error if there is none, or only one of a proxy. */
async function answerTo(url, options, unanswered) {
  const token = currentToken();
  let response, text;
  try {
    response = await fetch(new URL(`.${url}`, ROOT), { ...options, signal: AbortSignal.timeout(REQUEST_SECONDS * 1000) });
    text = await response.text();
  } catch {
    throw new Error(unanswered);
  }
  if (response.status === 401) throw new TokenNeeded("This node needs a token.");
  const isJson = response.headers.get("Content-Type")?.includes("json"); // a proxy answers in HTML
  if (!isJson) throw new Error(`${unanswered} (A proxy answered with the status ${response.status}.)`);
  if (!response.ok) throw new Error(JSON.parse(text).error || `The server answered ${response.status}.`);
  noteAccepted(token);
  return JSON.parse(text, exact);
}

/** Return the result of some work, and call `onLate` if the work takes so long that the reader should know. */
export async function watched(work, onLate) {
  const timer = setTimeout(onLate, LATE_SECONDS * 1000);
  try {
    return await work;
  } finally {
    clearTimeout(timer);
  }
}

/** Return the answer to a question. `parameters` may contain lists; empty values are left out. */
export async function ask(path, parameters = {}) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    for (const each of [value].flat()) if (each !== undefined && each !== null && each !== "") query.append(name, each);
  }
  const url = query.size ? `${path}?${query}` : path;
  return answerTo(url, { headers: headers() }, LATE);
}

/** Have something changed, and return the answer. */
export async function change(path, body) {
  const sent = headers();
  sent.set("Content-Type", "application/json");
  return answerTo(path, { method: "POST", headers: sent, body: JSON.stringify(body) }, UNCONFIRMED);
}
