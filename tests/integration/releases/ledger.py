"""`Ledger`: makes writes, and works out from their acknowledgements what every replica must end with."""

from dataclasses import dataclass, field
from decimal import Decimal
from typing import Any

from tests.helpers.waiting import eventually
from tests.integration.releases.driver import Replica


@dataclass
class Ledger:
    """What replicas have acknowledged.

    Attributes:
        words: one for each `write`, in their order.
        forgotten: the words whose people were forgotten.
        keys: the values of further keys.
        contested: for further seats, the guests of which one must get it.
    """

    words: list[str] = field(default_factory=list)
    forgotten: set[str] = field(default_factory=set)
    keys: dict[str, Any] = field(default_factory=dict)
    contested: dict[str, set[str]] = field(default_factory=dict)

    def write(self, *replicas: Replica) -> str:
        """Let each replica change a key of each type, a stream and an aggregate. Return the last person."""
        for replica in replicas:
            word = f"{replica.name}-{len(self.words) + 1}"
            replica.do("write", word, len(self.words) + 1)
            self.words.append(word)
        return self.words[-1]

    def add(self, replica: Replica, key: str, element: str, **quorum: Any) -> str:
        """Add an element to an `ORSet`, and return the log that has the change."""
        log_id = replica.do("update", key, "ORSet", "add", element, **quorum)
        self.keys[key] = sorted({*self.keys.get(key, ()), element})
        return log_id

    def delete(self, replica: Replica, key: str) -> None:
        replica.do("delete", key)
        del self.keys[key]

    def forget(self, replica: Replica, person: str) -> None:
        replica.do("forget", person)
        self.forgotten.add(person)

    def contest(self, seat: str, *replicas: Replica) -> None:
        for replica in replicas:
            replica.do("reserve", seat, replica.name)
            self.contested.setdefault(seat, set()).add(replica.name)

    def fill_log(self, replica: Replica) -> None:
        """Write more than a log keeps, and leave a key that a snapshot sends in pieces."""
        for letter in "abcdefghijklmnop":
            replica.do("update", "large", "LWWRegister", "assign", letter * 300_000)
            self.keys["large"] = letter * 300_000

    def settle(self, *replicas: Replica) -> None:
        """Wait until the replicas are equal, and have exactly what was acknowledged."""
        eventually(lambda: self.check(*replicas))

    def check(self, *replicas: Replica) -> None:
        """Check that the replicas are equal now, and have exactly what was acknowledged."""
        found = {replica.name: replica.do("contents") for replica in replicas}
        for name, contents in found.items():
            _compare(self._summary(contents), self._expected(), f"{name} and the acknowledged writes")
            _compare(_flat(contents), _flat(found[replicas[0].name]), f"{name} and {replicas[0].name}")

    def _summary(self, contents: dict[str, Any]) -> dict[str, Any]:
        """Return the contents without what the timing decides: orders, and the winners of conflicts."""
        found = _flat(contents)
        for key, summarise in {
            "RGA": sorted,
            "ORList": sorted,
            "Text": lambda text: sorted(text.split()),
            "MVRegister": lambda values: self.words[-1] in values and set(values) <= set(self.words),
        }.items():
            if f"key {key}" in found:
                found[f"key {key}"] = summarise(found[f"key {key}"])
        return found | {f"seat {seat}": found.get(f"seat {seat}") in guests for seat, guests in self.contested.items()}

    def _expected(self) -> dict[str, Any]:
        count, words = len(self.words), sorted(self.words)
        keys = {
            "GCounter": count,
            "PNCounter": -count,
            "BoundedCounter": 2 * count,
            **dict.fromkeys(["GSet", "TwoPhaseSet", "ORSet", "RWSet", "RGA", "ORList", "Text"], words),
            **dict.fromkeys(["EWFlag", "DWFlag", "MVRegister"], True),
            "LWWRegister": self.words[-1],
            "LWWMap": {word: Decimal(number) / 4 for number, word in enumerate(self.words, 1)},
            "ORMap": {word: number for number, word in enumerate(self.words, 1)},
        }
        people = [(word, "" if word in self.forgotten else f"{word}@example.org") for word in words]
        hall = {word: word for word in words} | dict.fromkeys(self.contested, True)
        return _flat({"keys": keys | self.keys, "people": people, "hall": hall})


def _flat(contents: dict[str, Any]) -> dict[str, Any]:
    keys = {f"key {key}": value for key, value in contents["keys"].items()}
    return keys | {f"seat {seat}": guest for seat, guest in contents["hall"].items()} | {"people": contents["people"]}


def _compare(one: dict[str, Any], other: dict[str, Any], names: str) -> None:
    different = [part for part in sorted({*one, *other}) if one.get(part) != other.get(part)]
    lines = [f"{part}: {one.get(part)!r:.300} and {other.get(part)!r:.300}" for part in different]
    assert not lines, "\n".join([f"{names} differ:", *lines])
