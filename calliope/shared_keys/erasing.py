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
    """Empty `to_destroy` and `to_heed` of the ledger. After an error or a kill, the next call does the rest."""
    if not ledger.to_destroy and not ledger.to_heed:
        return
    await erasures.heed()  # recorded keys may not be destroyed yet
    keyring = erasures.keyring
    notices = [notice for notice in ledger.to_heed if notice.id not in erasures.recorded]
    shared = sorted(ledger.to_destroy - erasures.recorded)
    if shared or notices:
        local = await _local_keys(notices, keyring)
        imported, receivers = await imported_keys(stream, {person for notice in notices for person in notice.people})
        others = {*local.values(), *imported, *receivers, *await keyring.ids_of([ANYBODY])}
        key_ids = [*shared, *others, *[notice.id for notice in notices]]  # the notices say that the rest is done
        if keyring.read_only:
            keyring.hide(key_ids)
        else:
            people = {*imported.values(), *[ledger.people_of[each] for each in shared if each in ledger.people_of]}
            await keyring.fetch([*shared, *imported])
            subjects = {*local, *_subjects_of(people, ledger.to_heed, keyring)}
            await erasures.destroy(key_ids, subjects if people <= set(map(person_of, subjects)) else None)
    ledger.to_destroy.clear()
    ledger.to_heed.clear()
    ledger.people_of.clear()


async def _local_keys(notices: list[PeopleForgotten], keyring: Keyring) -> dict[str, bytes]:
    """Return the subjects whose keys of plain streams must go, with the ids of these keys."""
    people = {person for notice in notices for person in notice.people}
    local = await keyring.ids_where(lambda subject: person_of(subject) in people) if people else {}
    # Asked second: another process may have carried out a notice, and made a key for the person who returned.
    done = await keyring.find([notice.id for notice in notices])
    left = {person for notice in notices if notice.id not in done for person in notice.people}
    return {subject: key_id for subject, key_id in local.items() if person_of(subject) in left}


def _subjects_of(people: set[bytes], notices: list[PeopleForgotten], keyring: Keyring) -> set[str]:
    """Return the subjects of those people whose names the keys of this replica can still decrypt."""
    boxes = [box for notice in notices if not people.isdisjoint(notice.people) for box in notice.subjects]
    names = [content.decode(errors="replace") for content in map(keyring.readable, boxes) if content is not None]
    return {name for name in names if person_of(name) in people}
