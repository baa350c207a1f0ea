"""A story in which `size` clients follow one large key through the HTTP API."""

import aiohttp

from crdts import LWWMap, Tree
from replication.http_api import Tokens, serving

CARDS = 500
PATHS = ("/key/feed?name=board&observed=true", "/updates?offsets=utf-16&observed=true")


def fill(board):
    board.add("todo")
    board.add("done")
    for number in range(CARDS):
        board.add(f"card-{number}", "todo")
        board.update(f"card-{number}", LWWMap, lambda card: card.assign("title", "Paint the fence"))


async def next_values(feeds):
    for feed in feeds:
        while (await feed.content.readline()) == b"\n":  # a sign of life
            pass


async def board_viewers(bench, size):
    """The counts include the clients, which run in this process."""
    node = await bench.enter(bench.node())
    await node.replicator.update("board", Tree, fill)
    url = await bench.enter(serving(node, "127.0.0.1:0", Tokens(admit_all=True)))
    client = await bench.enter(aiohttp.ClientSession(url, read_bufsize=2**20))
    feeds = [await client.get(PATHS[number % 2]) for number in range(size)]
    await next_values(feeds)

    async def move(number):
        await node.replicator.update("board", Tree, lambda board: board.move(f"card-{number}", "done"))
        await next_values(feeds)

    await bench.each("move a card", move, 2)
