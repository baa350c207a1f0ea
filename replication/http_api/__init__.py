"""The HTTP API of a node: for other processes, for `curl`, for Prometheus.

Start reading at `server.py`.

GET     /                                the routes of this API
GET     /openapi.json                    this API in the form of OpenAPI 3.1
GET     /client.js                       the JavaScript client; it needs no token
GET     /health                          503 if the journal cannot be read, or after a fork, a split or a removal
GET     /ready                           200 while the node is healthy, has caught up and reaches its cluster, else 503
GET     /metrics                         in Prometheus' text format
GET     /erasures                        the views and replicas that may still have data of forgotten people
GET     /members                         the replicas of the cluster: state, address, lag
DELETE  /members/{replica}               remove a replica permanently
POST    /peers                           connect to another node as well                                    ?address=
DELETE  /peers                           stop connecting to an address                                      ?address=
GET     /homes                           the followers that have a home
POST    /take-over                       let a follower go on at this replica                 {"follower", "resume"}
GET     /held                            wait until all members hold what this replica holds                ?timeout=
GET     /keys                            a page of the keys                             ?prefix= &after= &limit=
GET     /keys/{key}                      the key's value                  ?type= &replicas= &timeout= &version=
POST    /keys/{key}                      apply an operation   {"type", "method", "arguments", "observed", "replicas"}
DELETE  /keys/{key}                      delete the key                                        ?replicas= &timeout=
GET     /keys/{key}/feed                 the key's value, and each newer value, live                       ?observed=
GET     /updates                         the values of all keys, and newer ones, live   ?prefix= &observed= &offsets=
GET     /streams                         a page of the streams                          ?prefix= &after= &limit=
GET     /streams/{stream}/events         a page of the stream's events                        ?after= &limit= &kind=
POST    /streams/{stream}/events         append an event  {"type", "data", "event_id", "expected_version", "replicas"}
GET     /streams/{stream}/feed           the stream's events, live                                ?after= &kind=
GET     /events                          a page of the events of all streams     ?after= &limit= &prefix= &type= &tag=
GET     /feed                            the events of all streams, live         ?after= &prefix= &type= &tag=
POST    /ticket                          a ticket for feeds, or the WebSocket /documents/{name}   ?seconds= &document=
DELETE  /ticket                          remove the ticket's cookie

A segment of a path is percent-encoded: the key "a/b" is `/keys/a%2Fb`. `/key?name=…` and `/stream/events?name=…` name
the same keys and streams by a parameter, which is the only way to reach the keys "." and "..". `HEAD` works wherever
`GET` does. A change of a key can have a `request_id`, and the feeds of keys take `?end_of_present=true`. The header
`Idempotency-Key` can replace `request_id` and `event_id`. The feeds of events take `?start_event=true`.

A refusal is `{"error": "one sentence"}` and facts: 400 the request is wrong, 401 and 403 the caller may not do this,
404 not found, 409 a conflict with stored data, 410 the events were archived, 412 the condition in If-Match does
not hold, 413 too large, 422 the `Idempotency-Key` belongs to other data, 503 try again later, 504 too few replicas
answered in time (the answer names those that did).

Positions and sequence numbers are those of the node that answers; other nodes store events in another order.

A feed is JSON lines (an empty line shows that the node is alive), or server-sent events for a client that accepts
`text/event-stream`. A feed that fails ends with an event of the name `failure`.
"""

lazy import replication.http_api.server  # noqa: F401 - public modules
lazy from replication.http_api.server import (
    Access,
    AccessRequest,
    PageSettings,
    Rights,
    Token,
    Tokens,
    application,
    serving,
)

__all__ = ["Access", "AccessRequest", "PageSettings", "Rights", "Token", "Tokens", "application", "serving"]
