"""Old import paths: modules that moved, and where each of them is now.

An old path still imports the module, with a `DeprecationWarning` that names the new path. The table is in `crdts`
because `calliope` and `replication` import `crdts`, and each of the three can be imported alone.
"""

import sys
import warnings
from collections.abc import Callable, Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any

MOVED = {
    "calliope.codec": "calliope.events.codec",
    "calliope.concurrent_versions": "calliope.streams.concurrent_versions",
    "calliope.conflicts": "calliope.streams.conflicts",
    "calliope.domain.agenda": "calliope.domain.reacting.agenda",
    "calliope.domain.aggregate": "calliope.domain.aggregates.aggregate",
    "calliope.domain.aggregate_cache": "calliope.domain.aggregates.cache",
    "calliope.domain.carried": "calliope.domain.reacting.carried",
    "calliope.domain.conflict_policy": "calliope.domain.aggregates.conflict_policy",
    "calliope.domain.decider": "calliope.domain.aggregates.decider",
    "calliope.domain.delivering": "calliope.domain.reacting.delivering",
    "calliope.domain.derived_index": "calliope.domain.derived.index",
    "calliope.domain.derived_inlet": "calliope.domain.derived.inlet",
    "calliope.domain.derived_stream": "calliope.domain.derived.stream",
    "calliope.domain.executed": "calliope.domain.aggregates.executed",
    "calliope.domain.following": "calliope.domain.reacting.following",
    "calliope.domain.instants": "calliope.runtime.instants",
    "calliope.domain.instruction": "calliope.domain.aggregates.instruction",
    "calliope.domain.job_events": "calliope.domain.jobs.events",
    "calliope.domain.job_streams": "calliope.domain.jobs.streams",
    "calliope.domain.job_work": "calliope.domain.jobs.work",
    "calliope.domain.plain_aggregate": "calliope.domain.aggregates.plain",
    "calliope.domain.process": "calliope.domain.processes.process",
    "calliope.domain.process_deadlines": "calliope.domain.processes.deadlines",
    "calliope.domain.process_decisions": "calliope.domain.processes.decisions",
    "calliope.domain.process_deliveries": "calliope.domain.processes.deliveries",
    "calliope.domain.process_events": "calliope.domain.processes.events",
    "calliope.domain.process_instance": "calliope.domain.processes.instance",
    "calliope.domain.process_instances": "calliope.domain.processes.instances",
    "calliope.domain.process_manager": "calliope.domain.processes.manager",
    "calliope.domain.process_parts": "calliope.domain.processes.parts",
    "calliope.domain.process_run": "calliope.domain.processes.run",
    "calliope.domain.process_snapshot": "calliope.domain.processes.snapshot",
    "calliope.domain.projection": "calliope.domain.projections.projection",
    "calliope.domain.projection_batches": "calliope.domain.projections.batches",
    "calliope.domain.projection_errors": "calliope.domain.projections.errors",
    "calliope.domain.projection_feed": "calliope.domain.projections.feed",
    "calliope.domain.projection_handlers": "calliope.domain.projections.handlers",
    "calliope.domain.projection_head": "calliope.domain.projections.selection",
    "calliope.domain.projections.history": "calliope.domain.reacting.projection_history",
    "calliope.domain.projection_history": "calliope.domain.reacting.projection_history",
    "calliope.domain.projection_offsets": "calliope.domain.projections.offsets",
    "calliope.domain.projection_progress": "calliope.domain.projections.progress",
    "calliope.domain.projection_run": "calliope.domain.projections.run",
    "calliope.domain.projection_selection": "calliope.domain.projections.selection",
    "calliope.domain.projection_stop": "calliope.domain.reacting.stop",
    "calliope.domain.projection_target": "calliope.domain.projections.target",
    "calliope.domain.projection_testing": "calliope.domain.testing.projection_subject",
    "calliope.domain.projections.sql.batch.guard": "calliope.domain.views.batch.guard",
    "calliope.domain.projections.sql.batch.sources": "calliope.domain.views.batch.sources",
    "calliope.domain.projections.sql.batch.task_lock": "calliope.domain.views.batch.task_lock",
    "calliope.domain.projections.sql.batch.together": "calliope.domain.views.engines.together",
    "calliope.domain.projections.sql.batch.values": "calliope.domain.views.batch.values",
    "calliope.domain.projections.sql.claims": "calliope.domain.views.tables.claims",
    "calliope.domain.projections.sql.connecting.cancellation": "calliope.domain.views.engines.cancellation",
    "calliope.domain.projections.sql.connecting.connections": "calliope.domain.views.access.connections",
    "calliope.domain.projections.sql.connecting.entry_reads": "calliope.domain.views.access.entry_reads",
    "calliope.domain.projections.sql.definitions": "calliope.domain.views.tables.definitions",
    "calliope.domain.projections.sql.engine": "calliope.domain.views.engines.engine",
    "calliope.domain.projections.sql.enums": "calliope.domain.views.tables.enums",
    "calliope.domain.projections.sql.foreign_keys": "calliope.domain.views.tables.foreign_keys",
    "calliope.domain.projections.sql.lost_tables": "calliope.domain.views.tables.lost_tables",
    "calliope.domain.projections.sql.moments": "calliope.domain.views.access.moments",
    "calliope.domain.projections.sql.offsets": "calliope.domain.views.tables.offsets",
    "calliope.domain.projections.sql.one_connection": "calliope.domain.views.engines.one_connection",
    "calliope.domain.projections.sql.orm.copies": "calliope.domain.views.orm.copies",
    "calliope.domain.projections.sql.orm.creation": "calliope.domain.views.orm.creation",
    "calliope.domain.projections.sql.orm.effects": "calliope.domain.views.orm.effects",
    "calliope.domain.projections.sql.orm.guards": "calliope.domain.views.orm.guards",
    "calliope.domain.projections.sql.orm.in_place": "calliope.domain.views.orm.in_place",
    "calliope.domain.projections.sql.orm.mapped": "calliope.domain.views.orm.mapped",
    "calliope.domain.projections.sql.orm.objects": "calliope.domain.views.orm.objects",
    "calliope.domain.projections.sql.orm.relationships": "calliope.domain.views.orm.relationships",
    "calliope.domain.projections.sql.orm.routines": "calliope.domain.views.orm.routines",
    "calliope.domain.projections.sql.places": "calliope.domain.projections.erasures.places",
    "calliope.domain.projections.sql.postgres": "calliope.domain.views.engines.postgres",
    "calliope.domain.projections.sql.postgres_engines": "calliope.domain.views.engines.postgres_engines",
    "calliope.domain.projections.sql.postgres_pool": "calliope.domain.views.engines.postgres_pool",
    "calliope.domain.projections.sql.postgres_shape": "calliope.domain.views.tables.postgres_shape",
    "calliope.domain.projections.sql.postgres_switch": "calliope.domain.views.switching.postgres_switch",
    "calliope.domain.projections.sql.published": "calliope.domain.views.tables.published",
    "calliope.domain.projections.sql.purging": "calliope.domain.views.switching.purging",
    "calliope.domain.projections.sql.sqlite_driver": "calliope.domain.views.engines.sqlite_driver",
    "calliope.domain.projections.sql.sqlite_place": "calliope.domain.views.engines.sqlite_place",
    "calliope.domain.projections.sql.sqlite_switch": "calliope.domain.views.switching.sqlite_switch",
    "calliope.domain.reacting.turns": "calliope.domain.reacting.leader_election",
    "calliope.domain.receptor": "calliope.domain.receptors.receptor",
    "calliope.domain.receptor_events": "calliope.domain.receptors.events",
    "calliope.domain.replicated_aggregate": "calliope.domain.aggregates.replicated",
    "calliope.domain.replicated_history": "calliope.domain.aggregates.history",
    "calliope.domain.repository": "calliope.domain.aggregates.repository",
    "calliope.domain.schedule": "calliope.domain.jobs.schedule",
    "calliope.domain.scheduler": "calliope.domain.jobs.scheduler",
    "calliope.domain.scheduler_run": "calliope.domain.jobs.run",
    "calliope.domain.sql_engine": "calliope.domain.views.engines.engine",
    "calliope.domain.sql_offsets": "calliope.domain.views.tables.offsets",
    "calliope.domain.sql_switch": "calliope.domain.views.switching.sqlite_switch",
    "calliope.domain.threads": "calliope.domain.reacting.threads",
    "calliope.domain.timer_events": "calliope.domain.jobs.timer_events",
    "calliope.domain.timers": "calliope.domain.jobs.timers",
    "calliope.event_log.guarding": "calliope.event_log.csv_formulas",
    "calliope.event_log.ledger": "calliope.event_log.imported_rows",
    "calliope.event_stream": "calliope.streams.event_stream",
    "calliope.events.guarding": "calliope.events.encryption",
    "calliope.flow.alarm": "calliope.flow.operators.alarm",
    "calliope.flow.broadcasting": "calliope.flow.operators.broadcasting",
    "calliope.flow.buffering": "calliope.flow.operators.buffering",
    "calliope.flow.by_hand": "calliope.flow.running.close_on_break",
    "calliope.flow.closing": "calliope.flow.running.closing",
    "calliope.flow.effects": "calliope.flow.operators.effects",
    "calliope.flow.fused": "calliope.flow.operators.fused",
    "calliope.flow.grouping": "calliope.flow.operators.grouping",
    "calliope.flow.host": "calliope.flow.running.host",
    "calliope.flow.iteration": "calliope.flow.running.iteration",
    "calliope.flow.merging": "calliope.flow.operators.merging",
    "calliope.flow.origins": "calliope.flow.operators.origins",
    "calliope.flow.pace": "calliope.flow.operators.pace",
    "calliope.flow.parallel": "calliope.flow.operators.parallel",
    "calliope.flow.pump": "calliope.flow.running.pump",
    "calliope.flow.queues": "calliope.flow.operators.queues",
    "calliope.flow.retrying": "calliope.flow.operators.retrying",
    "calliope.flow.running.by_hand": "calliope.flow.running.close_on_break",
    "calliope.flow.sequences": "calliope.flow.operators.sequences",
    "calliope.flow.stages": "calliope.flow.operators.stages",
    "calliope.flow.timing": "calliope.flow.operators.timing",
    "calliope.flow.transforms": "calliope.flow.operators.transforms",
    "calliope.flow.windows": "calliope.flow.operators.windows",
    "calliope.known_types": "calliope.events.known_types",
    "calliope.observing": "calliope.streams.observing",
    "calliope.owning": "calliope.runtime.background_tasks",
    "calliope.persisting": "calliope.streams.persisting",
    "calliope.personal.hiding": "calliope.personal.redaction",
    "calliope.reading": "calliope.streams.reading",
    "calliope.recorded_event": "calliope.events.recorded_event",
    "calliope.replicated_stream": "calliope.streams.replicated_stream",
    "calliope.runtime.owning": "calliope.runtime.background_tasks",
    "calliope.shown_url": "calliope.runtime.shown_url",
    "calliope.snapshots": "calliope.streams.snapshots",
    "calliope.stores.commit_lane": "calliope.stores.lanes.commit_lane",
    "calliope.stores.entry_checks": "calliope.stores.replica.entry_checks",
    "calliope.stores.event_loop": "calliope.runtime.event_loop",
    "calliope.stores.event_rows": "calliope.stores.rows.event_rows",
    "calliope.stores.forks": "calliope.runtime.forks",
    "calliope.stores.lanes.event_loop": "calliope.runtime.event_loop",
    "calliope.stores.lanes.forks": "calliope.runtime.forks",
    "calliope.stores.high_water_mark": "calliope.stores.sqlite.files.high_water_mark",
    "calliope.stores.log_batch": "calliope.stores.replica.log_batch",
    "calliope.stores.log_pages": "calliope.stores.replica.log_pages",
    "calliope.stores.log_state": "calliope.stores.replica.log_state",
    "calliope.stores.memory_log": "calliope.stores.memory.log",
    "calliope.stores.nats.client.crossing": "calliope.stores.nats.client.thread_calls",
    "calliope.stores.nats_address": "calliope.stores.nats.client.address",
    "calliope.stores.nats_arrivals": "calliope.stores.nats.arrivals",
    "calliope.stores.nats_claims": "calliope.stores.nats.claims",
    "calliope.stores.nats_commit": "calliope.stores.nats.replica.commit",
    "calliope.stores.nats_commits": "calliope.stores.nats.replica.commits",
    "calliope.stores.nats.client.pauses": "calliope.stores.retry",
    "calliope.stores.nats_connection": "calliope.stores.nats.client.connection",
    "calliope.stores.nats_crossing": "calliope.stores.nats.client.thread_calls",
    "calliope.stores.nats_errors": "calliope.stores.nats.client.errors",
    "calliope.stores.nats_existing": "calliope.stores.nats.adapter",
    "calliope.stores.nats_lease": "calliope.stores.nats.replica.lease",
    "calliope.stores.nats_listing": "calliope.stores.nats.listing",
    "calliope.stores.nats_log": "calliope.stores.nats.log",
    "calliope.stores.nats_log_reader": "calliope.stores.nats.replica.log_reader",
    "calliope.stores.nats_message": "calliope.stores.nats.message",
    "calliope.stores.nats_notes": "calliope.stores.nats.replica.notes",
    "calliope.stores.nats_publishing": "calliope.stores.nats.publishing",
    "calliope.stores.nats_reader": "calliope.stores.nats.reader",
    "calliope.stores.nats_redo": "calliope.stores.nats.replica.redo",
    "calliope.stores.nats_replica": "calliope.stores.nats.replica.replica",
    "calliope.stores.nats_replica_writer": "calliope.stores.nats.replica.replica_writer",
    "calliope.stores.nats_replicated": "calliope.stores.nats.replica.replicated",
    "calliope.stores.nats_snapshots": "calliope.stores.nats.snapshots",
    "calliope.stores.nats_streams": "calliope.stores.nats.streams",
    "calliope.stores.nats_subjects": "calliope.stores.nats.subjects",
    "calliope.stores.nats_writer": "calliope.stores.nats.writer",
    "calliope.stores.page_checksums": "calliope.stores.sqlite.files.page_checksums",
    "calliope.stores.placing": "calliope.stores.rows.placing",
    "calliope.stores.postgres.writing.wanted": "calliope.stores.postgres.writing.prefetch",
    "calliope.stores.postgres_address": "calliope.stores.postgres.client.address",
    "calliope.stores.postgres_advance": "calliope.stores.postgres.advance",
    "calliope.stores.postgres_arrays": "calliope.stores.postgres.client.arrays",
    "calliope.stores.postgres_at_once": "calliope.stores.postgres.writing.at_once",
    "calliope.stores.postgres_connection": "calliope.stores.postgres.client.connection",
    "calliope.stores.postgres_errors": "calliope.stores.postgres.client.errors",
    "calliope.stores.postgres_existing": "calliope.stores.postgres.adapter",
    "calliope.stores.postgres_lease": "calliope.stores.postgres.replica.lease",
    "calliope.stores.postgres_listener": "calliope.stores.postgres.listener",
    "calliope.stores.postgres_log": "calliope.stores.postgres.replica.log",
    "calliope.stores.postgres_log_reader": "calliope.stores.postgres.replica.log_reader",
    "calliope.stores.postgres_reader": "calliope.stores.postgres.reading.reader",
    "calliope.stores.postgres_readers": "calliope.stores.postgres.reading.readers",
    "calliope.stores.postgres_rows": "calliope.stores.postgres.client.rows",
    "calliope.stores.postgres_schema": "calliope.stores.postgres.schema",
    "calliope.stores.postgres_staged": "calliope.stores.postgres.writing.staged",
    "calliope.stores.postgres_streams": "calliope.stores.postgres.writing.streams",
    "calliope.stores.postgres_wanted": "calliope.stores.postgres.writing.prefetch",
    "calliope.stores.postgres_writer": "calliope.stores.postgres.writing.writer",
    "calliope.stores.read_lane": "calliope.stores.lanes.read_lane",
    "calliope.stores.reader_backed": "calliope.stores.rows.reader_backed",
    "calliope.stores.replica_backed": "calliope.stores.replica.replica_backed",
    "calliope.stores.replicated_staging": "calliope.stores.replica.replicated_staging",
    "calliope.stores.row_pages": "calliope.stores.rows.row_pages",
    "calliope.stores.shown_url": "calliope.runtime.shown_url",
    "calliope.stores.snapshot_rows": "calliope.stores.rows.snapshot_rows",
    "calliope.stores.sqlite_connection": "calliope.stores.sqlite.connection",
    "calliope.stores.sqlite_errors": "calliope.stores.sqlite.errors",
    "calliope.stores.sqlite_log": "calliope.stores.sqlite.log",
    "calliope.stores.sqlite_log_reader": "calliope.stores.sqlite.log_reader",
    "calliope.stores.sqlite_opening": "calliope.stores.sqlite.opening",
    "calliope.stores.sqlite_reader": "calliope.stores.sqlite.reader",
    "calliope.stores.sqlite_readers": "calliope.stores.sqlite.readers",
    "calliope.stores.sqlite_schema": "calliope.stores.sqlite.schema",
    "calliope.stores.sqlite_staged": "calliope.stores.sqlite.staged",
    "calliope.stores.sqlite_view": "calliope.stores.sqlite.files.view",
    "calliope.stores.sqlite_writer": "calliope.stores.sqlite.writer",
    "calliope.stores.state_rows": "calliope.stores.rows.state_rows",
    "calliope.stores.stream_versions": "calliope.stores.replica.stream_versions",
    "calliope.stores.turns": "calliope.stores.lanes.turns",
    "calliope.stores.write_ahead_log": "calliope.stores.sqlite.files.write_ahead_log",
    "calliope.submitting": "calliope.runtime.submitting",
    "calliope.upcasting": "calliope.events.upcasting",
    "calliope.verification.damage": "calliope.stores.sqlite.checks.damage",
    "calliope.verification.pages": "calliope.stores.sqlite.checks.pages",
    "calliope.verification.records": "calliope.stores.sqlite.checks.records",
    "calliope.verification.replicas": "calliope.stores.sqlite.checks.replicas",
    "crdts.bounded_counter": "crdts.counters.bounded",
    "crdts.causal_context": "crdts.causality.causal_context",
    "crdts.clock": "crdts.causality.clock",
    "crdts.embedded_counters": "crdts.counters.embedded",
    "crdts.operation": "crdts.causality.operation",
    "crdts.packed_dots": "crdts.causality.packed_dots",
    "crdts.run": "crdts.runs.run",
    "crdts.run_arguments": "crdts.runs.arguments",
    "crdts.run_codec": "crdts.runs.codec",
    "crdts.run_decoder": "crdts.runs.decoder",
    "crdts.run_directory": "crdts.runs.directory",
    "crdts.run_merge": "crdts.runs.merge",
    "crdts.run_reset": "crdts.runs.reset",
    "crdts.run_sequence": "crdts.runs.sequence",
    "crdts.run_settling": "crdts.runs.settling",
    "crdts.run_store": "crdts.runs.store",
    "crdts.run_tree": "crdts.runs.tree",
    "crdts.totals": "crdts.counters.totals",
    "crdts.version_vector": "crdts.causality.version_vector",
    "crdts.wire": "crdts.causality.wire",
    "replication.agreeing": "replication.engine.agreement",
    "replication.arguments": "replication.keys.arguments",
    "replication.checkpoints": "replication.keys.checkpoints",
    "replication.commit_batch": "replication.keys.writes.commit_batch",
    "replication.committing": "replication.keys.writes.committing",
    "replication.core.anti_entropy": "replication.core.exchange.anti_entropy",
    "replication.core.bootstrap": "replication.core.snapshots.bootstrap",
    "replication.core.gossip": "replication.core.exchange.gossip",
    "replication.core.incarnation": "replication.core.identity.incarnation",
    "replication.core.intake": "replication.core.exchange.intake",
    "replication.core.link": "replication.core.links.link",
    "replication.core.matrix": "replication.core.members.matrix",
    "replication.core.member": "replication.core.members.member",
    "replication.core.neighbours": "replication.core.links.neighbours",
    "replication.core.outcomes": "replication.core.inputs.outcomes",
    "replication.core.own_log": "replication.core.identity.own_log",
    "replication.core.questions": "replication.core.quorums.questions",
    "replication.core.quorum": "replication.core.quorums.quorum",
    "replication.core.reception": "replication.core.inputs.reception",
    "replication.core.roster": "replication.core.members.roster",
    "replication.core.rounds": "replication.core.inputs.rounds",
    "replication.core.silence": "replication.core.members.silence",
    "replication.core.snapshot_source": "replication.core.snapshots.source",
    "replication.core.snapshot_target": "replication.core.snapshots.target",
    "replication.core.takeover": "replication.core.snapshots.takeover",
    "replication.core.tally": "replication.core.quorums.tally",
    "replication.discovery": "replication.connections.discovery",
    "replication.following": "replication.keys.following.following",
    "replication.handshake": "replication.transports.handshake",
    "replication.http_api.cluster_routes": "replication.http_api.cluster.cluster_routes",
    "replication.http_api.key_routes": "replication.http_api.keys.key_routes",
    "replication.http_api.metrics": "replication.http_api.cluster.metrics",
    "replication.http_api.operations": "replication.http_api.keys.operations",
    "replication.http_api.taking": "replication.http_api.route_declarations",
    "replication.key_cache": "replication.keys.states.cache",
    "replication.key_names": "replication.keys.names",
    "replication.key_record": "replication.keys.states.record",
    "replication.key_snapshots": "replication.keys.snapshots",
    "replication.key_space": "replication.keys.key_space",
    "replication.key_state": "replication.keys.states.key_state",
    "replication.keys.updates": "replication.keys.following.updates",
    "replication.links": "replication.connections.links",
    "replication.local_changes": "replication.keys.writes.local_changes",
    "replication.log_following": "replication.engine.log_follower",
    "replication.log_stretches": "replication.keys.log_stretches",
    "replication.node_lock": "replication.restarts.node_lock",
    "replication.operations_behind": "replication.keys.operations_behind",
    "replication.outbox": "replication.engine.outbox",
    "replication.persisting": "replication.engine.persist_lane",
    "replication.plain_functions": "replication.keys.states.plain_functions",
    "replication.printable": "replication.complaints",
    "replication.quarantine": "replication.keys.quarantine",
    "replication.replicator": "replication.keys.replicator",
    "replication.seal": "replication.transports.seal",
    "replication.single_replica": "replication.testing.single_replica",
    "replication.staging": "replication.engine.staging",
    "replication.stored_keys": "replication.keys.stored_keys",
    "replication.typed_state": "replication.keys.states.typed_state",
    "replication.updates": "replication.keys.following.updates",
    "replication.updating": "replication.keys.writes.updating",
    "replication.version_token": "replication.keys.version_token",
    "replication.watching": "replication.keys.watching",
}
"""Old module to new module."""

_EMPTIED = [f"calliope.domain.projections.sql{each}" for each in ("", ".batch", ".connecting", ".orm")]
"""Folders that are gone. They import as empty packages, because Python imports a module's package first."""


def install() -> None:
    """Let the import system find moved modules. Python asks this finder last, so other imports cost nothing."""
    if not any(isinstance(finder, _MovedFinder) for finder in sys.meta_path):
        sys.meta_path.append(_MovedFinder())


def names_moved(old: str, new: str) -> Callable[[str], Any]:
    """Return a `__getattr__` for a module or folder that exists, but whose names are now in another module.

    Args:
        old: the module that gets the `__getattr__`.
        new: the module that has the names now.
    """

    def __getattr__(name: str) -> Any:  # noqa: N807 - a module's own `__getattr__`
        if not name.startswith("__") and hasattr(module := import_module(new), name):
            _warn(f"{old}.{name}", f"{new}.{name}")
            return getattr(module, name)
        raise AttributeError(f"module {old!r} has no attribute {name!r}")

    return __getattr__


class _MovedFinder:
    """Finds old paths. The base classes in `importlib.abc` import many modules, which slows `import crdts`."""

    def find_spec(
        self, fullname: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        if fullname in _EMPTIED:
            return ModuleSpec(fullname, None, is_package=True)
        if fullname not in MOVED:
            return None
        return ModuleSpec(fullname, _MovedLoader(MOVED[fullname]))  # type: ignore[arg-type] # it has a loader's methods


class _MovedLoader:
    """Gives the new module under the old name: the same object, so that classes and patches are the same too."""

    def __init__(self, new: str) -> None:
        self._new = new
        self._spec: ModuleSpec | None = None

    def create_module(self, spec: ModuleSpec) -> ModuleType:
        _warn(spec.name, self._new)
        module = import_module(self._new)
        self._spec = module.__spec__
        return module

    def exec_module(self, module: ModuleType) -> None:
        module.__spec__ = self._spec  # the import system has put the old path's in its place


def _warn(old: str, new: str) -> None:
    warnings.warn(f"{old} has moved: import {new}", DeprecationWarning, stacklevel=3)
