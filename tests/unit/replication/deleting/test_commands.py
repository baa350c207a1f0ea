"""The options of `calliope node` and `calliope hub serve`, and what `calliope status` shows of deletions."""

import pytest
from click.testing import CliRunner

from calliope import Journal
from replication import Node, Settings
from replication.commands.application import application
from replication.deleting.reports import LACKS
from replication.spaces import Hub
from replication.transports.memory import MemoryNetwork
from tests.unit.replication.deleting.sites import delete, note
from tests.unit.replication.http_api.http_nodes import api_of
from tests.unit.replication.nodes.operation.operators import status_of


@pytest.mark.parametrize(
    ("flags", "expected"), [([], "False 86400"), (["--allow-deletions", "--keep-deleted", "60"], "True 60")]
)
@pytest.mark.parametrize(("kind", "command"), [(Node, ["node"]), (Hub, ["hub", "serve"])])
def test_a_command_allows_deletions_only_if_it_is_told_to(monkeypatch, tmp_path, kind, command, flags, expected):
    def refuse(_place, *, settings, **_options):
        raise ValueError(f"settings: {settings.allow_deletions} {settings.keep_deleted_seconds}")

    monkeypatch.setattr(kind, "open", refuse)
    result = CliRunner().invoke(application, [*command, "--data", str(tmp_path / "data"), *flags])
    assert f"settings: {expected}" in result.output


@pytest.mark.anyio
@pytest.mark.event_loops("asyncio")
async def test_the_status_names_a_member_that_has_not_deleted():
    def node_of(name, *peers):
        transport, settings = network.transport(name, address=name), Settings(allow_deletions=True)
        return Node(Journal.open("memory://"), transport, replica_id=name, peers=peers, settings=settings)

    async with MemoryNetwork() as network, node_of("a") as a, api_of(a) as opened:
        async with node_of("b", "a") as b:
            await note(b, "chat", "hello")
            await b.wait_until_held(2, 60)
        assert "deletion" not in (await status_of(opened)).stdout
        await delete(a, "chat")
        assert f"deletion  b  {LACKS}" in (await status_of(opened)).stdout.splitlines()
