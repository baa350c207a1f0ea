"""The test's side of `tests.integration.nodes.node_process`: it starts, commands, kills and restarts replicas."""

import queue
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from multiprocessing.connection import Connection
from multiprocessing.context import ForkServerProcess
from pathlib import Path
from typing import Any, Self

from tests.integration.forkserver import FORKING
from tests.integration.nodes.node_process import SECONDS, main


class ReplicaProcess:
    """A replica, through all of its runs.

    Attributes:
        replica_id: its id.
        address: the address of its present run.
        acknowledged: how often each write was acknowledged, by kind and name.
        runs: the names of its runs.
    """

    def __init__(self, replica_id: str, journal: str) -> None:
        self.replica_id = replica_id
        self.address = ""
        self.acknowledged: Counter[tuple[str, str]] = Counter()
        self.runs: list[str] = []
        self._journal = journal
        self._process: ForkServerProcess
        self._pipe: Connection
        self._reader: threading.Thread
        self._answers: queue.SimpleQueue[dict[str, Any]]
        self._promised = threading.Condition()
        self._runs_now = False

    def start(self, peers: Sequence[Self]) -> None:
        self.runs.append(f"{self.replica_id} {len(self.runs)}")
        self._pipe, far = FORKING.Pipe()
        addresses = [peer.address for peer in peers]
        self._process = FORKING.Process(
            target=main, args=(far, self._journal, self.replica_id, self.runs[-1], addresses)
        )
        self._process.start()
        self._runs_now = True
        far.close()
        self._answers = queue.SimpleQueue()
        self._reader = threading.Thread(target=self._read, args=(self._pipe, self._answers))
        self._reader.start()
        self.address = self._answers.get(timeout=SECONDS)["address"]

    def send(self, command: str, *arguments: Any) -> None:
        self._pipe.send([command, *arguments])

    def answer(self) -> Any:
        """Return the result of the next command that was sent, or the text of its error."""
        answered = self._answers.get(timeout=SECONDS)
        return answered.get("answer") if "error" not in answered else answered

    def told(self, command: str, *arguments: Any) -> Any:
        self.send(command, *arguments)
        return self.answer()

    def until_acknowledged(self, more: int) -> None:
        """Wait until a number of further writes were acknowledged."""
        with self._promised:
            enough = self.acknowledged.total() + more
            assert self._promised.wait_for(lambda: self.acknowledged.total() >= enough, SECONDS)

    def kill(self) -> None:
        self._process.kill()
        assert self._finish() == -9

    def end(self) -> int | None:
        """Tell it to end; return the exit code of the process."""
        self.send("leave")
        return self._finish()

    def clean_up(self) -> None:
        if self._runs_now:
            self._process.kill()
            self._finish()

    def _finish(self) -> int | None:
        self._process.join(SECONDS)
        self._reader.join()
        self._pipe.close()
        self._runs_now = False
        code = self._process.exitcode
        self._process.close()
        return code

    def _read(self, pipe: Connection, answers: queue.SimpleQueue[dict[str, Any]]) -> None:
        while True:
            try:
                said = pipe.recv()
            except EOFError, OSError:  # the process has exited, or was killed in the middle of its output
                return
            if "acknowledged" in said:
                with self._promised:
                    kind, name = said["acknowledged"]
                    self.acknowledged[kind, name] += 1
                    self._promised.notify_all()
            else:
                answers.put(said)


@contextmanager
def replica_processes(folder: Path, *replica_ids: str, **journals: str) -> Iterator[list[ReplicaProcess]]:
    """Replicas that run and know one another. They are killed at the end, whatever happens.

    Args:
        folder: the folder of their journals.
        replica_ids: their ids.
        journals: the URLs of those journals that are not in the folder, by replica.
    """
    replicas = [
        ReplicaProcess(replica_id, journals.get(replica_id, str(folder / f"{replica_id}.db")))
        for replica_id in replica_ids
    ]
    try:
        for number, replica in enumerate(replicas):
            replica.start(replicas[:number])
        yield replicas
    finally:
        for replica in replicas:
            replica.clean_up()


def converged(replicas: Sequence[ReplicaProcess]) -> dict[str, Any]:
    """Stop all writers and wait until the replicas have received everything; return their equal contents."""
    for replica in replicas:
        replica.send("stop")
    tokens = [replica.answer() for replica in replicas]
    for replica in replicas:
        replica.send("wait", *tokens)
    for replica in replicas:
        assert replica.answer() is None
    first, *others = (replica.told("report") for replica in replicas)
    for other in others:
        assert sorted(other.pop("events")) == sorted(first["events"])
        assert other == {name: fact for name, fact in first.items() if name != "events"}
    return first


def check_nothing_lost_nothing_twice(held: dict[str, Any], replicas: Sequence[ReplicaProcess]) -> None:
    """Each run wrote one thing after the other, so at most one of each kind may be there without an acknowledgement."""
    acknowledged: Counter[tuple[str, str]] = Counter()
    for replica in replicas:
        acknowledged.update(replica.acknowledged)
    runs = [run for replica in replicas for run in replica.runs]
    for run in runs:
        counted, promised = held["counts"].get(f"count {run}", 0), acknowledged["count", run]
        assert promised <= counted <= promised + 1, run
    promised = sum(acknowledged["total", run] for run in runs)
    assert promised <= held["counts"]["count"] <= promised + len(runs)
    for kind, names in (("element", held["sets"]["elements"]), ("event", held["events"])):
        promised_names = {name for promised_kind, name in acknowledged if promised_kind == kind}
        assert len(names) == len(set(names)), f"an {kind} is there twice"
        assert promised_names <= set(names), f"an acknowledged {kind} is lost"
        assert len(set(names) - promised_names) <= len(runs)
