"""`carry_out`: does in one journal what the ledger says must be forgotten.

It takes the same steps as a local `forget`, so views, snapshots and other processes follow in the same way.

The keys of plain streams never leave their replica, and the ledger does not know them. A notice destroys them too, but
only once: the person may return. For this, the key store remembers the id of the notice like a destroyed key.
"""

from calliope.personal.forgetting import Erasures
from calliope.personal.keyring import Keyring
from calliope.personal.snapshots import ANYBODY
from calliope.shared_keys.events import PeopleForgotten, person_of
from calliope.shared_keys.imported import imported_keys
from calliope.shared_keys.ledger import Ledger
from calliope.shared_keys.stream import KeyStream


async def carry_out(ledger: Ledger, erasures: Erasures, stream: KeyStream) -> None:
    """Empty the ledger's `to_destroy` and `pending_notices`. After an error or a kill, the next call does the rest."""
    if not ledger.to_destroy and not ledger.pending_notices:
        return
    await erasures.heed()  # destroys the keys that an interrupted call has only recorded
    notices = [notice for notice in ledger.pending_notices if notice.id not in erasures.recorded]
    shared_keys = sorted(ledger.to_destroy - erasures.recorded)
    if shared_keys or notices:
        await _destroy(shared_keys, notices, ledger, erasures, stream)
    ledger.to_destroy.clear()
    ledger.pending_notices.clear()
    ledger.people_of.clear()


async def _destroy(
    shared_keys: list[bytes], notices: list[PeopleForgotten], ledger: Ledger, erasures: Erasures, stream: KeyStream
) -> None:
    """Destroy keys that the ledger names, and the further keys that the people of some notices have here."""
    keyring = erasures.keyring
    local_keys = await _local_keys(notices, keyring)
    imported, receivers = await imported_keys(stream, {person for notice in notices for person in notice.people})
    further_keys = {*local_keys.values(), *imported, *receivers}
    # The ids of the notices come last, because a destroyed one says that all else is done.
    key_ids = [*shared_keys, *further_keys, *[notice.id for notice in notices]]
    if keyring.read_only:  # another process must destroy them; this one only stops using them
        keyring.hide([*key_ids, *await keyring.ids_of([ANYBODY])])
        return
    people = {*imported.values(), *[ledger.people_of[each] for each in shared_keys if each in ledger.people_of]}
    await keyring.fetch([*shared_keys, *imported])  # they decrypt the subjects in the notices
    subjects = {*local_keys, *_subjects_of(people, ledger.pending_notices, keyring)}
    # Views erase only the subjects that they are told. So a list that lacks a person must count as unknown.
    names_all_people = people <= set(map(person_of, subjects))
    await erasures.destroy(key_ids, subjects if names_all_people else None)


async def _local_keys(notices: list[PeopleForgotten], keyring: Keyring) -> dict[str, bytes]:
    """Return the subjects whose keys of plain streams must go, with the ids of these keys."""
    people = {person for notice in notices for person in notice.people}
    local = await keyring.ids_where(lambda subject: person_of(subject) in people) if people else {}
    # Asked second: another process may have carried out a notice, and made a key for the person who returned.
    done = await keyring.find([notice.id for notice in notices])
    still_to_forget = {person for notice in notices if notice.id not in done for person in notice.people}
    return {subject: key_id for subject, key_id in local.items() if person_of(subject) in still_to_forget}


def _subjects_of(people: set[bytes], notices: list[PeopleForgotten], keyring: Keyring) -> set[str]:
    """Return the subjects of those people whose names the keys of this replica can still decrypt."""
    encrypted = [each for notice in notices if not people.isdisjoint(notice.people) for each in notice.subjects]
    subjects = [content.decode(errors="replace") for content in map(keyring.readable, encrypted) if content is not None]
    return {subject for subject in subjects if person_of(subject) in people}
