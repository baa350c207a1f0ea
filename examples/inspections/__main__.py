"""Anna and Ben work offline on one inspection, and sync. The office then reads its report.

python -m examples.inspections
"""

import tempfile
from datetime import date
from functools import partial
from pathlib import Path

import anyio

from examples.inspections import office
from examples.inspections.inspection import Inspection
from examples.inspections.tablet import opened
from replication.spaces import Hub


async def main(folder: Path) -> None:
    async with Hub.open(folder / "hub", listen="127.0.0.1:0", running=office.running) as hub:
        await hub.registry.add_space("acme")
        anna = partial(opened, folder, "anna", await hub.registry.add_device("acme", "anna"))
        ben = partial(opened, folder, "ben", await hub.registry.add_device("acme", "ben"))

        async with anna(hub.address) as tablet:
            mill = await tablet.inspections.insert(Inspection("Mill", date(2027, 3, 1)))
            await tablet.inspections.insert(Inspection("Lift", date(2027, 3, 2)))
            await tablet.sync()
        async with ben(hub.address) as tablet:
            await tablet.sync()

        async with anna() as tablet:  # offline
            await tablet.attach(mill, b"a photo of the valve")
            async with tablet.inspections.edit(mill) as inspection:
                inspection.checklist["valve"] = False
                inspection.minutes += 30
            print("anna, offline:", await tablet.lines())
        async with ben() as tablet, tablet.inspections.edit(mill) as inspection:  # offline too
            inspection.checklist["roof"] = True
            inspection.minutes += 15
            inspection.status = "done"

        async with anna(hub.address) as tablet:
            await tablet.sync()
            print("anna, synced:", await tablet.lines())
        async with ben(hub.address) as tablet:
            await tablet.sync()
            for inspection in (await tablet.inspections.find("status = 'done'")).values():
                paths = [await tablet.node.files.fetch(each) for each in inspection.photos]
                print("ben sees:", inspection.checklist, [path.read_bytes() for path in paths])

        print("report:", await office.report(hub, "acme"))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        anyio.run(main, Path(temporary))
