// Two official clients. Node 20 needs --experimental-websocket. Arguments: the bundle's URL, and two server URLs.
const [bundle, ...urls] = process.argv.slice(2);
const { Y, WebsocketProvider } = await import(bundle);
const until = async (condition) => { while (!condition()) await new Promise((done) => setTimeout(done, 10)); };
const [ada, bob] = urls.map((url) => new WebsocketProvider(url, "plan", new Y.Doc(), { disableBc: true }));
const text = (client) => client.doc.getText("text");
const nameAt = (client, other) => client.awareness.getStates().get(other.doc.clientID)?.name;

text(ada).insert(0, "before 😀", { bold: true });
ada.awareness.setLocalStateField("name", "Ada");
await until(() => text(bob).length && nameAt(bob, ada) === "Ada");
ada.disconnect();
await until(() => !nameAt(bob, ada));
text(ada).insert(0, "offline ");
text(bob).insert(text(bob).length, " online");
ada.connect();
await until(() => text(ada).length === 24 && text(bob).length === 24 && nameAt(bob, ada) === "Ada");
console.log(text(ada).toString(), "=", text(bob).toString());

// A large change comes in pieces, and takes effect at once.
const sizes = [], lengths = [], images = (client) => client.doc.getArray("images");
bob.ws.addEventListener("message", ({ data }) => sizes.push(data.byteLength));
bob.doc.on("update", () => lengths.push(text(bob).length, images(bob).length));
ada.doc.transact(() => {
  text(ada).insert(3, "ü😀".repeat(1e5));
  text(ada).delete(0, 2);
  images(ada).push([..."abcdefgh"].map((letter) => letter.repeat(1e5)));
});
await until(() => JSON.stringify([text(ada), images(ada)]) === JSON.stringify([text(bob), images(bob)]));
console.log(lengths.join(), Math.max(...sizes) < 6e5);

text(ada).insert(0, "x".repeat(42e6));
console.log((await new Promise((closed) => ada.on("closed", closed))).code, bob.wsconnected);
process.exit(0);
