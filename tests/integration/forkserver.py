"""The context of `multiprocessing` in which tests run functions in other processes.

Its server imports the modules once, because a start of Python takes half a second. A test process has only one such
server, so the list has the modules of all tests. `tests.helpers.forking` starts whole programs instead.
"""

import multiprocessing

FORKING = multiprocessing.get_context("forkserver")

FORKING.set_forkserver_preload(
    [
        "anyio._backends._asyncio",
        "calliope.stores.nats.adapter",
        "calliope.stores.postgres.adapter",
        "replication.transports.websocket",
        "tests.integration.files.machine.commands",
        "tests.integration.journals.first_starts",
        "tests.integration.nats.replica_scribe",
        "tests.integration.nodes.journal_clerks",
        "tests.integration.nodes.node_process",
        "tests.integration.spaces.machine.processes",
    ]
)
