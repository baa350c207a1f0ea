"""`doubts_of`: what the reports of erasures cannot rule out.

A report says what a view was when its worker last saw it. Only a running worker can say what it is now.
"""

from collections.abc import Collection

from calliope.domain.projections.erasures.places import shown
from calliope.domain.projections.erasures.reports import IN_MEMORY, Heartbeat, ViewReport, database_reports, heartbeats
from calliope.domain.reacting.partitions import Divisions
from calliope.domain.reacting.workers import living_workers
from calliope.inspection.foreign_views import foreign_views
from calliope.journal import Journal
from calliope.personal.forgetting import Erasure
from calliope.personal.keyring import Keyring
from calliope.personal.view_list import ViewList
from calliope.stores.restoring import last_restore

NOT_CHECKED = (
    "not checked: backups of keys and views, views and copies on which no worker reports, views restored without their"
    " offset or a moment ago, views that copy personal data from other views (look them up in the journal, and add"
    " on_forgotten), materialized views that read through functions, unencrypted events whose classes this program"
    " lacks, and the doubts of other replicas (ask each of them). If the journal and its keys both went back to a plain"
    " copy, run every projection once, and erase the person from targets that cannot be rebuilt"
)
"""What no answer can rule out, because it leaves no trace in this journal."""

_LEFT_BEHIND = (
    "view {}: it is erased elsewhere, but no worker runs it in {}. Run its projection there, or delete it there and"
    " call give_up_view (--give-up-view)"
)
_UNCONFIRMED = (
    "view {}: no running worker confirms it in {}, so it may have been restored or copied. Ask again while its"
    " projection runs there and on each copy"
)
_FORMER = (
    "view {}: it was moved or copied from {}. Run its projection there, or delete it there and call give_up_view"
    " (--give-up-view)"
)
_NOT_RUNNING = (
    "view {}: its projection is not running, and it may have been restored or copied. Ask again while it runs. If the"
    " view was restored without its offset, erase the person from it yourself"
)
_RESTORED = (
    "this journal was restored. If its keys were restored too, it does not know the views that first ran after their"
    " backup: run each of these projections once"
)
_LOST_PERSON = (
    "view {}: it may have a person whose events and key the journal has lost in a restore, and no erasure reaches such"
    " a person. Let its projection catch up, then vacuum its database. If the view cannot be rebuilt, erase the person"
    " from it yourself"
)
_UNKNOWN_PERSON = (
    "this journal has no key and no erasure that names one of these people, so check the id. If the journal and its"
    " keys went back to a copy, these views may have the person: {}. Let them catch up, then vacuum their databases."
    " From a view that cannot be rebuilt, erase the person yourself"
)
_FOREIGN = (
    "view {0}: it has followed another journal with these keys, in {1}. If that journal is in use, ask it too. If this"
    " one replaces it, run the projection on that view, or delete the view. To end this doubt, call give_up_view"
    " (--give-up-view) with {0!r}"
)


async def doubts_of(
    journal: Journal, keyring: Keyring, names: Collection[str], people: set[str], erasures: Collection[Erasure]
) -> tuple[str, ...]:
    """Return why views may have data of an erasure although all have reported it, each reason with its remedy.

    Args:
        journal: the journal.
        keyring: its keys.
        names: the projections with personal data.
        people: the people.
        erasures: those that may include them. Without any, a restore may still have lost their keys, even unnoticed.
    """
    erasure = max([each.number for each in erasures], default=0)
    in_memory = await _only_in_memory(ViewList(keyring, journal.id))
    doubts = await _of_restore(journal, set(names) - in_memory, people, erasures)
    doubts += [_FOREIGN.format(each.title, shown(each.view.place)) for each in await foreign_views(journal)]
    reports, beats = await database_reports(journal), await heartbeats(journal)
    for view_id, view in reports.items():
        if view.place or view.name not in in_memory:  # outside Linux, an idle worker has such a report too
            doubts += _of_database(view, [each for each in beats if each.view_id == view_id], erasure)
    running, divisions = {title async for title, _ in living_workers(journal)}, await Divisions.of(journal)
    for name in set(names) - in_memory - {view.name for view in reports.values()}:
        if not all(f"projection:{each}" in running for each in divisions.names("projection", name)):
            doubts.append(_NOT_RUNNING.format(name))
    return tuple(sorted(set(doubts)))


async def places_left_behind(journal: Journal, erasure: int) -> tuple[str, ...]:
    """Return the places that hold an erasure up although their projection has carried it out, with the remedy."""
    reports = {
        key: each for key, each in (await database_reports(journal)).items() if each.place and not each.is_former
    }
    done = {each.name for each in reports.values() if each.report.reflects(erasure)}
    behind = {key for key, each in reports.items() if each.name in done and not each.report.reflects(erasure)}
    idle = behind and behind - {each.view_id for each in await heartbeats(journal)}
    return tuple(sorted({_LEFT_BEHIND.format(reports[key].name, shown(reports[key].place)) for key in idle}))


async def _of_restore(journal: Journal, names: set[str], people: set[str], erasures: Collection[Erasure]) -> list[str]:
    """An erasure from before the backup proves nothing, because the person may have returned."""
    restore = await last_restore(journal.store)
    doubts, ends = ([_RESTORED], [restore.position]) if restore.name else ([], [])
    ends += journal.store.tail.setbacks
    if ends and people.difference(*[each.subjects or () for each in erasures if each.position > max(ends)]):
        doubts += [_LOST_PERSON.format(name) for name in names]
    elif names and people.difference(*[each.subjects or () for each in erasures]):  # a plain copy leaves no other trace
        doubts.append(_UNKNOWN_PERSON.format(", ".join(sorted(names))))
    return doubts


def _of_database(view: ViewReport, beats: list[Heartbeat], erasure: int) -> list[str]:
    """Workers that name different places may have clones of a disk, so one of each place must confirm."""
    if not beats:
        return [(_FORMER if view.is_former else _UNCONFIRMED).format(view.name, shown(view.place))]
    behind = {each.place for each in beats} - {each.place for each in beats if each.erasures >= erasure}
    return [_UNCONFIRMED.format(view.name, shown(place)) for place in behind]


async def _only_in_memory(listed: ViewList) -> set[str]:
    views = await listed.views(await listed.entries())
    return {each.name for each in views} - {each.name for each in views if each.place != IN_MEMORY}
