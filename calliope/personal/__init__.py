"""Personal data in events: encrypted with a key for each person, so that destroying the key erases them.

Start reading at `marks.py`, with which classes mark their fields. `payloads.py` says how marked values are stored,
`keyring.py` keeps keys at hand, and `key_store.py` says what a key store must do.
"""

import typing

from crdts.support.on_demand import offer as _offer

if typing.TYPE_CHECKING:
    from calliope.personal.key_file import KeyFile
    from calliope.personal.key_store import Key, KeyStore
    from calliope.personal.marks import Personal, personal

_offer(__name__, {".key_file": "KeyFile", ".key_store": "Key KeyStore", ".marks": "Personal personal"})

__all__ = ["Key", "KeyFile", "KeyStore", "Personal", "personal"]
