"""Personal data in events: encrypted with a key for each person, so that destroying the key erases them.

Start reading at `marks.py`, with which classes mark their fields. `payloads.py` says how marked values are stored,
`keyring.py` encrypts with the keys that `key_cache.py` keeps at hand, and `key_store.py` says what a key store must do.
"""

lazy from calliope.personal.key_file import KeyFile
lazy from calliope.personal.key_store import Key, KeyStore
lazy from calliope.personal.marks import Personal, personal

__all__ = ["Key", "KeyFile", "KeyStore", "Personal", "personal"]
