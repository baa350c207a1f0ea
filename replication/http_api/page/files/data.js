// Asks the node for data. If the node needs a token, it is in the page's address, or the user enters it once for each tab.

/** Where the API is. A proxy or an application may have put it under any path. */
const ROOT = new URL("../../", import.meta.url);

const KEY = `calliope-token${ROOT.pathname.slice(0, -1)}`; // nodes under other paths have other tokens

export class TokenNeeded extends Error {}

export function keepToken(token) {
  sessionStorage.setItem(KEY, token);
}

/** Keep the token of an address that a command has printed, and remove it from the address bar and the tab's history. */
export function takeTokenFromAddress() {
  const token = location.hash.match(/^#token=([\w-]+)$/)?.[1];
  if (!token) return;
  keepToken(token);
  history.replaceState(null, "", location.pathname + location.search);
}

export const hasToken = () => Boolean(sessionStorage.getItem(KEY));

function headers() {
  const token = sessionStorage.getItem(KEY);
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

async function answerTo(url, options) {
  let response, text;
  try {
    response = await fetch(new URL(`.${url}`, ROOT), options);
    text = await response.text();
  } catch {
    throw new Error("The server does not answer, so this page may be out of date. It keeps trying.");
  }
  if (response.status === 401) throw new TokenNeeded("This node needs a token.");
  if (response.ok) return JSON.parse(text, exact);
  const isJson = response.headers.get("Content-Type")?.includes("json"); // a proxy answers in HTML
  throw new Error((isJson && JSON.parse(text).error) || `The server answered ${response.status}.`);
}

/** Return the answer to a question. `parameters` may contain lists; empty values are left out. */
export async function ask(path, parameters = {}) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    for (const each of [value].flat()) if (each !== undefined && each !== null && each !== "") query.append(name, each);
  }
  const url = query.size ? `${path}?${query}` : path;
  return answerTo(url, { headers: headers() });
}

/** Have something changed, and return the answer. */
export async function change(path, body) {
  const sent = headers();
  sent.set("Content-Type", "application/json");
  return answerTo(path, { method: "POST", headers: sent, body: JSON.stringify(body) });
}
