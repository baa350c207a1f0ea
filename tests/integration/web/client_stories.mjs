// Stories of the JavaScript client against real servers: `node client_stories.mjs STORY URL TOKEN [OTHER_URL]`.
// The faults of the link, the clock and the tab are staged here, so that no story waits for real time.

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

const [story, url, token, otherUrl] = process.argv.slice(2);
const realFetch = fetch;
const realTimeout = setTimeout;

/** What happens to the next requests: each function gets the URL and the options of one. */
const faults = [];
const sent = [];
globalThis.fetch = (target, init) => {
  sent.push({ target, ...init });
  return (faults.shift() ?? realFetch)(target, init);
};

const badGateway = async () => new Response("<h1>502</h1>", { status: 502 });
const answering = (status, content) => async () => Response.json(content, { status });
const elsewhere = (target, init) => realFetch(String(target).replace(url, otherUrl), init);
const silence = () => new Promise(() => {});

async function lostAnswer(target, init) {
  await (await realFetch(target, init)).text();
  throw new TypeError("fetch failed");
}

/** Pass on an answer after a function has changed its headers, as a proxy does. */
const withHeaders = (change) => async (target, init) => {
  const response = await realFetch(target, init);
  const headers = new Headers(response.headers);
  change(headers);
  return new Response(response.body, { status: response.status, headers });
};

/** Pass on an answer byte by byte up to the end of a text. Then call `end` with the controller of the stream. */
const cutAfter = (text, end) => async (target, init) => {
  const response = await realFetch(target, init);
  let bytes = Buffer.alloc(0);
  for await (const chunk of response.body) {
    bytes = Buffer.concat([bytes, chunk]);
    if (bytes.includes(text)) break;
  }
  const rest = [...bytes.subarray(0, bytes.indexOf(text) + Buffer.byteLength(text))];
  const pull = (stream) => (rest.length ? stream.enqueue(Uint8Array.of(rest.shift())) : end(stream));
  return new Response(new ReadableStream({ pull }, { highWaterMark: 0 }), response);
};
const reset = (stream) => stream.error(new TypeError("terminated"));

/** The client's pauses end at once. Its wait for a silent link ends only when a story calls `endPatience`. */
let endPatience;
globalThis.setTimeout = (callback, ms, ...given) => {
  if (!new Error().stack.split("\n")[2].includes("client.mjs")) return realTimeout(callback, ms, ...given);
  if (ms <= 5000) return realTimeout(callback, 1, ...given);
  endPatience = () => callback(...given);
  return realTimeout(() => {}, 2 ** 30); // a timer that the client leaves behind keeps the story from ending
};
const silenceUntilNoticed = () => (setImmediate(() => endPatience()), silence());

const tab = (globalThis.document = Object.assign(new EventTarget(), { hidden: false }));
function setHidden(hidden) {
  tab.hidden = hidden;
  tab.dispatchEvent(new Event("visibilitychange"));
}

const { connect, RequestError } = await import("./client.mjs");
const statuses = new EventTarget();
const onStatus = (isConnected) => statuses.dispatchEvent(new Event(isConnected ? "connected" : "disconnected"));
const node = connect(url, { token, onStatus });

const SALE = { type: "PNCounter", method: "increment" };
const assign = (key, value) => node.change(key, { type: "LWWRegister", method: "assign", arguments: [value] });
const say = (stream, data) => node.append(stream, { type: "Said", data });
const next = async (feed) => (await feed.next()).value;

/** Send a request past the client and its faults. */
async function direct(method, path, body) {
  const response = await realFetch(url + path, { method, body, headers: { Authorization: `Bearer ${token}` } });
  assert.ok(response.ok, path);
  return response.text();
}
const sayDirectly = (stream, data) =>
  direct("POST", `/streams/${stream}/events`, JSON.stringify({ type: "Said", data }));

async function requestsOf(call) {
  const before = sent.length;
  await call();
  return sent.length - before;
}

const STORIES = {
  node() {
    test("a proxy that changes or removes the version hides no concurrent edit", async () => {
      const edit = (text, observed) =>
        node.change("title", { type: "MVRegister", method: "assign", arguments: [text], observed });
      const readThrough = (change) => (faults.push(withHeaders(change)), node.get("title"));
      await edit("draft");
      const withoutTag = await readThrough((headers) => headers.delete("ETag"));
      const onlyChangedTag = await readThrough((headers) => {
        headers.delete("Calliope-Observed");
        headers.set("ETag", `W/${headers.get("ETag").slice(0, -1)}-gzip"`);
      });
      const withNeither = await readThrough((headers) => (headers.delete("ETag"), headers.delete("Calliope-Observed")));
      assert.equal(onlyChangedTag.observed, withoutTag.observed);
      await edit("first", onlyChangedTag.observed);
      await edit("second", withoutTag.observed);
      await assert.rejects(edit("third", withNeither.observed), /nothing was sent.*Calliope-Observed/);
      assert.deepEqual((await node.get("title")).value.sort(), ["first", "second"]);
    });

    test("a change and an event count once after lost answers, a 502 and a silent link", async () => {
      const operation = { ...SALE, arguments: [5] };
      faults.push(badGateway, lostAnswer, silenceUntilNoticed, lostAnswer);
      const changing = node.change("sold", operation);
      operation.arguments[0] = 7;
      await changing;
      assert.equal((await node.get("sold")).value, 5);
      faults.push(lostAnswer, answering(429, {}), lostAnswer);
      assert.equal((await node.append("paid", { type: "Paid", expected_version: 0 })).sequence_number, 1);
      assert.equal(faults.length, 0);
    });

    test("a refusal reaches the caller after one request", async () => {
      const wrong = connect(url, { token: "wrong" });
      for (const [status, mayBeStored, call, fault] of [
        [400, false, () => node.change("sold", { ...SALE, method: "none" })],
        [401, false, () => wrong.change("sold", SALE)],
        [401, false, () => wrong.followEvents().next()],
        [404, false, () => connect(`${url}/none`, { token }).get("sold")],
        [409, false, () => node.append("paid", { type: "Paid", expected_version: 0 })],
        [504, true, () => node.change("late", { ...SALE, replicas: 3, timeout: 0.01 })],
        [507, false, () => node.change("sold", SALE), answering(507, { error: "full" })],
        [200, false, () => node.change("sold", SALE), async () => new Response("<h1>Log in</h1>")],
      ]) {
        if (fault) faults.push(fault);
        assert.equal(await requestsOf(() => assert.rejects(call, { name: "RequestError", status, mayBeStored })), 1);
      }
      assert.equal(await node.get("missing"), null);
    });

    test("a request is not sent again after a long sleep, or after its signal", async (context) => {
      const later = Date.now() + 3_600_000;
      faults.push(() => (context.mock.method(Date, "now", () => later), badGateway()));
      const change = (options) => node.change("slept", { ...SALE, ...options });
      assert.equal(await requestsOf(() => assert.rejects(change, { status: 502, mayBeStored: true })), 1);
      const stop = new AbortController();
      faults.push(() => (stop.abort(), silence()));
      await assert.rejects(change({ signal: stop.signal }), { name: "AbortError" });
      assert.equal(await requestsOf(() => assert.rejects(change({ signal: stop.signal }))), 0);
    });

    test("a 401 gets one fresh token, which concurrent requests share", async () => {
      const tokens = ["expired", token];
      const renewing = connect(url, { token: async () => tokens.shift() });
      await Promise.all([renewing.get("sold"), renewing.get("sold"), renewing.get("sold")]);
      const wrong = connect(url, { token: () => "wrong" });
      assert.equal(await requestsOf(() => assert.rejects(wrong.get("sold"), { status: 401 })), 2);
    });

    test("large integers stay exact, and texts stay texts", async () => {
      const data = { ids: [2n ** 63n - 1n, -(2n ** 53n), 2 ** 53 - 1], small: 0.1234567890123456, huge: 1e300 };
      data['"12345678901234567890\\'] = '\\" 12345678901234567890';
      assert.deepEqual((await say("exact", data)).data, data);
      assert.match(await direct("GET", "/streams/exact/events"), /\[9223372036854775807,/);
      for (const inexact of [2 ** 60, NaN]) await assert.rejects(say("exact", inexact), RangeError);
    });

    test("a feed of events continues after each kind of break", async () => {
      await say("room", "before");
      const withdrawn = 'event: failure\ndata: {"error":"withdrawn","status":401}\n\n';
      faults.push(
        cutAfter("\n\n", async (stream) => {
          for (const text of ["a🙂", "b\n\nid: 1", "c"]) await sayDirectly("room", text);
          reset(stream);
        }),
        badGateway,
        cutAfter('"data":"b', reset),
        async () => new Response(withdrawn, { headers: { "Content-Type": "text/event-stream" } }),
        cutAfter('"data":"c', silenceUntilNoticed),
      );
      const seen = [];
      for await (const event of node.followEvents({ stream: "room", after: "now" })) {
        if (seen.push(event.data) === 3) break;
      }
      assert.deepEqual([seen, faults], [["a🙂", "b\n\nid: 1", "c"], []]);
    });

    test("a feed continues with a fresh token when its token is withdrawn", async () => {
      const tokens = ["withdrawn-0123456789abcdef", token];
      const feed = connect(url, { token: () => tokens.shift() }).followEvents({ stream: "guarded" });
      await say("guarded", 1);
      assert.equal((await next(feed)).data, 1);
      await direct("POST", "/withdraw");
      await say("guarded", 2);
      assert.deepEqual([(await next(feed)).data, tokens], [2, []]);
      await feed.return();
    });

    test("a feed says that it cannot continue on a node with other events", async () => {
      await say("moved", "here");
      await connect(otherUrl, { token }).append("moved", { type: "Said", data: "there" });
      faults.push(cutAfter('"}\n\n', reset), elsewhere);
      const feed = node.followEvents({ stream: "moved" });
      assert.equal((await next(feed)).data, "here");
      await assert.rejects(feed.next(), (error) => error instanceof RequestError && error.status === 409);
    });

    test("a feed of keys reports the deletions of a break, and no others", async () => {
      for (const name of ["a", "b", "c"]) await assign(`card/${name}`, name);
      faults.push(
        cutAfter('present":true}\n\n', (stream) => direct("DELETE", "/key?name=card/a").then(() => reset(stream))),
        cutAfter("card/c", reset),
      );
      const seen = [];
      for await (const update of node.followKeys({ prefix: "card/" })) {
        seen.push(update.value ?? update);
        if (update.deleted) break;
      }
      assert.deepEqual(seen, ["a", "b", "c", "b", "b", "c", { key: "card/a", deleted: true }]);
    });

    test("a hidden tab learns where now is, closes its feed, and catches up when it is shown", async () => {
      setHidden(true);
      const stop = new AbortController();
      const feed = node.followEvents({ stream: "tab", after: "now", signal: stop.signal });
      const first = next(feed);
      await once(statuses, "disconnected");
      const request = sent.at(-1);
      await sayDirectly("tab", "while hidden");
      assert.ok(request.signal.aborted && request === sent.at(-1));
      setHidden(false);
      assert.equal((await first).data, "while hidden");
      setHidden(true);
      assert.ok(sent.at(-1).signal.aborted);
      const last = feed.next();
      stop.abort();
      assert.ok((await last).done);
    });
  },

  /** Both URLs lead to members of one cluster. */
  replicas() {
    test("a change that is repeated on another replica counts once", async () => {
      faults.push(lostAnswer, elsewhere);
      await node.change("sold", { ...SALE, timeout: 60 });
      assert.deepEqual(sent.map(({ body }) => "request_age" in JSON.parse(body)), [false, true]);
      assert.equal((await node.get("sold", { replicas: "all", timeout: 60 })).value, 1);
    });
  },

  /** The URL is that of a space. One of its devices is offline. */
  hub() {
    test("a repeated change succeeds on a hub", async () => {
      faults.push(badGateway, lostAnswer);
      await node.change("sold", SALE);
      assert.equal((await node.get("sold")).value, 1);
    });

    test("under another path, the error names the option that lets it succeed", async () => {
      const proxy = (target, init) => realFetch(String(target).replace("/board/", "/spaces/acme/"), init);
      const proxied = url.replace("/spaces/acme", "/board");
      const change = (options) => connect(proxied, { token, ...options }).change("sold", { ...SALE, timeout: 0.01 });
      faults.push(badGateway, proxy, badGateway, proxy);
      await assert.rejects(change(), { status: 504, message: /singleNode: true/ });
      await change({ singleNode: true });
      assert.equal((await node.get("sold")).value, 2);
    });
  },

  /** The other URL is that of an application, whose feed has the stream "orders". */
  application() {
    const application = connect(otherUrl);

    test("a feed of calliope.web continues after a break", async () => {
      for (const text of ["a", "b", "c"]) await say("orders", text);
      faults.push(cutAfter('"data":"b', reset), badGateway);
      const seen = [];
      for await (const event of application.followEvents({ path: "/orders" })) if (seen.push(event.data) === 3) break;
      assert.deepEqual(seen, ["a", "b", "c"]);
    });

    test("a refusal of an application has its reason", async () => {
      faults.push(answering(403, { detail: "not your order" }));
      await assert.rejects(application.followEvents({ path: "orders" }).next(), { message: /403: not your order/ });
    });

    test("a feed of calliope.web says that it cannot continue", async () => {
      const feed = application.followEvents({ path: "orders", after: "1-00000000" });
      await assert.rejects(feed.next(), { status: 409, message: /cannot continue without a gap/ });
    });
  },
};

STORIES[story]();
