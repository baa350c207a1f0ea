"""A file in a folder that this user may not enter is not missing. That would suggest a restore, or skip a deletion."""

import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from calliope import Journal
from calliope.domain.projections.erasures.places import has_file, place_of
from calliope.errors import StorageError
from calliope.stores.opening import is_there
from calliope.verification.journal_file import verify_journal
from replication.spaces.backups.copies import _is_gone
from replication.spaces.folder import Folder

pytestmark = [pytest.mark.anyio, pytest.mark.skipif(sys.platform == "win32", reason="it has no modes")]

NOBODY = 65_534


@pytest.fixture
def folder() -> Iterator[Path]:
    """A folder that all users may enter; pytest's own folders are only open to one user."""
    with tempfile.TemporaryDirectory() as name:
        os.chmod(name, 0o755)
        yield Path(name)


@contextmanager
def closed(folder: Path) -> Iterator[None]:
    user = os.geteuid()
    folder.chmod(0)
    os.seteuid(user or NOBODY)  # root may enter everything
    try:
        yield
    finally:
        os.seteuid(user)
        folder.chmod(0o700)


@pytest.mark.parametrize("read_only", [False, True])
async def test_opening_names_the_denied_access(folder, read_only):
    (folder / "shop").mkdir()
    async with Journal.open(path := folder / "shop" / "shop.db"):
        pass
    with closed(folder), pytest.raises(StorageError, match="Permission denied"):
        async with Journal.open(path, read_only=read_only):
            pass


async def test_checks_name_the_denied_access(folder):
    (path := folder / "shop.db").touch()
    with closed(folder):
        with pytest.raises(StorageError, match="Permission denied"):
            await is_there(path)
        with pytest.raises(PermissionError):
            verify_journal(path)


def test_a_copy_of_personal_data_does_not_count_as_gone(folder):
    (path := folder / "view.db").touch()
    place = place_of(path)
    with closed(folder):
        assert has_file(place) is None
        assert not _is_gone(bytes(path))
    path.unlink()
    assert has_file(place) is False
    assert _is_gone(bytes(path))


def test_a_hub_does_not_skip_the_keys_that_it_cannot_erase(folder):
    hub = Folder(folder)
    hub.keys("ab12").parent.mkdir(parents=True)
    with closed(hub.keys("ab12").parent.parent), pytest.raises(PermissionError):
        hub.erase("ab12")
