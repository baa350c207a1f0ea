"""What a key store must do, for programs that keep keys in a place of their own.

A store has one key for each person, the *subject*, and remembers which keys were destroyed. It also has keys without a
subject: those of replicated streams, whose people the journal knows. Its methods are called from worker
threads, several at once, and in rare cases from the event loop; they should answer in milliseconds.
"""

from collections.abc import Collection, Mapping
from contextvars import ContextVar
from typing import NamedTuple, Protocol, runtime_checkable

from calliope.errors import KeyStoreError

KEY_ID_BYTES = 16

SECRET_BYTES = 32

ON_EVENT_LOOP = ContextVar("calliope_keys_on_event_loop", default=False)
"""True during a call from the event loop. A store must then raise `StorageError`, and not wait for an absent server."""


class Key(NamedTuple):
    """A key.

    Attributes:
        id: 16 random bytes; encrypted values name their key by it.
        secret: 32 random bytes for AES-256.
    """

    id: bytes
    secret: bytes


@runtime_checkable
class KeyStore(Protocol):
    """Keeps the keys of all subjects."""

    def keys_of(self, subjects: Collection[str]) -> Mapping[str, Key]:
        """Return the key of each subject, and make those that are missing.

        A new key is durable when this returns. If two processes ask for the key of a new subject, both get the same.
        """
        ...

    def ids_of(self, subjects: Collection[str]) -> Collection[bytes]:
        """Return the ids of the keys that these subjects have now; make none."""
        ...

    def subjects(self) -> Mapping[str, bytes]:
        """Return every subject that has a key, with the id of the key."""
        ...

    def add(self, keys: Collection[Key]) -> None:
        """Store keys without a subject durably. Skip ids that are known: a destroyed key must stay destroyed."""
        ...

    def find(self, key_ids: Collection[bytes]) -> Mapping[bytes, bytes | None]:
        """Return the secrets of keys; None for a key that was destroyed. Keys that were never here are left out."""
        ...

    def destroy(self, key_ids: Collection[bytes]) -> None:
        """Erase keys and the names of their subjects durably, and remember their ids as destroyed.

        This also remembers ids that were never here. Destroying a key twice changes nothing.
        """
        ...

    def destroyed_count(self) -> int:
        """Return a number that grows whenever a key is destroyed, by any process."""
        ...


@runtime_checkable
class ListingKeyStore(KeyStore, Protocol):
    """A store that lists its destroyed keys. Without this method, a journal destroys keys one by one."""

    def destroyed_ids(self) -> Collection[bytes]:
        """Return the ids of all destroyed keys."""
        ...


@runtime_checkable
class ClosingKeyStore(KeyStore, Protocol):
    """A store that has files or connections open."""

    def close(self) -> None:
        """Close them. Closing twice does nothing."""
        ...


def forked_error(store: KeyStore) -> KeyStoreError:
    """Return the error for a store whose connection belongs to the parent of this process."""
    return KeyStoreError(
        f"this process was forked after {store!r} was opened, and two processes cannot share its connection;"
        " pass the path or the URL as `keys`, so that each process opens the store for itself"
    )
