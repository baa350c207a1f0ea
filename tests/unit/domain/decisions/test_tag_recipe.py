"""The digest of a class changes with all that can change its tags, and with nothing that differs between starts."""

import sys
from types import ModuleType

import pytest

from calliope.events.tag_recipe import UndescribableError, recipe_digest
from tests.helpers.packages import package

__all__ = ["package"]

HEAD = """
import enum, functools, logging, os, re, uuid, decimal, datetime, typing, urllib.parse, urllib.request
from pathlib import Path
from dataclasses import dataclass, field
import attrs, msgspec, pydantic
from calliope import event
"""
TAGGED = '\n@event(tags="t:{t}")\n'
CLASS = TAGGED + "@dataclass\nclass E:\n    "
PROPERTY = CLASS + "x: str\n    @property\n    def t(self): return "

CHANGES = {
    "template": '@event(tags="t:{t}-CHANGE")\n@dataclass\nclass E:\n    t: uuid.UUID | list[datetime.date] | None',
    "default": CLASS + "t: str = 'CHANGE'",
    "factory": CLASS + "t: list[str] = field(default_factory=lambda: ['CHANGE'])",
    "property": PROPERTY + "self.x + 'CHANGE'",
    "method": PROPERTY + "self.m()\n    def m(self): return {each + 'CHANGE' for each in self.x}",
    "helper": "@functools.cache\ndef f(x): return x in {'a', 'CHANGE'}" + PROPERTY + "f(self.x)",
    "table": "T = {'a': decimal.Decimal(1), 'b': 'CHANGE'}" + PROPERTY + "T[self.x]",
    "frozendict": "T = frozendict(a=lambda: 'CHANGE')" + PROPERTY + "T[self.x]()",
    "name for type checkers": "class H:\n    a: Missing\n    B = 'CHANGE'" + PROPERTY + "H.B",
    "pattern": "P = re.compile('CHANGE')" + PROPERTY + "P.sub('', self.x)",
    "quoted": PROPERTY + "urllib.parse.quote(self.x, 'CHANGE')",
    "imported": "from urllib.parse import quote" + PROPERTY + "quote(self.x, 'CHANGE')",
    "path": TAGGED + "class E(pydantic.BaseModel):\n    t: str = 'CHANGE'\n    file: Path | None = None",
    "bound": "find = {'a': 'CHANGE'}.get" + PROPERTY + "find(self.x)",
    "setting": "@dataclass\nclass S:\n    s: str\nS1 = S('CHANGE')" + PROPERTY + "S1.s",
    "text": "@dataclass\nclass Id:\n    n: int\n    def __str__(self): return f'CHANGE{self.n}'" + CLASS + "t: Id",
    "enum": "class K(enum.StrEnum):\n    A = 'CHANGE'" + CLASS + "t: K",
    "hook": "L = logging.getLogger('a')"
    + CLASS
    + "t: str\n    def __post_init__(self): L.info(''); self.t += 'CHANGE'",
    "struct": TAGGED + "class E(msgspec.Struct):\n    t: str = msgspec.field(name='CHANGE', default='')",
    "attrs": TAGGED + "@attrs.define\nclass E:\n    t: str = attrs.field(converter=lambda t: t + 'CHANGE')",
    "validator": TAGGED
    + "class E(pydantic.BaseModel):\n    t: str\n    @pydantic.field_validator('t')\n    @classmethod\n"
    + "    def v(cls, t): return t + 'CHANGE'",
}


@pytest.fixture
def digest(monkeypatch):
    def of(source: str) -> bytes:
        module = ModuleType("release")
        monkeypatch.setitem(sys.modules, "release", module)
        exec(HEAD + source, vars(module))
        return recipe_digest(module.E)

    return of


@pytest.mark.parametrize("name", CHANGES)
def test_the_digest_changes_only_with_the_code(digest, name):
    source = CHANGES[name]
    assert digest(source) == digest("\n" + source) != digest(source.replace("CHANGE", "OTHER"))


@pytest.mark.parametrize(
    ("name", "stored"),
    [
        ("template", "3ac2fd84f4cf"),
        ("method", "49fb17bfaf77"),
        ("helper", "652985b20c1d"),
        ("hook", "d53c5126e0f3"),
        ("enum", "54c591acf88e"),
    ],
)
def test_stored_digests_stay_valid(digest, name, stored):
    assert digest(CHANGES[name]).hex()[:12] == stored


@pytest.mark.parametrize(
    ("head", "named"),
    [
        ("from shop.spelling import normal", "normal"),
        ("from shop import spelling", "spelling.normal"),
        ("import shop.spelling", "shop.spelling.normal"),
    ],
)
def test_a_lazy_import_counts_as_a_plain_one(digest, package, head, named):
    def with_helper(result: str, lazy: str) -> bytes:
        package("shop", spelling=f"def normal(x): return {result}")
        return digest(f"{lazy}{head}{PROPERTY}{named}(self.x)")

    assert with_helper("x", "") == with_helper("x", "lazy ") != with_helper("x.lower()", "lazy ")


def test_a_lazy_import_may_fail(digest, package):
    package("shop", spelling="raise SystemExit")
    assert digest("lazy from shop.spelling import normal" + PROPERTY + "normal(self.x)")


def test_unrelated_methods_and_fields_do_not_matter(digest):
    assert digest(CLASS + "t: int") == digest(CLASS + "t: int\n    def __post_init__(self): os.getpid()")
    assert digest(CLASS + "t: int") == digest(CLASS + "t: int\n    u: int\n    def m(self): return os.environ")


@pytest.mark.parametrize(
    "value",
    ["os.environ['T']", "open('t').read()", "next(COUNTER)", "Path(self.x).read_text()", "urllib.request.getproxies()"],
)
def test_tags_from_outside_the_program_have_no_digest(digest, value):
    with pytest.raises(UndescribableError):
        digest("import itertools\nCOUNTER = itertools.count()" + PROPERTY + value)
