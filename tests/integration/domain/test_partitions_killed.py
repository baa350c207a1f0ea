"""Two programs share four partitions on each store. One is killed, and the other one takes over."""

import gzip
import subprocess
import sys
from collections import Counter
from contextlib import ExitStack
from itertools import count as counting
from pathlib import Path

import anyio
import pytest

from calliope import Journal
from calliope.domain import Loaded, PartitionsError
from tests.helpers import nats, postgres
from tests.integration.domain.mailing import mails
from tests.unit.domain.accounts import Account, accounts
from tests.unit.domain.projections import partitions
from tests.unit.domain.projections.partitions import count

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio")]


async def share_and_take_over(url: str, sent: Path) -> None:
    command, starts = [sys.executable, "-m", "tests.integration.domain.mailing", url, str(sent)], counting(0, 4)

    def lines() -> list[list[int]]:
        return [list(map(int, line.split())) for line in sent.read_text().splitlines()]

    async def shares() -> Counter[int]:
        start = next(starts)
        await mails(journal, None).wait_for(await count(journal, range(start, start + 4)))
        return Counter(pid for number, pid in lines() if number >= start)

    async with Journal.open(url) as journal:
        with ExitStack() as stack, anyio.fail_after(300):
            first, second = programs = [stack.enter_context(subprocess.Popen(command)) for _ in range(2)]  # noqa: ASYNC220
            for program in programs:
                stack.callback(program.kill)
            while await shares() != {first.pid: 2, second.pid: 2}:  # noqa: ASYNC110 - other processes
                await anyio.sleep(0.2)
            first.kill()
            first.wait()
            assert await shares() == {second.pid: 4}
    assert sorted(number for number, _ in lines()) == list(range(next(starts)))


@pytest.mark.slow
async def test_on_sqlite(tmp_path):
    await share_and_take_over(str(tmp_path / "journal.db"), tmp_path / "sent")


async def test_on_postgres(postgres_url, tmp_path):
    await share_and_take_over(postgres.url_of_schema(postgres_url, postgres.new_schema()), tmp_path / "sent")


@pytest.mark.slow
async def test_on_nats(tmp_path):
    with nats.server() as url:
        await share_and_take_over(nats.url_of_journal(url, nats.new_journal()), tmp_path / "sent")


async def test_stored_partitions_continue(tmp_path):
    """`tests/data/stored/write_partitions.py` wrote the journal."""
    sample, path, sent = Path(__file__).parents[2] / "data/stored/partitions-1.db.gz", tmp_path / "journal.db", []
    path.write_bytes(gzip.decompress(sample.read_bytes()))
    async with Journal.open(path) as journal:
        with pytest.raises(PartitionsError):
            await partitions.mails(journal, sent, 1).catch_up()
        await partitions.mails(journal, sent).catch_up()
        assert await accounts(journal).load("new", position=1) == Loaded(Account(), 0)  # no whole stream was removed
    assert sorted(sent) == [4, 5, 6, 7]
