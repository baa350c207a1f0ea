"""*Foreign views*: those that the key store lists for other journals.

Such a journal may be unrelated, and erase its views itself. Or this journal has replaced it: a renumbered copy, an
import and a replica that its peers have refilled all have a new id. Nothing tells these cases apart for certain, so a
foreign view is a doubt, and no erasure waits for it.
"""

from typing import NamedTuple

from calliope.domain.projections.erasures.places import lasting
from calliope.domain.projections.erasures.reports import IN_MEMORY, database_reports, note_entry, unknown_entries
from calliope.journal import Journal
from calliope.personal.view_list import ListedView, ViewList, listed_journals


class ForeignView(NamedTuple):
    """An entry in the list of another journal, and its view."""

    journal_id: str
    entry: bytes
    view: ListedView

    @property
    def title(self) -> str:
        """The name for `give_up_view`. This journal may have a projection with the same name."""
        return f"{self.view.name}@{self.journal_id}"


async def foreign_views(journal: Journal) -> list[ForeignView]:
    """Return the stored foreign views that have not reported to this journal, and that it has not given up."""
    if journal.keyring is None or not (listed := await _listed(journal)):
        return []
    own_list = ViewList(journal.keyring, journal.id)
    own = await own_list.views(await own_list.entries())
    own += [ListedView(each.name, key, each.place) for key, each in (await database_reports(journal)).items()]
    unknown = set(await unknown_entries(journal, [each.entry for each in listed]))
    return [each for each in listed if each.entry in unknown and not any(_is_same(each.view, one) for one in own)]


async def give_up_foreign_view(journal: Journal, title: str) -> bool:
    """End this journal's doubt about the foreign views with a title; return whether there are any."""
    entries = [each.entry for each in await _listed(journal) if each.title == title]
    for entry in entries:
        await note_entry(journal, entry)
    return bool(entries)


async def _listed(journal: Journal) -> list[ForeignView]:
    if journal.keyring is None:
        return []
    found: list[ForeignView] = []
    for journal_id in await listed_journals(journal.keyring) - {journal.id}:
        listed = ViewList(journal.keyring, journal_id)
        entries = await listed.entries()
        found += [ForeignView(journal_id, *pair) for pair in zip(entries, await listed.views(entries), strict=True)]
    return [each for each in found if each.view.place != IN_MEMORY]


def _is_same(foreign: ListedView, own: ListedView) -> bool:
    """A name alone proves nothing. Nor does an id: a copy that runs first on this journal takes its original's."""
    if not foreign.view_id or foreign.name != own.name:
        return False
    if foreign.view_id == own.view_id:
        return lasting(foreign.place) == lasting(own.place)
    return foreign.place == own.place != ""
