"""`examples/inspections`: records on two tablets and a hub, and the recipe for photos."""

from datetime import date
from hashlib import sha256

import anyio
import pytest

from examples.inspections.__main__ import MemoryStorage, main
from examples.inspections.inspection import Inspection
from examples.inspections.photos import Photos
from examples.inspections.tablet import opened
from replication.spaces import Hub


class Unreachable(MemoryStorage):
    async def put(self, digest: str, content: bytes) -> None:
        raise OSError("no network")


@pytest.mark.slow
def test_offline_edits_merge_and_the_photo_reaches_the_other_tablet(tmp_path, capsys):
    anyio.run(main, tmp_path)
    assert capsys.readouterr().out.splitlines() == [
        "anna, offline: ['Mill: open (not yet synced)', 'Lift: open']",
        "anna, synced: ['Mill: open', 'Lift: open']",
        "ben sees: {'roof': True, 'valve': False} [b'a photo of the valve']",
        "report: ['1 done, minutes: 45, photos: 1', '1 open, minutes: 0, photos: 0']",
    ]


@pytest.mark.slow
@pytest.mark.anyio
@pytest.mark.parametrize("anyio_backend", ["asyncio"])
async def test_a_record_is_not_synced_until_its_photo_is_uploaded(tmp_path):
    async with Hub.open(tmp_path / "hub", listen="127.0.0.1:0") as hub:
        await hub.registry.add_space("acme")
        secret, storage = await hub.registry.add_device("acme", "anna"), MemoryStorage()
        async with opened(tmp_path, "anna", secret, Unreachable(), hub.address) as tablet:
            await tablet.attach(await tablet.inspections.insert(Inspection("Mill", date(2027, 3, 1))), b"valve")
            with pytest.raises(OSError, match="no network"):
                await tablet.sync()
            assert await tablet.lines() == ["Mill: open (not yet synced)"]
        async with opened(tmp_path, "anna", secret, storage, hub.address) as tablet:
            await tablet.sync()
            assert await tablet.lines() == ["Mill: open"]
    assert [*storage.photos.values()] == [b"valve"]


@pytest.mark.anyio
async def test_a_photo_is_missing_until_its_upload_and_then_stays_on_the_device(tmp_path):
    storage = MemoryStorage()
    anna, ben = Photos(tmp_path / "anna", storage), Photos(tmp_path / "ben", storage)
    digest = await anna.add(b"valve")
    assert (await anna.fetch(digest), await ben.fetch(digest)) == (b"valve", None)
    await anna.upload()
    assert await ben.fetch(digest) == b"valve"
    storage.photos.clear()
    assert (await anna.fetch(digest), await ben.fetch(digest)) == (b"valve", b"valve")


@pytest.mark.anyio
async def test_text_that_is_no_hash_and_bytes_that_are_not_the_photo_are_refused(tmp_path):
    storage, digest = MemoryStorage(), sha256(b"valve").hexdigest()
    photos = Photos(tmp_path, storage)
    (tmp_path / "journal.db").write_bytes(b"private")
    for text in ("../journal.db", str(tmp_path / "journal.db"), "", f"{digest}\n"):
        with pytest.raises(ValueError, match="named by its SHA-256"):
            await photos.fetch(text)
    storage.photos[digest] = b"other"
    with pytest.raises(ValueError, match="other bytes"):
        await photos.fetch(digest)
    assert [*(tmp_path / "cache").iterdir()] == []
