"""What JetStream reports about a stream: its configuration, its content, and its end.

The stream's leader answers from memory. So the answer includes messages that the server can no longer read from disk,
while a request for such a message only returns "not found".
"""

import json
from collections.abc import Callable
from typing import Any

import msgspec

from calliope.stores.nats.client.connection import NatsConnection
from calliope.stores.nats.client.errors import STREAM_NOT_FOUND, ServerError, refusal
from calliope.stores.retry import Pauses


class StreamConfig(msgspec.Struct):
    """The part of a stream's configuration on which a journal depends."""

    num_replicas: int = 1
    metadata: dict[str, str] = {}
    allow_direct: bool = False
    allow_atomic: bool = False
    deny_purge: bool = False


class StreamState(msgspec.Struct):
    """The content of a stream.

    Attributes:
        messages: the number of messages.
        last_seq: the sequence number of the last message ever stored; 0 if there was none.
        last_ts: when the server stored that message, as text.
        subjects: the number of messages on each subject that matches a filter; None if no filter was given.
    """

    messages: int = 0
    last_seq: int = 0
    last_ts: str = ""
    subjects: dict[str, int] | None = None


class _Cluster(msgspec.Struct):
    leader: str = ""


class StreamInfo(msgspec.Struct):
    """JetStream's answer about a stream."""

    error: ServerError | None = None
    config: StreamConfig = msgspec.field(default_factory=StreamConfig)
    state: StreamState = msgspec.field(default_factory=StreamState)
    cluster: _Cluster = msgspec.field(default_factory=_Cluster)
    total: int = 0


decode_info = msgspec.json.Decoder(StreamInfo).decode


async def asked_of_jetstream(
    connection: NatsConnection, subject: str, question: object, decode: Callable[[bytes], Any]
) -> Any:
    """Return JetStream's answer to a request about streams. Repeat the request while there is no leader.

    Raises:
        CalliopeError: the server rejected the request.
    """
    pauses = Pauses(connection.address.timeout_seconds)
    while True:
        answer = decode((await connection.ask((subject, json.dumps(question).encode(), None))).data)
        error = answer.error
        if error is None or error.err_code == STREAM_NOT_FOUND:
            return answer
        if not error.may_be_asked_again or pauses.over:
            return answer
        await pauses.pause()


async def stream_info(
    connection: NatsConnection, name: str, subjects: str | None = None, offset: int = 0
) -> StreamInfo:
    """Return what JetStream reports about a stream.

    Args:
        connection: the connection to the servers.
        name: the stream's name.
        subjects: a filter; the answer counts the messages on each matching subject.
        offset: how many of these subjects to skip, because one answer contains a limited number.

    Raises:
        StorageError: the server rejected the request, or there is no such stream.
    """
    question = {} if subjects is None else {"subjects_filter": subjects, "offset": offset}
    answer: StreamInfo = await asked_of_jetstream(connection, f"$JS.API.STREAM.INFO.{name}", question, decode_info)
    if answer.error is not None:
        raise refusal(answer.error, connection.address.shown, doing=f"to describe the stream {name!r}")
    return answer
