"""`ViewList`: the views that have had personal data of a journal. It is kept with the keys, apart from backups.

Every key store can add a value under an id, unless the id is taken. So the list is made of keys without a subject:

    entry   id: a digest of the journal's id and a number from 0. Secret: the length and the digest of a text
    piece   id: a digest of an entry's secret and an offset. Secret: the 32 bytes of the text from there

One more list of this form names the journals that have a list, so that a journal with a new id finds them.

Nothing is deleted: a destroyed key would count as an erasure.

Invariant: the pieces of a text are durable before its entry.
"""

from hashlib import blake2b
from secrets import token_hex
from typing import NamedTuple

from calliope.errors import KeyStoreError
from calliope.personal.key_store import KEY_ID_BYTES, SECRET_BYTES, Key
from calliope.personal.keyring import Keyring
from calliope.stores.record import decode_plain, encode_plain

_ENTRIES_AT_ONCE = 32
_LENGTH_BYTES = 4
_JOURNALS = "journals"  # in place of a journal's id


class ListedView(NamedTuple):
    """A view: its projection and, if it is in a database, its id and its place."""

    name: str
    view_id: str = ""
    place: str = ""


class ViewList:
    """Reads and extends the list of one journal. Any number of processes may do so at once."""

    def __init__(self, keyring: Keyring, journal_id: str) -> None:
        self._keyring = keyring
        self._journal_id = journal_id.encode()

    async def entries(self) -> list[bytes]:
        """Return all entries. They differ, even if they name the same view."""
        entries: list[bytes] = []
        while True:
            ids = [_id(self._journal_id, len(entries) + step) for step in range(_ENTRIES_AT_ONCE)]
            found = await self._keyring.find(ids)
            for each in ids:
                if each not in found:
                    return entries
                entries.append(self._intact(found[each]))

    async def views(self, entries: list[bytes]) -> list[ListedView]:
        """Return the view of each entry."""
        found = await self._keyring.find([each for entry in entries for each in _pieces(entry)])
        texts = [b"".join(self._intact(found.get(each)) for each in _pieces(one))[: _length(one)] for one in entries]
        return [ListedView(*decode_plain(text)[1:4]) for text in texts]

    async def add(self, view: ListedView) -> None:
        """Append an entry durably."""
        text = encode_plain([token_hex(4), *view])
        entry = len(text).to_bytes(_LENGTH_BYTES) + blake2b(text, digest_size=SECRET_BYTES - _LENGTH_BYTES).digest()
        padded = text + bytes(SECRET_BYTES)
        await self._keyring.add([Key(each, padded[at : at + SECRET_BYTES]) for each, at in _pieces(entry).items()])
        while entry not in (entries := await self.entries()):  # another process may take the number first
            await self._keyring.add([Key(_id(self._journal_id, len(entries)), entry)])

    def _intact(self, secret: bytes | None) -> bytes:
        if secret is None:
            raise KeyStoreError("the key store has lost a part of its list of views; restore it from a backup")
        return bytes(secret)


async def listed_journals(keyring: Keyring) -> set[str]:
    """Return the ids of the journals that have a list."""
    journals = ViewList(keyring, _JOURNALS)
    return {each.name for each in await journals.views(await journals.entries())}


async def list_journal(keyring: Keyring, journal_id: str) -> None:
    """Make sure that other journals find the list of this one."""
    if journal_id not in await listed_journals(keyring):
        await ViewList(keyring, _JOURNALS).add(ListedView(journal_id))


def _length(entry: bytes) -> int:
    return int.from_bytes(entry[:_LENGTH_BYTES])


def _pieces(entry: bytes) -> dict[bytes, int]:
    """Return the offsets of an entry's pieces, by their ids."""
    return {_id(entry, at): at for at in range(0, _length(entry), SECRET_BYTES)}


def _id(owner: bytes, number: int) -> bytes:
    return blake2b(owner + number.to_bytes(8), digest_size=KEY_ID_BYTES, person=b"calliope:views").digest()
