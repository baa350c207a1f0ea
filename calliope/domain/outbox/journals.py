"""Which journal an outbox feeds: the column `journal_id` of its state.

An outbox feeds one journal, because two would each get some of its events. A journal in memory holds it only while it
is open, so that each test of an application can have a new one. For such a journal, the column names its program too.
"""

from weakref import WeakValueDictionary

from calliope.domain.errors import OutboxError
from calliope.domain.outbox.rows import State
from calliope.domain.outbox.table import Table
from calliope.domain.reacting.program import is_gone, this_program
from calliope.errors import JournalClosedError
from calliope.journal import Journal
from calliope.retention.deleted import has_outbox
from calliope.stores.protocol import head_of
from calliope.stores.store import Store

_IN_MEMORY = " in the memory of "

_in_memory: WeakValueDictionary[str, Store] = WeakValueDictionary()
"""The journals in the memory of this process that have had a relay, by their ids."""


async def state_for(table: Table, journal: Journal) -> State:
    """Return the state of an outbox that feeds this journal. An outbox without a journal gets this one.

    Raises:
        OutboxError: it feeds another journal.
    """
    if await table.state_if_any() is None:
        # The database may be a backup from before its first relay, and then the journal may have its rows.
        await table.create_state(are_rows_new=not await has_outbox(journal.store))
    state, name = await table.state(), journal.id
    if journal.store.is_in_memory:
        _in_memory[journal.id], name = journal.store, f"{journal.id}{_IN_MEMORY}{this_program()}"
    if state.journal_id is None or await _has_ended(state.journal_id):
        await table.assign(name, state.journal_id or "")
        state = await table.state()
    if (fed := (state.journal_id or "").partition(_IN_MEMORY)[0]) != journal.id:
        raise OutboxError(
            f"outbox {table.name} feeds journal {fed}, not {journal.id}; nothing was moved. To change the"
            f" journal, stop all relays and run: UPDATE {table.name}_state SET journal_id = NULL"
        )
    return state


async def _has_ended(name: str) -> bool:
    """Return whether a journal was in memory, and is gone."""
    journal_id, is_in_memory, program = name.partition(_IN_MEMORY)
    if not is_in_memory or program != this_program():
        return is_gone(program)
    if (store := _in_memory.get(journal_id)) is None:
        return True
    try:
        await head_of(store)
    except JournalClosedError:
        return True
    return False
