"""Saves the streams of a NATS server, and puts them back while it runs."""

import json

import nats


async def saved_streams(url, name, endings=("_notes", "_log", "")):
    """Do what `nats stream backup` does. Return a function that deletes the streams and restores them."""
    saved = {}

    async def ask(client, action, stream, **question):
        body = json.dumps(question).encode() if question else b""
        return json.loads((await client.request(f"$JS.API.STREAM.{action}.{stream}", body, 60)).data)

    async with await nats.connect(url) as client:
        for stream in [name + ending for ending in endings]:
            inbox, chunks = await client.subscribe(client.new_inbox()), []
            saved[stream] = await ask(client, "SNAPSHOT", stream, deliver_subject=inbox.subject), chunks
            while (message := await inbox.next_msg(60)).data:
                chunks.append(message.data)
                if message.reply:
                    await client.publish(message.reply)

    async def restore():
        async with await nats.connect(url) as client:
            for stream in saved:
                await ask(client, "DELETE", stream)
            for stream, (about, chunks) in saved.items():
                answer = await ask(client, "RESTORE", stream, config=about["config"], state=about["state"])
                for chunk in [*chunks, b""]:
                    await client.request(answer["deliver_subject"], chunk, 60)

    return restore
