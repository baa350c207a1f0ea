"""Known versions give the same results as versions that were just read, and a repeated merge is cheap."""

from random import Random

import msgspec
import pytest

from calliope.stores.nats.replica import known_versions
from calliope.stores.nats.replica.known_versions import KnownVersions
from calliope.stores.replica.stream_versions import LONG, StreamVersions, WriterVersion, raise_counters
from calliope.testing.log_entries import events

NAMES = [f"pod-{number}" for number in range(LONG + 20)]


def change_of(writer: str, counter: int = 1, observed: dict[str, int] | None = None):
    return msgspec.structs.replace(events(counter=counter, writer=writer), observed=observed or {})


@pytest.mark.parametrize("seed", range(5))
def test_a_continued_merge_equals_a_new_one(seed):
    random, known = Random(seed), KnownVersions()

    def any_version() -> dict[str, int]:
        return {f"seen-{random.randrange(10**6)}": random.randint(1, 9)}

    stored = StreamVersions({name: WriterVersion(1, b"", any_version()) for name in NAMES})
    for _ in range(60):
        name = random.choice(NAMES)
        last = stored.writers[name]
        stored.note(change_of(name, last.counter + 1, any_version() | random.choice([{}, last.observed])))
        known.keep("s", 1, stored)
        (_, copy), plain = known.current("s"), StreamVersions(dict(stored.writers))
        if random.random() < 0.5:  # this attempt fails, so its event is never stored
            staged = change_of(random.choice([*NAMES, "new"]), 99, any_version())
            copy.note(staged)
            plain.note(staged)
        change = change_of("till", observed=dict.fromkeys(random.sample(NAMES, random.choice([0, 0, 5, LONG])), 99))
        assert copy.after_all(change) == plain.after_all(change)


def test_the_next_attempt_merges_only_the_version_that_has_changed(monkeypatch):
    known, merged = KnownVersions(), []
    stored = StreamVersions({name: WriterVersion(1, b"", {f"seen-by-{name}": 1}) for name in NAMES})
    known.keep("s", 1, stored)
    known.current("s")[1].after_all(change_of("till"))

    def counted(counters, version):
        merged.append(version)
        raise_counters(counters, version)

    monkeypatch.setattr(known_versions, "raise_counters", counted)
    stored.note(change_of("pod-7", 2, {"seen-by-pod-7": 2}))
    known.keep("s", 2, stored)

    assert known.current("s")[1].after_all(change_of("till")).observed["seen-by-pod-7"] == 2
    assert len(merged) == 3  # the version, its writer's counter, and the result
