"""Reports of erasures in a new journal. NATS can lose erasures and keep their reports, which would cover the next."""

from dataclasses import replace

from msgspec import structs

from calliope.domain.projections.erasures.reports import ErasureReport, ViewReport, WorkerReport
from calliope.personal.forgetting import STREAM_ID
from calliope.personal.snapshots import ERASURE_REPORT_PREFIX, VIEW_REPORT_PREFIX
from calliope.retention.stream_ends import version_of
from calliope.shared_keys.forgotten import SPARE_ID
from calliope.stores.protocol import EventStore, StoredSnapshot
from calliope.streams.saved_state import OutdatedStateError, decoded_state, encoded_state


async def without_lost_erasures(snapshot: StoredSnapshot, source: EventStore) -> StoredSnapshot:
    """Return a snapshot that reports no more erasures than its journal has. Leaving it out would hide its view."""
    if not snapshot.snapshot_id.startswith((ERASURE_REPORT_PREFIX, VIEW_REPORT_PREFIX)):
        return snapshot
    try:
        state = decoded_state(snapshot.payload or b"", ErasureReport | ViewReport | WorkerReport, snapshot.type, 1)
    except OutdatedStateError, ValueError:  # an unreadable report covers no erasure
        return snapshot
    report = state if isinstance(state, ErasureReport) else state.report
    count = await version_of(source, STREAM_ID) or await version_of(source, SPARE_ID)
    if report.erasures <= count:
        return snapshot
    lowered = replace(report, erasures=count)
    state = lowered if state is report else replace(state, report=lowered)
    return structs.replace(snapshot, payload=encoded_state(state, 1))
