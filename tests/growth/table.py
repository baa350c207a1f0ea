"""The table of the growth tests: a call costs what it does, whatever else is stored, waits or runs.

A new call that waits or lists needs a row. Choose quick sizes at which a wrong implementation exceeds the ratio.
`tests/unit/test_growth.py` runs the table.
"""

import asyncio
from functools import partial

from crdts import LWWMap, ORMap
from replication import VersionToken
from tests.growth import age, bystanders, clusters, crowds, memory, stored, values, viewers, workflows
from tests.growth.parts import Added, Rare, drain
from tests.growth.rows import LINEAR, Row

FEEDS = {
    "stream": lambda journal, n: journal.event_stream(f"user/{n}/", Added).live_query(),
    "prefix": lambda journal, n: journal.live_records(prefix=f"user/{n}/"),
    "tag": lambda journal, n: journal.live_records(tags=[f"user:{n}"]),
    "own and common tag": lambda journal, n: journal.live_records(tags=["busy", f"user:{n}"]),
    "type": lambda journal, _: journal.live_records(types=Rare),
}
"""The live query of the user with the number `n`."""

KEY_WAITS = {
    "updates(key)": lambda keys, n: drain(keys.updates(f"user/{n}/cart")),
    "updates(prefix)": lambda keys, n: drain(keys.updates(prefix=f"user/{n}/")),
    "wait_until": lambda keys, n: keys.wait_until(f"user/{n}/cart", lambda _: False),
    "versions of another log": lambda keys, n: keys.wait_until_version(VersionToken("b", n + 1)),
    "versions of this log": lambda keys, n: keys.wait_until_version(VersionToken(keys._keys.log_id, 10**6 + n)),
}
"""What the user with the number `n` waits for."""


async def wait_in_every_way(node, number):
    feeds = [drain(feed(node.journal, number)) for feed in FEEDS.values()]
    await asyncio.gather(*feeds, *(wait(node.replicator, number) for wait in KEY_WAITS.values()))


EVERY_READER = {"persist": LINEAR, "persist for one of them": LINEAR}
READS_ALL = {"start": LINEAR, "stop": LINEAR}
SMALL, USUAL, LARGE = (20, 200), (100, 1_000), (1_000, 10_000)

ROWS = [
    *(Row(f"beside/{name}", partial(bystanders.live_queries, feed), SMALL, USUAL) for name, feed in FEEDS.items()),
    Row(
        "beside/all",
        partial(bystanders.live_queries, lambda journal, _: journal.live_records()),
        None,
        SMALL,
        EVERY_READER,
    ),
    *(
        Row(f"beside/{name}", partial(bystanders.key_waiters, wait), SMALL, (100, 3_000))
        for name, wait in KEY_WAITS.items()
    ),
    Row("beside/sync", bystanders.sync_callers, SMALL, USUAL),
    Row("beside/mirrors", bystanders.mirrors, (5, 50), (30, 300)),
    Row("beside/watch", bystanders.record_watches, (10, 150), (30, 300)),
    Row("beside/projections", bystanders.projections, None, (3, 30), {"persist": LINEAR}),  # each notes its position
    Row("beside/wait_for", bystanders.view_waiters, SMALL, USUAL),
    Row("crowd/persist", crowds.persisting_crowd, SMALL, (100, 2_000)),
    Row("crowd/feeds", crowds.feed_crowd, (30, 300), (100, 2_000)),
    Row("crowd/commands", crowds.command_crowd, (25, 150), (30, 300), {"one, 4 % repeated ids": 3.0}),
    Row("crowd/wait_for", crowds.reading_crowd, (50, 800), (100, 2_000)),
    Row("crowd/keys", crowds.key_crowd, SMALL, (100, 2_000)),
    Row("crowd/quorums", crowds.quorum_crowd, (30, 300), USUAL),
    Row("crowd/sync", crowds.syncing_crowd, (10, 100), (30, 300)),
    Row("crowd/records", crowds.record_crowd, None, (50, 500)),
    Row("crowd/timers", crowds.timer_crowd, SMALL, (100, 2_000)),
    Row("crowd/workflows", workflows.workflow_crowd, SMALL, (100, 2_000)),
    Row("crowd/workflows behind a limit", workflows.workflow_line, SMALL, (100, 2_000)),
    Row("crowd/viewers", viewers.board_viewers, (1, 50), (1, 50), {"move a card": 4.0}),  # each has a socket
    Row("stored/prefixes", stored.prefixes, (100, 2_000), LARGE),
    Row("stored/streams", stored.stored_streams, None, LARGE),
    Row("stored/keys", partial(stored.stored_keys, "plain"), None, LARGE),
    Row("stored/unsaved keys", stored.unsaved_keys, None, (500, 5_000), {"keys(prefix)": LINEAR}),  # until a checkpoint
    Row("stored/expiring keys", partial(stored.stored_keys, "expiring"), None, LARGE),
    Row("stored/expiry times", stored.expiry_times, (30, 300), (40, 1_200)),
    Row("stored/deleted keys", partial(stored.stored_keys, "deleted"), None, (300, 3_000)),
    Row("stored/request ids", partial(stored.stored_keys, "ids"), None, LARGE),
    Row("stored/timers", stored.stored_timers, (30, 300), (300, 3_000), READS_ALL),
    Row("stored/jobs", stored.stored_jobs, (30, 300), (300, 3_000), READS_ALL),
    Row("stored/open sagas", partial(stored.stored_sagas, False), None, (200, 2_000), READS_ALL),
    Row("stored/parked events", partial(stored.stored_sagas, True), (25, 250), USUAL, READS_ALL),
    Row("stored/ended workflows", partial(workflows.stored_workflows, False), (30, 300), (1_000, 20_000)),
    # With 2,000, a batch of work that is done only once in thousands of events would fall among the measured calls.
    Row("stored/open workflows", partial(workflows.stored_workflows, True), None, (200, 2_600), READS_ALL),
    Row("value/workflow", workflows.long_workflow, SMALL, (100, 5_000)),
    Row("value/workflow's children", workflows.wide_workflow, SMALL, (100, 2_000)),
    Row("value/ORMap", partial(values.large_value, ORMap, values.count_in), (50, 500), (100, 10_000)),
    Row("value/LWWMap", partial(values.large_value, LWWMap, values.assign_in), (50, 1_000), (100, 10_000)),
    Row("value/typed elements", values.followed_typed_elements, (70, 280), (100, 2_000)),
    Row("memory/waiting tasks", partial(memory.waiting_tasks, wait_in_every_way), (20, 200), (100, 1_000)),
    Row("memory/long read", memory.long_read, (5_000, 20_000), (10_000, 200_000)),
    Row("cluster/10 members", clusters.members, None, (3, 10), {"write, each member": 3.5}),
    Row("cluster/30 members", clusters.members, None, (3, 30), {"write, each member": 10.0}),  # vectors name each
    Row("cluster/ended logs", clusters.ended_logs, None, (300, 3_000), {"sync": LINEAR}),  # tolerated, not needed
    Row("cluster/absent member", clusters.absent_member, None, (300, 3_000), {"idle second": LINEAR}),  # the same
    Row("cluster/backlog", clusters.backlog, None, (300, 3_000)),
    Row("age/former members", age.former_members, (3, 900), (3, 10_000)),
    Row("age/former writers", age.former_writers, (3, 300), (3, 3_000)),
    Row("age/absent devices", age.absent_devices, (3, 900), (3, 10_000)),
    Row("age/deleted texts", age.deleted_texts, (3, 300), (3, 600), {"start": 4.0}),  # it reads the bytes of each
]
