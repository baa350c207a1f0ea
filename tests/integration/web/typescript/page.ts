// A page as a user writes it with the JavaScript client. It is only compiled; `calliope.js` is the node's /client.js.

import { connect, RequestError } from "./calliope.js";

export async function page(signal: AbortSignal): Promise<string | undefined> {
  const node = connect("/calliope", { token: async () => "secret", onStatus: (isConnected) => !isConnected });
  const list = await node.get("list", { replicas: 2 });
  await node.append("room", { type: "Said", data: { id: 2n ** 60n }, tags: ["vip"] });
  for await (const { key, deleted } of node.followKeys({ prefix: "card/", signal })) if (deleted) return key;
  for await (const event of node.followEvents({ stream: "room", after: "now", signal })) return event.feed_id;

  // @ts-expect-error the key may be missing
  list.value;
  // @ts-expect-error a change needs a method
  await node.change("list", { type: "RGA" });
  // @ts-expect-error a feed of keys needs a key or a prefix
  node.followKeys({ signal });

  try {
    const deletion = { type: "RGA", method: "delete", arguments: [0], observed: list?.observed };
    return (await node.change("list", deletion)).version;
  } catch (error) {
    if (error instanceof RequestError && error.mayBeStored) return error.status.toFixed();
  }
}
