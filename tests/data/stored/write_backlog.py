"""Write the note of a hub that refuses a photo as `backlog-1.json`. Run it only for a new format."""

import asyncio
import shutil
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from replication import QuorumTimeoutError
from tests.integration.files.vans import attached, content, van
from tests.integration.spaces.hubs import admitted, hub_in


async def write(folder: Path) -> None:
    async with hub_in(folder) as hub:
        [secret] = await admitted(hub, "acme", "van")
        await hub.registry.set_limit("acme", 1_000_000)
        async with van(folder, "van", hub, secret=secret) as (node, jobs):
            await attached(node, jobs, "pump", content(1, 1_000_001))
            with suppress(QuorumTimeoutError):
                await node.sync()


if __name__ == "__main__":
    with TemporaryDirectory() as name:
        asyncio.run(write(Path(name)))
        shutil.copyfile(next(Path(name).rglob("backlog.json")), Path(__file__).with_name("backlog-1.json"))
