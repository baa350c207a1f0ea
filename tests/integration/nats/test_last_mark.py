"""The mark covers the last write, although the journal closes at once or the first attempt fails."""

import asyncio
import threading
from functools import partial

import pytest

from calliope import Journal
from calliope.stores.nats.client.connection import NatsConnection
from calliope.stores.nats.mark import NatsMark
from tests.helpers.waiting import until
from tests.integration.backups.shop import buy
from tests.integration.nats.accepted_losses import name, patient_closing
from tests.integration.nats.server_requests import asked_jetstream

__all__ = ["name", "patient_closing"]

pytestmark = pytest.mark.anyio


async def test_a_journal_that_closes_while_it_writes_its_mark_completes_that(running, name, url, monkeypatch):
    async def publish_late(*arguments):
        has_begun.set()
        await is_closing.wait()
        return await publish(*arguments)

    async def finish_and_tell(mark):
        is_closing.set()
        await finish(mark)

    has_begun, is_closing = threading.Event(), asyncio.Event()
    publish, finish = NatsConnection.publish_unrepeated, NatsMark.finish
    with monkeypatch.context() as patch:
        patch.setattr(NatsConnection, "publish_unrepeated", publish_late)
        patch.setattr(NatsMark, "finish", finish_and_tell)
        async with Journal.open(url) as journal:
            await buy(journal, "tea")
            await until(has_begun.is_set)
    last = partial(asked_jetstream, running, f"STREAM.MSG.GET.{name}_notes")
    assert ["message" in await last(last_by_subj=f"calliope.{name}.n.{note}") for note in "mw"] == [True, True]


@pytest.mark.parametrize("failure", ["no answer", "a new connection"])
async def test_a_mark_that_fails_is_written_again(running, name, url, monkeypatch, failure):
    async def fail(connection, *_):
        monkeypatch.setattr(NatsConnection, "publish_unrepeated", publish)
        connection.number += failure == "a new connection"
        has_failed.set()
        return False

    async def has_witness():
        return "message" in await asked_jetstream(
            running, f"STREAM.MSG.GET.{name}_notes", last_by_subj=f"calliope.{name}.n.w"
        )

    has_failed, publish = threading.Event(), NatsConnection.publish_unrepeated
    monkeypatch.setattr(NatsConnection, "publish_unrepeated", fail)
    async with Journal.open(url) as journal:
        await buy(journal, "tea")
        await until(has_failed.is_set if failure == "no answer" else has_witness)
    assert await has_witness()
