"""`/homes`, `/take-over`, `/held`: what an operator needs to move a follower, or to replace its home."""

import msgspec
from aiohttp import web

from calliope.domain.errors import HomeError
from calliope.inspection.homes import places_of, take_over_by_name
from replication.http_api import shapes
from replication.http_api.answers import RefusedRequestError, answer
from replication.http_api.bodies import body_of
from replication.http_api.node_key import NODE
from replication.http_api.parameters import timeout_in
from replication.http_api.rights import MANAGE, READ_ALL, needs
from replication.http_api.route_declarations import TIMEOUT, returning, takes

routes = web.RouteTableDef()


class TakeOver(msgspec.Struct, forbid_unknown_fields=True):
    """A follower that shall go on at this replica.

    Attributes:
        follower: its kind and name, such as "projection:mails".
        resume: true if its earlier effects still exist, as mails do; false to handle the earlier events again.
    """

    follower: str
    resume: bool


@routes.get("/homes")
@needs(READ_ALL)
@takes()
@returning(shapes.Homes)
async def list_homes(request: web.Request) -> web.Response:
    """List the sagas, receptors and projections that have a home, and the replica that has the progress of each."""
    return answer({"followers": await places_of(request.app[NODE].journal)})


@routes.post("/take-over")
@needs(MANAGE)
@takes(body=TakeOver)
@returning(shapes.TakenOver)
async def take_over(request: web.Request) -> web.Response:
    """Let a follower go on at this replica, after a move or a lost disk. This ends its run at every other replica."""
    asked = await body_of(request, TakeOver)
    try:
        replica_id = await take_over_by_name(request.app[NODE].journal, asked.follower, resume=asked.resume)
    except LookupError as error:
        raise RefusedRequestError(404, str(error)) from None
    except HomeError as error:
        raise RefusedRequestError(409, str(error)) from None
    return answer({"follower": asked.follower, "replica_id": replica_id, "resume": asked.resume})


@routes.get("/held")
@needs(READ_ALL)
@takes(TIMEOUT)
@returning(shapes.Held)
async def wait_until_held(request: web.Request) -> web.Response:
    """Wait until all members have stored the keys and replicated events that this replica holds now: 200, or 504."""
    node = request.app[NODE]
    await node.wait_until_held("all", timeout_in(request))
    return answer({"replica_id": node.replica_id})
