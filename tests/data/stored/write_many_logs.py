"""Writes `many-logs-1.json`: the messages, facts and rows of a registry that name only a few of many logs."""

import asyncio
import json
from functools import partial
from pathlib import Path

from crdts import VersionVector
from replication import wire
from replication.core.based_facts import BASED_FROM, BasedFact
from replication.core.forks.checksums import Checksums
from replication.core.links.peer_reports import CONFIRMED, encode_confirmed
from replication.core.members.recalled import Held, encode_held
from replication.core.messages import ChecksumRun, Claim, Digest, Question, Row
from replication.core.stability import HELD
from replication.engine.differences import Differences
from replication.engine.reconciling import Leaves
from replication.spaces.short_vectors import stored_form

ENDED = VersionVector({f"pod~{number:x}": 5 for number in range(BASED_FROM)})
GROWN = ENDED.increment("pod~7").increment("till~1")
LAGGING = ENDED.without("pod~3")
MEMBERS = {"ben": Held(7, GROWN), "cora": Held(9, LAGGING)}
REPORTS = {"ben": GROWN, "cora": LAGGING}


def checksums() -> Checksums:
    known = Checksums({}, 0)
    known.learn([ChecksumRun(log_id, number, b"sum%d" % number) for log_id, number in GROWN.items()])
    return known


def messages():
    claims = (Claim(LAGGING, b"\x01"),)
    own = Row("peer", 1, "peer~1", GROWN, "")
    return [Digest(own, ENDED, claims=claims, checksums=checksums().of_last(GROWN)), Question("peer", 1, LAGGING)]


async def first_hashes() -> bytes:
    sent = []

    async def echo(data):
        sent.append(data)
        return data

    await Leaves(checksums()).reconciled(ENDED, echo)
    return sent[0]


if __name__ == "__main__":
    shortened = map(Differences(checksums(), ENDED).shortened, messages())
    facts = [
        *BasedFact(HELD, {}).changed(ENDED, partial(encode_held, MEMBERS)),
        *BasedFact(CONFIRMED, {}).changed(ENDED, partial(encode_confirmed, REPORTS)),
    ]
    sample = {
        "hashes": asyncio.run(first_hashes()).hex(),
        "messages": [(head + wire.encode(short)).hex() for head, short in shortened],
        "facts": {each.name: each.fact.hex() for each in facts if each.fact is not None},
        "sightings": {name: stored_form(name, held, ENDED) for name, held in (REPORTS | {"space": ENDED}).items()},
    }
    Path(__file__).with_name("many-logs-1.json").write_text(json.dumps(sample, indent=1) + "\n")
