"""The description of a class changes with what its validators reach, and with nothing that differs between starts."""

import sys
from hashlib import sha256
from types import ModuleType

import pytest

from replication.records.shape import Shape
from tests.helpers.packages import package

__all__ = ["package"]

HEAD = """
import collections, datetime, decimal, enum, functools, logging, os, re, types, typing, uuid
from dataclasses import dataclass, field
from typing import Annotated
import attrs, msgspec, pydantic
"""
CHECKS = "\n@dataclass\nclass R:\n    n: int\n    def __post_init__(self): "
MODEL = "\nclass R(pydantic.BaseModel):\n    n: "

CHANGES = {
    "constant": "MAX = 77" + CHECKS + "assert 0 <= self.n <= MAX",
    "lower bound": "MIN = 77" + CHECKS + "assert MIN <= self.n <= 99",
    "helper": "def cap(n): return min(n, 77)" + CHECKS + "self.n = cap(self.n)",
    "argument of a base": "@dataclass\nclass Base[T]:\n    n: T"
    + CHECKS.replace("R:", "Inner:")
    + "self.n = min(self.n, 77)\n@dataclass\nclass R(Base[Inner]): pass",
    "slice": "def cut(n): return n[:77]" + CHECKS + "cut(self.n)",
    "cached helper": "@functools.cache\ndef cap(n): return 77" + CHECKS + "cap(self.n)",
    "helper of a helper": "MAX = 77\ndef a(): return b()\ndef b(): return MAX or a()" + CHECKS + "a()",
    "default of a helper": "def cap(n, at=77): return min(n, at)" + CHECKS + "cap(self.n)",
    "dict": "RATES = {'a': [decimal.Decimal(77)]}" + CHECKS + "d = {}; d[RATES['a'][0]] = RATES.get('b')",
    "copied dict": "RATES = {'a': 77}" + CHECKS + "RATES.copy().update(); (RATES | {}).clear()",
    "frozendict": "RATES = frozendict(a=77)" + CHECKS + "RATES['a']",
    "table of functions": "RULES = {'a': lambda: 77}" + CHECKS + "RULES['a']()",
    "date": "FIRST = datetime.date(1977, 1, 1)" + CHECKS + "FIRST",
    "pattern": "digits = re.compile('77')" + CHECKS + "digits.match('')",
    "partial": "cap = functools.partial(min, 77)" + CHECKS + "cap(self.n)",
    "method": CHECKS + "self.cap()\n    def cap(self): return 77",
    "property": CHECKS + "self.cap\n    @property\n    def cap(self): return 77",
    "class variable": CHECKS + "self.MAX\n    MAX: typing.ClassVar = 77",
    "static method": "class Rules:\n    @staticmethod\n    def cap(): return 77" + CHECKS + "Rules.cap()",
    "constructor": "class Rule:\n    def __init__(self): self.at = 77" + CHECKS + "Rule()",
    "object": "@dataclass\nclass L:\n    n: int\nLIMITS = L(77)" + CHECKS + "self.n = min(self.n, LIMITS.n)",
    "enum": "class Size(enum.Enum):\n    LARGE = 77" + CHECKS + "Size(self.n)",
    "closure": "def at(m): return lambda n: min(n, m)" + MODEL + "Annotated[int, pydantic.AfterValidator(at(77))]",
    "callable object": "class At:\n    def __init__(self, m): self.m = m\n    def __call__(self, n): return self.m"
    + MODEL
    + "Annotated[int, pydantic.AfterValidator(At(77))]",
    "pydantic": "def cap(n): return 77"
    + MODEL
    + "int\n    @pydantic.field_validator('n')\n    @classmethod\n    def check(cls, n): return cap(n)",
    "attrs": "def cap(*_): return 77\n@attrs.define\nclass R:\n    n: int = attrs.field(validator=[cap, cap])",
    "missing member": "class K(enum.Enum):\n    A = 1\n    @classmethod\n    def _missing_(cls, n): return cls(n % 77)"
    "\n@dataclass\nclass R:\n    n: K",
}

STATES = {
    "lower case": "worker = 77" + CHECKS + "print(worker)",
    "cache": "CACHE = {77: 1}" + CHECKS + "CACHE[self.n + 1] = CACHE.get(self.n)",
    "cache of a helper": "SEEN = {77}\ndef note(n): SEEN.add(n)" + CHECKS + "self.n in SEEN or note(self.n)",
    "nested cache": "SEEN = {'a': [77]}" + CHECKS + "SEEN['a'].append(self.n)",
    "cache in a default": "def cap(n, seen={77: 1}): seen[n] = 1" + CHECKS + "cap(self.n)",
    "cache of a class": CHECKS + "self.seen.append(1)\n    seen: typing.ClassVar = [77]",
    "filled elsewhere": "USERS = {77: 1}\ndef refresh(): USERS.clear()" + CHECKS + "self.n in USERS",
    "counter": "CALLS = 77" + CHECKS + "global CALLS; CALLS += 1",
    "counter in a dict": "CALLS = {'a': 77}" + CHECKS + "CALLS['a'] += 1",
    "counter in an object": "STATS = types.SimpleNamespace(calls=77)" + CHECKS + "STATS.calls += 1",
    "defaultdict": "SEEN = collections.defaultdict(int, {77: 0})" + CHECKS + "SEEN[self.n]",
    "other attribute": "CONFIG = types.SimpleNamespace(top=1, host=77)" + CHECKS + "CONFIG.top",
    "clock": "STARTED = datetime.datetime(2027, 1, 1, microsecond=77)" + CHECKS + "STARTED",
    "id": "WORKER = uuid.UUID(int=77)" + CHECKS + "WORKER",
    "logger": "LOG = logging.Logger('a', 77)" + CHECKS + "LOG.info(os.environ)",
}

STORED = {
    "@dataclass(frozen=True)\nclass R:\n    n: int = 1"
    "\n    m: list[str] = field(default_factory=lambda: ['a'])": "b54e10c04e4c",
    "class P(typing.NamedTuple):\n    x: int\nclass K(enum.Enum):\n    A = 'a'"
    "\n@attrs.define\nclass R:\n    n: P | K": "889827ecd4fa",
    "class R(msgspec.Struct):\n    n: dict[str, datetime.date]": "20a3f553fa34",
    "def show(n): return n" + MODEL + "Annotated[int, pydantic.Field(gt=1), "
    "pydantic.PlainSerializer(lambda n: show(n))]": "99888064fc9f",
    CHECKS + "self.n = abs(int(re.sub('a', '', self.n, flags=re.IGNORECASE)))": "eed6d641b6e8",
}
"""Classes whose validators reach nothing, with the digests that stored indexes have for them."""


@pytest.fixture
def described(monkeypatch):
    def of(source: str) -> str:
        module = ModuleType("release")
        monkeypatch.setitem(sys.modules, "release", module)
        exec(HEAD + source, vars(module))
        return Shape(module.R).description

    return of


@pytest.mark.parametrize("name", CHANGES)
def test_the_description_changes_with_what_a_validator_reaches(described, name):
    source = CHANGES[name]
    assert described(source) == described("\n" + source) != described(source.replace("77", "78"))


@pytest.mark.parametrize("name", STATES)
def test_the_state_of_a_process_is_not_described(described, name):
    assert described(STATES[name]) == described(STATES[name].replace("77", "78"))


@pytest.mark.parametrize("source", STORED, ids=STORED.values())
def test_stored_indexes_stay_valid(described, source):
    assert sha256(described(source).encode()).hexdigest()[:12] == STORED[source]


@pytest.mark.parametrize(
    ("head", "named"),
    [
        ("import shop.limits", "shop.limits.MAX"),
        ("lazy import shop.limits", "shop.limits.MAX"),
        ("lazy from shop import limits", "limits.cap()"),
        ("lazy from shop.limits import MAX", "MAX"),
        ("", "from shop.limits import cap; cap()"),
    ],
)
def test_another_module_counts_whether_or_not_it_was_used(described, package, head, named):
    def with_limit(limit: int, use: str = "") -> str:
        package("shop", limits=f"MAX = {limit}\ndef cap(): return MAX")
        return described(head + CHECKS + named + use)

    assert with_limit(5) == with_limit(5, "\nR(1)") != with_limit(50)


def test_the_insides_of_another_installed_package_do_not_count(described, package):
    def with_limit(limit: int) -> str:
        package("site-packages/shop", limits=f"def cap(): return {limit}")
        return described("from shop.limits import cap" + CHECKS + "cap()")

    assert with_limit(5) == with_limit(50)
