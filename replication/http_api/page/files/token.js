// The token of this tab. It comes from the address that a command has printed, from the reader, or from another tab.
// It is kept only as long as the tab: `localStorage` would keep it on disk for ever, and a cookie would reach other ports.

const KEY = `calliope-token${new URL("../../", import.meta.url).pathname.slice(0, -1)}`; // nodes under other paths have other tokens

/** Reaches only the tabs of this origin in this profile of the browser. A message is a token, or null to ask for one. */
const tabs = new BroadcastChannel(KEY);

const refused = new Set();

/** The token that the server has accepted last, and the one that the reader has given last, until it is accepted. */
let accepted = null, given = null;

export const currentToken = () => sessionStorage.getItem(KEY);

/** Keep a token that the reader has given: alone, in the printed address, or in the line of its file. */
export function keepToken(text) {
  given = text.match(/#token=([\w-]+)/)?.[1] ?? text.replace(/^(Authorization:\s*)?Bearer\s+/i, "");
  sessionStorage.setItem(KEY, given);
}

/** Keep the token of an address that a command has printed, and remove it from the address bar and the tab's history. */
export function takeTokenFromAddress() {
  if (!/^#token=[\w-]+$/.test(location.hash)) return;
  keepToken(location.hash);
  history.replaceState(null, "", location.pathname + location.search);
}

/** Note that the server has accepted a token. Tabs that need one get it, as after a restart of the server. */
export function noteAccepted(token) {
  if (!token || token === accepted || token !== currentToken()) return;
  [accepted, given] = [token, null];
  tabs.postMessage(token);
}

/** Note that the server has refused the present token, or needs one. Return what to tell the reader. */
export function noteRefused() {
  const token = currentToken();
  accepted = null;
  refused.add(token);
  if (given !== null) { // another tab's token, with other rights, must not pass for the one that the reader gave
    sessionStorage.removeItem(KEY);
    given = null;
    return "This token is wrong.";
  }
  tabs.postMessage(null);
  return token ? "The earlier token is no longer valid. A command makes a new token at each start, so enter the new one." : "";
}

/** Give the token to other tabs that ask. Take one of theirs while `isNeeded` says so, and then call `onTaken`. */
export function shareToken(isNeeded, onTaken) {
  tabs.onmessage = ({ data: token }) => {
    if (token === null) {
      if (accepted) tabs.postMessage(accepted);
    } else if (isNeeded() && given === null && !refused.has(token)) {
      sessionStorage.setItem(KEY, token);
      onTaken();
    }
  };
}
