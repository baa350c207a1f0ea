"""The followers that have a home, as an operator sees and moves them: by name, and without their classes."""

from dataclasses import dataclass
from datetime import datetime
from typing import get_args

from calliope.domain.errors import HomeError
from calliope.domain.homes import awaited_site, watch_of
from calliope.domain.reacting.follower_log import FollowerKind
from calliope.domain.reacting.moves.claims import Claims
from calliope.domain.reacting.moves.marks import marks_of
from calliope.domain.reacting.moves.taking_over import take_over
from calliope.journal import Journal
from calliope.limits import HOME_CLAIMS


@dataclass(frozen=True)
class FollowerPlace:
    """Where a follower has its progress.

    Attributes:
        follower: its kind and name, such as "projection:mails".
        replica_id: the replica whose journal has it.
        is_here: whether that is this journal. A home on a new disk has the same replica id, but another journal.
        reported: when a home last reported progress; None if none has.
    """

    follower: str
    replica_id: str
    is_here: bool
    reported: datetime | None


async def places_of(journal: Journal) -> list[FollowerPlace]:
    """Return the place of each follower that has run at a home of the cluster."""
    places = []
    for follower, claims in (await _claims_in(journal)).items():
        claim, marks = (await claims.history())[0], marks_of(claims)
        last = await marks.records(max(await marks.sequence_number() - 1, 0)).run_first(None)
        reported = None if last is None else last.timestamp
        places.append(FollowerPlace(follower, claim.replica_id, claims.is_own(claim), reported))
    return places


async def take_over_by_name(journal: Journal, follower: str, *, resume: bool) -> str:
    """Do what `take_over` of a follower does, with this replica as its home. Return the id of this replica.

    Raises:
        LookupError: no such follower has run at a home; nothing was changed.
        HomeError: this replica has not caught up, or the follower cannot resume; nothing was changed.
    """
    site = await awaited_site(watch_of(journal), lambda site: not site.behind, follower)
    if follower not in (known := await _claims_in(journal)):
        names = ", ".join(known) or "none"
        raise LookupError(f"no follower {follower!r:.300} has run at a home; this cluster has {names:.2000}")
    if not site.writes:
        raise HomeError(f"replica {site.replica_id!r} is a reader, which runs its followers without taking them over")
    await take_over(known[follower], resume=resume)
    return site.replica_id


async def _claims_in(journal: Journal) -> dict[str, Claims]:
    found = {}
    for kind in get_args(FollowerKind):
        async for stream in journal.streams(prefix := f"{HOME_CLAIMS}{kind}:"):
            if stream.kind == "replicated":
                name = stream.stream_id.removeprefix(prefix)
                found[f"{kind}:{name}"] = Claims(journal, kind, name)
    return found
