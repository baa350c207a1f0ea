"""Write a sample of each format with the code of a release: `python -m tests.data.stored.write_release 0.4.0`.

Run it once, into a folder named after the release's commit. The release's own writers make most samples; one that has
the same bytes as an earlier sample is left out. `cluster/` and `hub.tar.gz` come from replicas of the release.
"""

import gzip
import json
import os
import subprocess
import sys
from dataclasses import asdict
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.data.stored.write_samples import POSTGRES_PROGRAMS, pack
from tests.helpers import nats, postgres
from tests.integration.releases.driver import COMMITS, Replica, checked_out, site_in
from tests.integration.releases.ledger import Ledger

STORED = Path(__file__).parent

CENTURY_SECONDS = 100 * 365 * 24 * 3600

WRITERS = {
    "write_atomic_values": ["atomic-values-1.json"],
    "write_backlog": ["backlog-1.json"],
    "write_backup": ["backup-1.tar.gz"],
    "write_bookmarks": ["bookmarks-1.db.gz"],
    "write_documents 1": ["documents-1.db.gz", "node-documents-1.db.gz"],
    "write_fact_parts": ["fact-parts-1/nats.tar.gz"],
    "write_files": ["files-1.tar.gz"],
    "write_hub_backup": ["hub-backup-1.tar.gz"],
    "write_json_documents": ["json-documents-1.json"],
    "write_long_versions": ["long-versions-5.tar.gz"],
    "write_outbox outbox-1.sql": ["outbox-1.sql"],
    "write_personal tests/data/stored/personal-2.tar.gz": ["personal-2.tar.gz"],
    "write_records": ["records-1.tar.gz"],
    "write_seals": ["seals-1.db.gz"],
    "write_short_contexts": ["short-contexts-2.tar.gz"],
    "write_trees": ["trees-1.json"],
    "write_typed_values": ["typed-values-1.json"],
    "write_views views-2": ["views-2.tar.gz"],
    "write_workflows": ["workflows-1.tar.gz"],
}

MESSAGES = """
import json
from replication.engine.greeting import Greeting
from tests.unit.replication.test_wire import MESSAGES, encode

written = {name: encode(message) for name, message in MESSAGES.items()}
written |= {"greeting": Greeting(3, 3, 1_700_000_000.5, 7).encoded(), "smallest greeting": Greeting(3, 3).encoded()}
print(json.dumps({name: data.hex() for name, data in written.items()}, indent=1))
"""


def run_writers(release: Path, target: Path) -> None:
    def python(*arguments: str) -> bytes:
        environment = os.environ | {"PYTHONPATH": str(release)}
        return subprocess.check_output([sys.executable, *arguments], cwd=release, env=environment)

    python("-m", "tests.data.stored.write_samples", str(target.resolve()))
    for command, names in WRITERS.items():
        for name in names:
            (release / "tests/data/stored" / name).unlink()  # some writers replace no file
        python("-m", *f"tests.data.stored.{command}".split())
        for name in names:
            if (written := (release / "tests/data/stored" / name).read_bytes()) != (STORED / name).read_bytes():
                (target / name).parent.mkdir(exist_ok=True)
                (target / name).write_bytes(written)
    (target / "messages.json").write_bytes(python("-c", MESSAGES))


def fill(first: Replica, stays: Replica, goes: Replica) -> Ledger:
    """Write keys of each type, events, an erasure, a deletion, and times of expiry."""
    ledger = Ledger()
    ledger.write(first, stays, goes)
    for key in ("session", "cancelled", "deleted"):
        ledger.add(first, key, "milk")
        first.do("expire", key, CENTURY_SECONDS)
    ledger.settle(first, stays, goes)
    stays.do("expire", "cancelled", None)
    ledger.delete(stays, "deleted")
    ledger.forget(stays, ledger.words[0])
    stays.do("wait_until_forgotten", ledger.words[0])
    ledger.settle(first, stays, goes)
    stays.stop()
    goes.stop()
    first.do("compact")  # what follows is only in the log
    ledger.write(first)
    return ledger


def pack_with_notes(folder: Path, target: Path, ledger: Ledger, **notes: str) -> None:
    (folder / "notes.json").write_text(json.dumps({"ledger": asdict(ledger), **notes}, default=sorted))
    pack(folder, target)


def write_node(release: Path, url: str, target: Path) -> None:
    """Write Berlin's journal, and pack its keys and its mark file. No other member has an address to dial."""
    with TemporaryDirectory() as name, TemporaryDirectory() as kept, site_in(Path(name)) as site:
        berlin = site.node("berlin", url=url, keys=f"{kept}/berlin.keys", mark_file=f"{kept}/berlin.mark")
        berlin.start(release)
        ledger = fill(
            berlin, *(site.node(each, peers=[berlin], listen=None).start(release) for each in ("lisbon", "oslo"))
        )
        site.expected_warnings.append("removed")
        berlin.do("remove", "oslo")
        log_id = ledger.add(berlin, "cart", "tea")
        berlin.stop()
        pack_with_notes(Path(kept), target, ledger, log_id=log_id)


def write_nodes(release: Path, target: Path) -> None:
    target.mkdir(exist_ok=True)
    with TemporaryDirectory() as folder:
        write_node(release, f"{folder}/node.db", target / "beside-sqlite.tar.gz")
        pack(Path(folder), target / "sqlite.tar.gz")
    with postgres.own_server() as database:
        write_node(release, postgres.url_of_schema(database.url, "node"), target / "beside-postgres.tar.gz")
        dump = subprocess.check_output([POSTGRES_PROGRAMS / "pg_dump", "--no-owner", "--inserts", database.url])
        (target / "postgres.sql.gz").write_bytes(gzip.compress(dump, mtime=0))
    with nats.own_server() as server:
        write_node(release, f"{server.url}/node", target / "beside-nats.tar.gz")
        server.stop()
        pack(server.data, target / "nats.tar.gz")


def write_hub(release: Path, target: Path) -> None:
    """Write the folder of a hub with a member, a revoked device, a reader, and a device that has not connected yet."""
    with TemporaryDirectory() as name, site_in(Path(name)) as site:
        hub = site.hub().start(release)
        hub.do("add_space")
        ledger = fill(hub, *(site.device(each, hub).start(release) for each in ("till", "van")))
        site.expected_warnings.append("removed")
        hub.do("revoke", "van")
        secrets = {"spare": hub.do("add_device", "spare"), "screen": hub.do("add_device", "screen", reader=True)}
        hub.stop()
        pack_with_notes(Path(name, "hub"), target, ledger, **secrets)


if __name__ == "__main__":
    samples = STORED / COMMITS[sys.argv[1]][:7]
    with TemporaryDirectory() as temporary:
        code = checked_out(sys.argv[1], Path(temporary), "tests", "examples")
        run_writers(code, samples)
        write_nodes(code, samples / "cluster")
        write_hub(code, samples / "hub.tar.gz")
