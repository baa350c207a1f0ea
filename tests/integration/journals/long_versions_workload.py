"""A workload like that of `journal_workload.py`, on a replicated stream with long versions and frequent new bases."""

from collections.abc import Collection

from calliope import Journal
from calliope.stores.replica.stream_versions import LONG
from calliope.testing.log_entries import whole_log
from crdts import VersionVector
from tests.integration.journals.journal_workload import Acknowledgement, Step, check_acknowledged


def handle(journal: Journal, replica_id: str, follows: str = "observed"):
    return journal.replicated_event_stream("sales", Step, replica_id=replica_id, follows=follows)


def past(caller: int, request: int) -> dict[str, int]:
    """Return what a request has observed of other writers."""
    return {f"pod-{each:03}": 1 + request * (each < 24) + caller * (each == 24) for each in range(LONG)}


async def persist(journal: Journal, run: int, caller: int, request: int) -> Acknowledgement:
    """Persist one request, with one or two events."""
    stream, size = handle(journal, f"till-{run}-{caller}"), 1 + request % 2
    stream.observe(VersionVector(past(caller, request)))
    reply = await stream.persist([Step(run, caller, request, index, size) for index in range(size)])
    return Acknowledgement(run, caller, request, reply.position, reply.sequence_number)


async def check(journal: Journal, acknowledged: Collection[Acknowledgement]) -> None:
    """Check that each acknowledged request is there, and that each event has its version in its row and its entry."""
    records = await handle(journal, "reader").records().run_collect()
    check_acknowledged(records, acknowledged)
    expected = [past(record.data.caller, record.data.request) for record in records]
    assert [{name: count for name, count in each.version.items() if name[:3] == "pod"} for each in records] == expected
    changes = [change for entry in await whole_log(journal.store) for change in entry.changes]
    observed = [change.observed for change in changes for _ in change.items]
    assert [{name: count for name, count in each.items() if name[:3] == "pod"} for each in observed] == expected
