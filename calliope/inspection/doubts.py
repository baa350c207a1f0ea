"""`doubts_of`: what the reports of erasures cannot rule out.

A report says what a view was when its worker last saw it. Only a running worker can say what it is now.
"""

from collections.abc import Collection

from calliope.domain.projections.erasures.reports import IN_MEMORY, Heartbeat, ViewReport, database_reports, heartbeats
from calliope.domain.projections.sql.places import shown
from calliope.domain.reacting.partitions import Divisions
from calliope.domain.reacting.workers import living_workers
from calliope.journal import Journal
from calliope.personal.keyring import Keyring
from calliope.personal.view_list import ViewList
from calliope.stores.restoring import last_restore

NOT_CHECKED = (
    "not checked: backups of keys and views, views and copies on which no worker reports, views restored without their"
    " offset or a moment ago, and the doubts of other replicas (ask each of them)"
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


async def doubts_of(journal: Journal, keyring: Keyring, names: Collection[str], erasure: int) -> tuple[str, ...]:
    """Return why views may have data of an erasure although all have reported it, each reason with its remedy.

    Args:
        journal: the journal.
        keyring: its keys.
        names: the projections with personal data.
        erasure: the number of the erasure; 0 if the people had no data.
    """
    doubts = [_RESTORED] if (await last_restore(journal.store)).name else []
    if not erasure:
        return tuple(doubts)
    in_memory = await _only_in_memory(ViewList(keyring, journal.id))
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


def _of_database(view: ViewReport, beats: list[Heartbeat], erasure: int) -> list[str]:
    """Workers that name different places may have clones of a disk, so one of each place must confirm."""
    if not beats:
        return [(_FORMER if view.is_former else _UNCONFIRMED).format(view.name, shown(view.place))]
    behind = {each.place for each in beats} - {each.place for each in beats if each.erasures >= erasure}
    return [_UNCONFIRMED.format(view.name, shown(place)) for place in behind]


async def _only_in_memory(listed: ViewList) -> set[str]:
    views = await listed.views(await listed.entries())
    return {each.name for each in views} - {each.name for each in views if each.place != IN_MEMORY}
