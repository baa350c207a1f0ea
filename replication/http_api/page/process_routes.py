"""`/ui/data/process-list`: processes by state. The timeline of a process is its stream, so it needs no route."""

from itertools import islice
from typing import Any

from aiohttp import web

from calliope.inspection.process_list import FINISHED_MAX, STATES, ListedProcess, ProcessList
from calliope.inspection.search import names_process
from calliope.limits import POSITION_MAX
from replication.http_api.access import PAGE
from replication.http_api.answers import RefusedRequestError, answer
from replication.http_api.parameters import check_parameters, number_in, text_in
from replication.http_api.rights import READ_ALL, needs

PROCESSES = 50

PROCESS_LIST = web.AppKey("process_list", ProcessList)

routes = web.RouteTableDef()


@routes.get(f"{PAGE}/data/process-list")
@needs(READ_ALL)
async def list_processes(request: web.Request) -> web.Response:
    """Count processes by state, and list them by their last steps. Until `is_complete`, each request reads on."""
    check_parameters(request, "manager", "state", "id", "stream", "before")
    manager, state, part, stream_id = (text_in(request, name) for name in ("manager", "state", "id", "stream"))
    before = number_in(request, "before", 0) or POSITION_MAX
    if state and state not in STATES:
        raise RefusedRequestError(400, f"state must be one of {', '.join(STATES)}, not {state!r:.100}")
    processes = request.app[PROCESS_LIST]
    if not await processes.update():  # the states of an earlier time would pass for present ones
        return answer({"is_complete": False, "through": processes.through})
    matching = (
        each
        for each in processes.newest()
        if each.position < before
        and stream_id in ("", each.stream_id)
        and manager in ("", each.manager)
        and state in ("", each.state)
        and (not part or names_process(part, each.process_id))
    )
    found = list(islice(matching, PROCESSES + 1))
    return answer(
        {
            "is_complete": True,
            "has_removals": processes.has_removals,
            "finished_limit": FINISHED_MAX,
            "managers": [
                {"name": name, **{each: counts[each] for each in STATES}}
                for name, counts in sorted(processes.counts.items())
            ],
            "processes": [_as_json(each) for each in found[:PROCESSES]],
            "next": found[PROCESSES - 1].position if len(found) > PROCESSES else None,
        }
    )


def _as_json(process: ListedProcess) -> dict[str, Any]:
    return {
        **{name: getattr(process, name) for name in ("manager", "process_id", "stream_id", "state", "received")},
        "changed": process.changed.isoformat(),
        "deadlines": {each.data.name: each.data.due.isoformat() for each in process.work.deadlines.values()},
        "commands": len(process.work.undelivered),
        "error": process.work.parked,
    }
