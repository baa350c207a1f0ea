"""`calliope forget`, and where operators see an erasure that has failed."""

import aiohttp
import anyio
import pytest

from calliope.domain import InMemory, Projection
from calliope.inspection import remains_of
from calliope.personal import KeyFile
from replication.http_api.server import Tokens, serving
from tests.unit.personal.commands import forget, run
from tests.unit.personal.people import ADA, GRACE, Happened, Registered, addresses_in, opened
from tests.unit.personal.replicas import PATIENCE, agree, emails, people

pytestmark = [pytest.mark.anyio, pytest.mark.event_loops("asyncio"), pytest.mark.slow]

BOTH = [Registered("ada", ADA), Registered("grace", GRACE)]

DONE = "nothing remains in this journal, its views and its replicas"


async def test_the_command_forgets_and_ends_when_the_views_are_done(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH)
        projection, view = addresses_in(journal)
        await projection.catch_up()
        checked = await forget(tmp_path, "ada", "--check")
        assert checked.exit_code == 1
        assert checked.stdout == "remains: keys: 1 not destroyed\nremains: view addresses: not erased\n"
        begun = await forget(tmp_path, "ada", "nobody", "--wait", "0")
        assert (begun.exit_code, begun.stderr) == (1, "calliope: personal data remain: view addresses: not erased\n")
        assert begun.stdout.startswith("1 of 2 had personal data")
        assert "erasure not done" in (await run("lag", tmp_path / "shop.db")).stdout
        async with projection.running():
            done = await forget(tmp_path, "ada")
            assert (done.exit_code, done.stdout.splitlines()[-1]) == (0, DONE)
            assert view.view == {"ada": "", "grace": GRACE}
        assert (await forget(tmp_path, "grace", "--give-up-view", "addresses")).exit_code == 0


async def test_with_the_wrong_keys_the_command_never_says_that_nothing_remains(tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH[0])
    missing = await forget(tmp_path, "ada", keys="other.db")
    assert (missing.exit_code, "there is no key store" in missing.stderr) == (1, True)
    assert not (tmp_path / "other.db").exists()
    KeyFile(tmp_path / "other.db").close()
    wrong = await forget(tmp_path, "ada", "--wait", "0", keys="other.db")
    assert (wrong.exit_code, "lost keys: 1" in wrong.stderr) == (1, True)
    [lost] = (await forget(tmp_path, "--lost-keys", keys="other.db")).stdout.split()
    assert (await forget(tmp_path, "--give-up-key", lost)).exit_code == 2  # with the right keys it is not lost
    assert (await forget(tmp_path, "--give-up-key", lost, keys="other.db")).stdout == "lost keys given up: 1\n"


@pytest.mark.parametrize(
    "arguments",
    [[], [""], ["ada", "--wait", "nan"], ["--check", "--give-up-view", "x"], ["ada", "--give-up-view", "unknown"]],
)
async def test_a_misused_command_changes_nothing(arguments, tmp_path):
    async with opened(tmp_path) as journal:
        await journal.event_stream("people", Happened).persist(BOTH)
        assert (await forget(tmp_path, *arguments)).exit_code == 2
        assert await journal.forgotten_count() == 0


async def shown(url: str) -> tuple[list[str], list[str], dict]:
    """Return what the status, the metrics and the web page say about erasures."""
    status = (await run("status", url)).stdout
    async with aiohttp.ClientSession() as session:
        metrics = await (await session.get(f"{url}/metrics")).text()
        page = await (await session.get(f"{url}/ui/data/followers")).json()
    counts = [line for line in metrics.splitlines() if "erasures" in line and not line.startswith("#")]
    return [line for line in status.splitlines() if line.startswith("erasure")], counts, page["erasures"]


async def test_a_failed_erasure_is_shown_until_it_is_done(cluster):
    async with cluster.node("a") as a, serving(a, "127.0.0.1:0", Tokens(admit_all=True)) as url:
        async with cluster.node("b", "a") as b:
            await people(a).persist(BOTH)
            await emails(b, 2)
            await agree(a, b)
        target = InMemory[list[str]](list)
        broken, repaired = (Projection("addresses", a.journal, target, attempts=1) for _ in range(2))
        repaired.on(Registered)(lambda record, view: view.append(record.data.email[:1]))
        broken.on(Registered)(lambda record, view: view.append(record.data.email[0]))  # fails for a forgotten person
        await broken.catch_up()
        await a.journal.forget("ada")
        async with broken.running():
            with anyio.fail_after(PATIENCE):
                while not (await remains_of(a.journal, "ada")).views[0].error:  # noqa: ASYNC110 - a report is no event
                    await anyio.sleep(0.02)
        status, metrics, page = await shown(url)
        assert status[0].startswith("erasure  view addresses  1 not done, failed: ")
        assert status[1:] == ["erasure  replica b  1 not confirmed"]
        assert metrics == [
            "calliope_erasures_failed 1",
            'calliope_view_erasures{projection="addresses"} 1',
            'calliope_member_erasures{replica_id="b"} 1',
        ]
        assert "IndexError" in page["views"][0]["error"]
        async with cluster.node("b", "a"), repaired.running():
            await a.wait_until_forgotten("ada", timeout=PATIENCE)
        assert await shown(url) == ([], ["calliope_erasures_failed 0"], {"views": [], "replicas": [], "key_error": ""})


async def test_a_store_of_keys_that_fails_is_shown_until_the_node_has_destroyed_the_key(cluster):
    class Failing(KeyFile):
        is_away = True

        def destroy(self, key_ids) -> None:
            if self.is_away:
                raise OSError("the vault is away")
            super().destroy(key_ids)

    with Failing(":memory:") as keys:
        async with cluster.node("a", keys=keys) as a, serving(a, "127.0.0.1:0", Tokens(admit_all=True)) as url:
            await people(a).persist(BOTH)
            with pytest.raises(OSError, match="away"):
                await a.journal.forget("ada")
            for is_away, lines in ((True, ["erasure  keys  failed: OSError: the vault is away"]), (False, [])):
                keys.is_away = is_away
                with anyio.fail_after(PATIENCE):
                    while bool(a.erasure_error) != is_away:  # noqa: ASYNC110 - the node has no event for this
                        await anyio.sleep(0.02)
                assert (await shown(url))[:2] == (lines, [f"calliope_erasures_failed {len(lines)}"])
            assert await emails(a, 2) == ["", GRACE]
