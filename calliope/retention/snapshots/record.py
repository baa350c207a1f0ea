"""`SharedSnapshot`: the state after the first changes of a replicated aggregate, in the order of all replicas.

Sequence numbers differ between replicas, so a snapshot names its events by a version vector.

Invariant: a snapshot is only a cache. The events alone define the state, and no event is deleted because of a snapshot.
    So replicas agree whichever snapshots they have, use or understand.
"""

from datetime import datetime
from typing import Annotated

from msgspec import Meta, Struct, field

from calliope.event import event
from calliope.limits import POSITION_MAX

TYPE_NAME = "calliope.aggregate.snapshot"

Counters = dict[str, Annotated[int, Meta(ge=1, le=POSITION_MAX)]]


class SavedState(Struct, frozen=True):
    """An encoded state.

    Attributes:
        type_name: its stored type name.
        schema_version: the schema version of that type.
        content: the payload of `calliope/streams/saved_state.py`, or a box with it. It is text in base64, so that a
            journal can be exported as JSON.
        is_encrypted: whether the content is a box, which needs the keys of all people in the events.
    """

    type_name: str
    schema_version: int
    content: str
    is_encrypted: bool


@event(TYPE_NAME)
class SharedSnapshot(Struct, frozen=True):
    """A replica saved the state of an aggregate.

    Attributes:
        covered: the events that the state includes: the counter of each writer's last one.
        policy: the name of the conflict policy that judged them.
        place: as in `Boundary` of `calliope/domain/aggregates/history.py`.
        counting: as in `Boundary`.
        observed: as in `Boundary`.
        recent: as in `Boundary`.
        state: the state.
        left_out: the number of further events that the saving replica had. The next snapshot is due after at most as
            many again.
        types: the highest schema version of each stored type among the covered events. Code that does not know one of
            them must not take the state, which would hide that. Earlier releases note none.
    """

    covered: Counters
    policy: str
    place: tuple[int, Annotated[datetime, Meta(tz=True)], str, str]
    counting: Counters
    observed: Counters
    recent: list[tuple[str, Counters]]
    state: SavedState
    left_out: int = 0
    types: dict[str, int] = field(default_factory=dict)
