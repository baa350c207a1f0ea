"""This release continues the nodes and the hub that earlier ones have stored. `write_release.py` wrote the samples."""

import json
import tarfile
from itertools import product
from pathlib import Path

import pytest

from replication import wire
from replication.engine.greeting import OUR_GREETING, common_version, greeting_in
from tests.data.stored.write_release import CENTURY_SECONDS
from tests.helpers.samples import STORED
from tests.helpers.waiting import eventually
from tests.integration.journals.sample_journals import nats_urls, postgres_urls, sqlite_urls
from tests.integration.releases.driver import COMMITS
from tests.integration.releases.ledger import Ledger

SAMPLES = {release: STORED / commit[:7] for release, commit in COMMITS.items()}

URLS = {"sqlite": sqlite_urls, "postgres": postgres_urls, "nats": nats_urls}


def messages_of(release: str) -> dict[str, bytes]:
    stored = json.loads((SAMPLES[release] / "messages.json").read_text())
    return {name: bytes.fromhex(data) for name, data in stored.items()}


def unpacked(sample: Path, folder: Path) -> tuple[Ledger, dict[str, str]]:
    """Unpack a sample, and return what its replicas have acknowledged, and its other notes."""
    with tarfile.open(sample) as archive:
        archive.extractall(folder, filter="data")
    notes = json.loads((folder / "notes.json").read_text())
    ledger = Ledger(**notes.pop("ledger"))
    ledger.forgotten = set(ledger.forgotten)
    return ledger, notes


@pytest.mark.slow
@pytest.mark.parametrize(("release", "store"), [*product(SAMPLES, URLS)])
def test_a_node_has_everything_and_goes_on(release, store, site, new, tmp_path):
    ledger, notes = unpacked(SAMPLES[release] / "cluster" / f"beside-{store}.tar.gz", tmp_path)
    (tmp_path / "store").mkdir()
    with URLS[store](SAMPLES[release] / "cluster", tmp_path / "store") as (_, url):
        berlin = site.node("berlin", url=url, mark_file=str(tmp_path / "berlin.mark")).start(new)
        ledger.check(berlin)
        removed = {name: state == "removed" for name, state in berlin.do("members").items()}
        assert removed == {"berlin": False, "lisbon": False, "oslo": True}
        continues = store != "postgres"  # a restored dump has another lineage, which always ends the log
        assert (ledger.add(berlin, "cart", "bread") == notes["log_id"]) == continues

        rome = site.node("rome", peers=[berlin]).start(new)
        ledger.write(berlin, rome)
        ledger.forget(berlin, ledger.words[1])
        ledger.settle(berlin, rome)
        rome.stop()
        berlin.stop()

        site.ahead_seconds = CENTURY_SECONDS + 3600
        del ledger.keys["session"]
        ledger.check(berlin.start(new))
        berlin.stop()


@pytest.mark.slow
@pytest.mark.parametrize("release", SAMPLES)
def test_a_hub_has_everything_and_admits_its_devices(release, site, new, tmp_path):
    site.expected_warnings += ["restore or copy of the space acme", "looks restored or copied"]  # the sample is a copy
    ledger, secrets = unpacked(SAMPLES[release] / "hub.tar.gz", tmp_path / "hub")
    hub = site.hub().start(new)
    ledger.check(hub)
    assert hub.do("devices") == {"screen": "admitted", "spare": "admitted", "till": "admitted", "van": "revoked"}
    members = hub.do("members")
    assert (members["till"] == "removed", members["van"]) == (False, "removed")

    spare = site.device("spare", hub, secret=secrets["spare"]).start(new)
    screen = site.device("screen", hub, secret=secrets["screen"], reader=True).start(new)
    ledger.write(hub, spare)
    ledger.forget(hub, ledger.words[1])
    ledger.settle(hub, spare)

    def screen_has_all():
        assert screen.do("keys") == hub.do("keys")

    eventually(screen_has_all)


@pytest.mark.parametrize("release", SAMPLES)
def test_messages_are_read_and_written_with_the_same_bytes(release):
    messages = {name: data for name, data in messages_of(release).items() if not name.endswith("greeting")}
    assert {name: wire.encode(wire.decode(data)) for name, data in messages.items()} == messages != {}


@pytest.mark.parametrize(("name", "time", "run"), [("greeting", 1_700_000_000.5, 7), ("smallest greeting", None, 0)])
@pytest.mark.parametrize("release", SAMPLES)
def test_a_greeting_is_understood(release, name, time, run):
    greeting = greeting_in(messages_of(release)[name])
    assert (common_version(OUR_GREETING, greeting), greeting.time, greeting.run) == (3, time, run)
