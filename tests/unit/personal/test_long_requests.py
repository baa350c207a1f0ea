"""A request of many personal values checks the key file twice, and still notices a lost file and an erasure."""

import pytest

from calliope import StorageError
from calliope.personal import KeyFile, cipher
from calliope.personal.key_cache import CHECK_SECONDS
from calliope.personal.keyring import FORGOTTEN, Keyring
from tests.unit.personal.people import ADA, Registered, opened

EVENTS = [Registered("ada", ADA, str(number)) for number in range(10)]


def after_calls(count, name, action, monkeypatch):
    """Run an action after so many calls of a function of the cipher."""
    function, results = getattr(cipher, name), []

    def counted(*arguments):
        results.append(function(*arguments))
        if len(results) == count:
            action()
        return results[-1]

    monkeypatch.setattr(cipher, name, counted)


@pytest.mark.anyio
async def test_a_request_checks_the_key_file_twice_and_a_later_value_checks_it_again(tmp_path, monkeypatch):
    async with opened(tmp_path) as journal:
        stream, checks, rewrites = journal.event_stream("people", Registered), [], KeyFile.rewrites
        await stream.persist(EVENTS[0])
        monkeypatch.setattr(KeyFile, "rewrites", lambda keys: checks.append(keys) or rewrites(keys))

        await stream.persist(EVENTS)
        assert len(checks) == 2

        await stream.persist(Registered("ada", ADA))
        assert len(checks) == 3


@pytest.mark.anyio
async def test_a_request_is_refused_if_the_key_file_vanishes_while_it_is_encrypted(tmp_path, monkeypatch):
    async with opened(tmp_path) as journal:
        stream = journal.event_stream("people", Registered)
        await stream.persist(EVENTS[0])
        after_calls(10, "encrypted", (tmp_path / "keys.db").unlink, monkeypatch)

        with pytest.raises(StorageError, match=r"keys\.db"):
            await stream.persist(EVENTS)

        assert await stream.version() == 1


def test_an_erasure_in_the_middle_of_a_page_hides_the_rest(tmp_path, monkeypatch):
    seconds = [0.0]
    with KeyFile(tmp_path / "keys.db") as keys:
        ring = Keyring(lambda: keys, is_owner=False, now=lambda: seconds[0])
        ring.open()
        boxes = [ring.encrypted(b"secret", ["ada"]) for _ in range(4)]

        def erase():
            keys.destroy(keys.ids_of(["ada"]))
            seconds[0] += CHECK_SECONDS

        after_calls(2, "decrypted", erase, monkeypatch)

        assert ring.all_decrypted(boxes) == [b"secret", b"secret", FORGOTTEN, FORGOTTEN]
