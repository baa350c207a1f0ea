"""A hub that opens its web page, and tries a backup."""

import asyncio

import aiohttp

from replication.http_api.server import Tokens, serving
from replication.spaces import Hub, SpaceError, back_up_hub


async def main() -> None:
    async with Hub.open("hub") as hub, aiohttp.ClientSession() as browser:
        await hub.registry.add_space("acme")
        async with hub.space("acme") as acme, serving(acme.node, "127.0.0.1:0", Tokens(admit_all=True)) as url:
            (acme.folder / "photo.jpg").write_bytes(b"a photo")
            async with browser.get(f"{url}/ui") as page:
                print("the page answers", page.status)
        try:
            await back_up_hub(hub.registry, "backups")
        except SpaceError as error:
            print(error)


asyncio.run(main())
