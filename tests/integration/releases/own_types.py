"""An application with types of its own that are named `Tree` and `RichText`. It runs with any release.

Arguments: a word to add, the path of the journal, and the options of `Node.open` as JSON. It prints all words.
"""

import asyncio
import json
import sys

from crdts import ORMap, ORSet
from replication import Node


class Tree(ORSet):
    __slots__ = ()


class RichText(ORSet):
    __slots__ = ()


async def main(word: str, path: str, options: str) -> None:
    replicas = 2 if json.loads(options).get("peers") else 1
    async with Node.open(path, **json.loads(options)) as node:
        keys = node.replicator
        await keys.update("oak", Tree, lambda oak: oak.add(word))
        await keys.update("page", ORMap, lambda page: page.update("body", RichText, lambda body: body.add(word)))
        await node.wait_until_held(replicas, 100)
        oak, page = await keys.get("oak", Tree, replicas, 100), await keys.get("page", ORMap, replicas, 100)
        sys.stdout.write(json.dumps([sorted(oak), sorted(page["body"])]))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
