import json
import subprocess
import sys

import pytest

from calliope import UntypedEvent
from calliope.synchronous import SyncJournal
from tests.helpers.manual import programs_in

WRITER = """
from calliope import UntypedEvent
from calliope.synchronous import SyncJournal

stream = SyncJournal.open("shop.db").event_stream("till", UntypedEvent)
for number in range(10_000):
    stream.persist([UntypedEvent("sold", number)] * 2)
    print(number, flush=True)
"""


def printed_by(folder, *arguments) -> str:
    done = subprocess.run([sys.executable, *arguments], cwd=folder, input=b"", capture_output=True, timeout=600)
    assert (done.returncode, done.stderr) == (0, b""), done.stdout.decode()
    return done.stdout.decode()


@pytest.mark.parametrize(("number", "expected"), [(0, "balance: 42"), (-1, "milk")])
def test_the_programs_of_the_readme_run(tmp_path, number, expected):
    (tmp_path / "app.py").write_text(programs_in("README.md")[number], encoding="utf-8")
    assert expected in printed_by(tmp_path, "app.py")


def test_the_demo_runs(tmp_path):
    assert "All checks succeeded" in printed_by(tmp_path, "-m", "examples.demo")


def test_redirected_output_is_utf_8(tmp_path):
    with SyncJournal.open(tmp_path / "shop.db") as journal:
        journal.event_stream("people", UntypedEvent).persist(UntypedEvent("registered", "Łucja Möller"))
    command = ["-m", "replication.cli", "events", "shop.db", "people"]
    assert "Łucja Möller" in json.loads(printed_by(tmp_path, *command, "--format=jsonl")).values()
    subprocess.run([sys.executable, *command], cwd=tmp_path, stdout=subprocess.DEVNULL, timeout=600, check=True)


def test_a_kill_keeps_each_acknowledged_request_whole(tmp_path):
    with subprocess.Popen([sys.executable, "-c", WRITER], cwd=tmp_path, stdout=subprocess.PIPE) as writer:
        acknowledged = [int(writer.stdout.readline()) for _ in range(20)]
        writer.kill()
        acknowledged += writer.stdout.readlines()
    with SyncJournal.open(tmp_path / "shop.db") as journal:
        stored = list(journal.event_stream("till", UntypedEvent).query())
    count = max(len(stored) // 2, len(acknowledged))
    assert stored == [UntypedEvent("sold", number) for number in range(count) for _ in range(2)]
