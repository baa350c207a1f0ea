"""The label of a state's code changes with all that computes the state, and with nothing else."""

import gc
import sys
import weakref
from functools import partial
from importlib.util import MAGIC_NUMBER
from types import ModuleType

import pytest

from calliope.domain.states.digest import COMPILER_TAG, READER_VERSION, digest_of_code, label_of
from calliope.runtime.functions.remembering import remembered

PROGRAM = """
import logging
from dataclasses import dataclass, field, replace
from datetime import datetime
from enum import Enum
from functools import partial, singledispatch
from uuid import UUID, uuid4
from calliope import event, upcast

FEE = 30
KINDS = {"cash", "card"}
host = "web-1"
seen = {}
log = logging.getLogger("bank")

class Level(Enum):
    LOW = 1

@dataclass(frozen=True, slots=True)
class Happened:
    pass

@event("labels-booked", version=2)
@dataclass(frozen=True, slots=True)
class Booked(Happened):
    cents: int

    def net(self):
        return self.cents - 1

@upcast(Booked, from_version=1)
def in_cents(data):
    return {"cents": data["euros"] * 100}

@dataclass(frozen=True, slots=True)
class Line:
    count: int = 11

@dataclass(frozen=True)
class Limits:
    daily: int

@dataclass(frozen=True)
class Account:
    limits: Limits
    id: UUID
    opened: datetime
    balance: int = 0
    lines: tuple[Line, ...] = ()
    token: str = field(default_factory=lambda: uuid4().hex)

    def on_booked(self):
        return 12

def rounded(cents):
    return cents // 13

HANDLERS = {}

def handles(kind):
    return lambda function: HANDLERS.setdefault(kind, function)

@handles(Booked)
def _(event):
    return 14

@singledispatch
def bonus(event):
    return 0

@bonus.register
def _(event: Booked):
    return 15

def with_rate(rate):
    return lambda cents: cents * rate

interest = with_rate(16)

def apply(state, event, extra, scale=17):
    seen[host] = log.debug("%s %s", host, KINDS)
    by_name = getattr(state, "on_" + type(event).__name__.lower())()
    parts = [rounded(event.net()), FEE, HANDLERS[type(event)](event), bonus(event), interest(1), by_name, Level(1)]
    return replace(state, balance=sum(parts) * scale + extra, lines=(Line(),))

def decide(command, state):
    return 18

def policy(state, change):
    return 19

evolve = partial(apply, extra=20)
INITIAL = Account(Limits(21), uuid4(), datetime.now().replace(microsecond=1))
"""


def label(source: str) -> bytes:
    module = ModuleType("bank")
    with pytest.MonkeyPatch.context() as patch:
        patch.setitem(sys.modules, "bank", module)
        exec(compile(source, "bank.py", "exec"), vars(module))
        return label_of(digest_of_code(module.evolve, module.policy, [module.Account, module.Happened]), module.INITIAL)


CHANGES = {
    "evolve": ("* scale +", "* scale -"),
    "a constant": ("FEE = 30", "FEE = 31"),
    "a set": ('"card"', '"cheque"'),
    "an enum": ("LOW = 1", "LOW = 2"),
    "a method of a subclass of the event": ("cents - 1", "cents - 2"),
    "an upcaster": ("* 100", "* 10"),
    "a default of a part of the state": ("= 11", "= 1"),
    "a method that is found by name": ("return 12", "return 1"),
    "a helper": ("// 13", "// 1"),
    "a handler in a table": ("return 14", "return 1"),
    "a handler of singledispatch": ("return 15", "return 1"),
    "a closure": ("(16)", "(1)"),
    "a default of a parameter": ("=17", "=1"),
    "the policy": ("return 19", "return 1"),
    "an argument of a partial": ("=20", "=1"),
    "a part of the initial state": ("(21)", "(1)"),
}

NO_CHANGES = {
    "nothing": ("", ""),
    "lines and comments": ("def rounded", "\n\n# rounds\ndef rounded"),
    "decide": ("return 18", "return 1"),
    "a setting in lower case": ("web-1", "web-2"),
    "a cache": ("seen = {}", "seen = {1: 2}"),
    "the order of a set": ('"cash", "card"', '"card", "cash"'),
    "an imported subclass": ("def rounded", "@dataclass(frozen=True)\nclass Noted(Happened):\n    a: int\ndef rounded"),
    "the twins of classes with slots": ("def rounded", "import gc\ngc.collect()\ndef rounded"),
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_change_gives_another_label(change):
    old, new = CHANGES[change]
    assert PROGRAM.count(old) == 1
    assert label(PROGRAM.replace(old, new)) != label(PROGRAM)


@pytest.mark.parametrize("change", NO_CHANGES)
def test_what_computes_no_state_or_differs_between_processes_does_not_count(change):
    old, new = NO_CHANGES[change]
    assert old in PROGRAM
    assert label(PROGRAM.replace(old, new)) == label(PROGRAM)


SERVICE = """
from dataclasses import dataclass
from typing import Annotated
import attrs
import pydantic

@dataclass
class Happened:
    cents: int

Credit = Happened | int

class Fees:
    def of(self, event):
        return 31

class Discounted(Fees):
    def __init__(self):
        self.share = 32

    def of(self, event):
        return super().of(event) * self.share

class Router:
    def __init__(self):
        self.handlers, self.host, self.listeners = {}, "web-1", []

    def on(self, kind):
        return lambda function: self.handlers.setdefault(kind, function)

    def route(self, event):
        return self.handlers[type(event)](event), self.host

router = Router()
router.host = "web-2"

@router.on(Happened)
def _(event):
    return 33

@attrs.frozen
class Price:
    cents: int = attrs.field(converter=lambda cents: cents // 34)

class Account(pydantic.BaseModel):
    balance: Annotated[int, pydantic.AfterValidator(lambda cents: cents // 35)] = 0

    @pydantic.field_validator("balance")
    @classmethod
    def capped(cls, cents):
        return min(cents, 36)

class Accounts:
    def __init__(self, rate, worker):
        self.rate, self.worker = rate, worker
        self.decider = self.decide, self.evolve

    def decide(self, command, state):
        return self.worker, 37

    def evolve(self, state, event):
        return isinstance(event, Credit), Discounted().of(event), router.route(event), Price(self.rate)

evolve, policy, INITIAL = Accounts(38, "worker-1").evolve, None, Account()
"""

SERVICE_CHANGES = {
    "a union of classes": ("| int", "| str", True),
    "a method that `super` calls": ("31", "1", True),
    "the constructor of a helper": ("32", "1", True),
    "a handler in an object with a name in lower case": ("33", "1", True),
    "a converter of attrs": ("34", "1", True),
    "a validator in an annotation": ("35", "1", True),
    "a validator of pydantic": ("36", "1", True),
    "an attribute that evolve reads": ("38", "1", True),
    "an attribute that only decide reads": ("worker-1", "worker-2", False),
    "decide": ("37", "1", False),
    "a setting in an object with a name in lower case": ("web-2", "web-3", False),
    "functions that evolve does not reach": ("Router()", "Router()\nrouter.listeners.append(lambda: 1)", False),
}


@pytest.mark.parametrize("change", SERVICE_CHANGES)
def test_the_label_of_objects_has_only_what_computes_the_state(change):
    old, new, counts = SERVICE_CHANGES[change]
    assert SERVICE.count(old) == 1
    assert (label(SERVICE.replace(old, new)) != label(SERVICE)) is counts


@pytest.mark.skipif(MAGIC_NUMBER.hex() != "520e0d0a" or sys.flags.optimize, reason="the digest is that of Python 3.15")
def test_the_same_code_keeps_its_label_until_the_version_of_the_reader_is_raised():
    """If this fails after a change of the reader, raise `READER_VERSION`. Otherwise an upgrade replays everything."""
    assert (READER_VERSION, label(PROGRAM).hex()) == (1, "8851e5d2cbca58")
    assert label(PROGRAM).startswith(COMPILER_TAG)


class Rules:
    def evolve(self):
        pass


def closure(value):
    return lambda: value


def is_remembered(first, second) -> bool:
    scope = object()
    return remembered(lambda: b"first", [first], scope) == remembered(lambda: b"second", [second], scope)


def test_new_functions_from_the_same_code_and_values_are_read_once():
    rules = Rules()
    assert is_remembered(closure({"a": (1, closure)}), closure({"a": (1, closure)}))
    assert is_remembered(partial(closure, value=1), partial(closure, value=1))
    assert is_remembered(rules.evolve, rules.evolve)
    assert not is_remembered(closure(1), closure(1.0))
    assert not is_remembered(closure([[1], 2]), closure([1, [2]]))
    assert not is_remembered(Rules().evolve, Rules().evolve)
    assert not is_remembered(lambda: 1, lambda: 2)


def test_a_remembered_digest_keeps_no_object_alive_and_ends_with_it():
    scope, rules = object(), Rules()
    remembered(lambda: b"first", [closure(rules)], scope)
    reference = weakref.ref(rules)
    del rules
    gc.collect()
    assert reference() is None
    assert {remembered(lambda: b"second", [closure(each)], scope) for each in [Rules() for _ in range(50)]} == {
        b"second"
    }


def test_a_function_that_holds_itself_is_remembered():
    def again():
        return again

    assert is_remembered(again, again)
