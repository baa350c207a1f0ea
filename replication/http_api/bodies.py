"""The bodies of requests: their fields, and how they are read."""

import json
from typing import Annotated, Any, Literal

import anyio
import msgspec
from aiohttp import web

from calliope.limits import POSITION_MAX
from calliope.stores.record import StreamKind
from replication.http_api.answers import RefusedRequestError
from replication.http_api.offsets import Offsets
from replication.http_api.parameters import TIMEOUT_DEFAULT, TIMEOUT_MAX
from replication.keys.arguments import EXPIRY_SECONDS_MAX

BODY_BYTES_MAX = 2 * 1024 * 1024
BODY_SECONDS_MAX = 30.0

HALF_A_CHARACTER = "a text contains half of a surrogate pair, as if it was cut within an emoji"


ReplicaCount = Annotated[int, msgspec.Meta(ge=1)] | Literal["majority", "all"]
Seconds = Annotated[float, msgspec.Meta(gt=0, le=TIMEOUT_MAX)]


class OperationRequest(msgspec.Struct, forbid_unknown_fields=True):
    """An operation on the CRDT of a key.

    Attributes:
        type: the type of the CRDT, such as "ORSet".
        method: one of its methods.
        arguments: the arguments of the method; see `replication.http_api.plain_values`.
        observed: the version of the value to which the operation is applied: the `ETag` of an earlier answer. The
            result is merged with later changes. The default is the current value.
        offsets: how indexes into a `Text` are counted: in "characters" or in "utf-16" units.
        expires_after: after how many seconds the key is deleted. The default changes nothing.
        request_id: an idempotency key. If it is sent again, the key is still changed only once.
        request_age: in a repetition: how many seconds ago the first attempt began; see `RequestId`.
        replicas: how many replicas, this node included, must have stored the operation before the answer.
        timeout: how many seconds to wait for them.
    """

    type: str
    method: str
    arguments: list[Any] = []
    observed: (
        Annotated[str, msgspec.Meta(description="The ETag of the value that the operation is based on.")] | None
    ) = None
    offsets: Offsets = "characters"
    expires_after: Annotated[float, msgspec.Meta(ge=0, le=EXPIRY_SECONDS_MAX)] | None = None
    request_id: str | None = None
    request_age: Annotated[float, msgspec.Meta(ge=0)] | None = None
    replicas: ReplicaCount = 1
    timeout: Seconds = TIMEOUT_DEFAULT


class EventRequest(msgspec.Struct, forbid_unknown_fields=True):
    """An event for a stream.

    Attributes:
        type: the type name under which the event is stored.
        data: its payload.
        kind: whether the stream is "plain" or "replicated". The default is the kind of the existing stream; a new one
            is replicated.
        event_id: an idempotency key. If it is sent again, the event is still written only once.
        expected_version: the sequence number that the stream must have on this node; 0: it has no events.
        observed: for a replicated stream: what the writer has observed, as the "version" of the events that it read.
            The default is everything that this node holds of the stream.
        tags: labels.
        metadata: context.
        schema_version: the version of the payload's schema.
        replicas: how many replicas, this node included, must have stored the event before the answer. A plain stream
            has one.
        timeout: how many seconds to wait for them.
    """

    type: str
    data: Any = msgspec.field(default_factory=dict)
    kind: StreamKind | None = None
    event_id: str | None = None
    expected_version: Annotated[int, msgspec.Meta(ge=0, le=POSITION_MAX)] | None = None
    observed: dict[str, Annotated[int, msgspec.Meta(ge=0, le=POSITION_MAX)]] | None = None
    tags: list[str] = []
    metadata: dict[str, Any] | None = None
    schema_version: Annotated[int, msgspec.Meta(ge=1, le=2**31 - 1)] = 1
    replicas: ReplicaCount = 1
    timeout: Seconds = TIMEOUT_DEFAULT


async def body_of[T: msgspec.Struct](request: web.Request, form: type[T]) -> T:
    """Return the decoded body of a request.

    Raises:
        RefusedRequestError: the body is too large, is not JSON, has other fields, or does not arrive.
    """
    if (request.content_length or 0) > BODY_BYTES_MAX:  # aiohttp would notice only when so much has arrived
        raise RefusedRequestError(413, f"a body must have at most {BODY_BYTES_MAX} bytes")
    if request.client_max_size != BODY_BYTES_MAX and request.can_read_body:  # a parent application has its own limit
        request = request.clone(client_max_size=BODY_BYTES_MAX)
    try:
        with anyio.fail_after(BODY_SECONDS_MAX):
            content = await request.read()
        return msgspec.json.decode(content, type=form)
    except TimeoutError:
        raise RefusedRequestError(408, f"the body did not arrive within {BODY_SECONDS_MAX:g} seconds") from None
    except web.RequestPayloadError:
        raise RefusedRequestError(
            400, "the body does not have the encoding or length that its headers announce"
        ) from None
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        reason = HALF_A_CHARACTER if _has_half_a_character(content) else str(error)
        raise RefusedRequestError(400, f"the body is not valid: {reason}") from None


def _has_half_a_character(content: bytes) -> bool:
    """Return whether JSON has half of a surrogate pair, as when a text was cut within an emoji.

    msgspec calls such a text truncated. The JSON module of Python accepts it.
    """
    try:
        json.dumps(json.loads(content), ensure_ascii=False).encode()
    except UnicodeEncodeError:
        return True
    except ValueError, RecursionError:
        pass
    return False
