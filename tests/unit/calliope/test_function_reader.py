"""The reader yields what a function names, with its line, and says when it cannot tell."""

import random
import sys
import uuid
from datetime import datetime
from functools import cache, partial

import pytest

from calliope.runtime.functions.lookups import Unknown
from calliope.runtime.functions.reader import uses_from, uses_of

HEAD = "import datetime as dt, random, uuid; from datetime import datetime; from uuid import uuid4\n"
DICE = random.Random()


def uses(source, *, load=False, **variables):
    exec(HEAD + source, variables)
    return {use.name: use for use in uses_of(variables["f"], load=load)}


@pytest.mark.parametrize(
    ("source", "name", "value", "origin"),
    [
        ("def f():\n return uuid4()", "uuid4", uuid.uuid4, "global"),
        ("def f():\n return dt.datetime.now().year", "dt.datetime.now", datetime.now, "global"),
        ("def f(*a):\n return datetime.now(*a)", "datetime.now", datetime.now, "global"),
        ("def f():\n return DICE.random()", "DICE.random", DICE.random, "global"),
        ("def f(a):\n return [(random if a else uuid).random(), a]", "random.random", random.random, "global"),
        ("def f():\n return lambda: (uuid4() for _ in 'a')", "uuid4", uuid.uuid4, "global"),
        ("def f():\n class A: b = uuid4()", "uuid4", uuid.uuid4, "global"),
        ("def f():\n return len('')", "len", len, "builtin"),
        ("def f(a, new=uuid4):\n return a, new()", "new", uuid.uuid4, "default"),
        ("def f(*, new=uuid4):\n return lambda: new()", "new", uuid.uuid4, "default"),
        ("\nf = (lambda m: lambda: m.uuid4())(uuid)", "m.uuid4", uuid.uuid4, "closure"),
        ("def f():\n import random as r; return r.random()", "r.random", random.random, "import"),
        ("def f():\n from uuid import UUID, uuid4 as u; return u()", "u", uuid.uuid4, "import"),
        ("def f():\n import os.path as p; return p.join()", "p.join", sys.modules["os"].path.join, "import"),
    ],
)
def test_a_call_is_found_with_its_line(source, name, value, origin):
    use = uses(source, DICE=DICE)[name]
    assert (use.value, use.origin, use.line, use.is_called) == (value, origin, 3, True)


def test_passing_a_function_is_no_call():
    assert not any(use.is_called for use in uses("def f(run): run.step(uuid4, datetime.now)").values())


def test_a_local_variable_hides_a_global_and_a_default():
    assert not uses("def f(uuid4, new=1): return uuid4(), lambda new: new()")


def test_a_function_with_many_names_is_read():
    many = ", ".join(f"a.b{number}" for number in range(300))
    assert uses(f"def f(a): return {many}, datetime.now()")["datetime.now"].is_called


def test_no_code_of_the_program_runs():
    class Settings:
        limit = property(lambda _: pytest.fail("the property ran"))

        def __getattr__(self, name):
            pytest.fail("the proxy woke")

    found = uses("def f(): return S.limit.real, S.other, missing", S=Settings())
    assert [type(use.value) for use in found.values()] == [Unknown] * 3


def test_helpers_are_followed_once_behind_their_wrappers():
    def passed():
        return random.random()

    @cache
    def called():
        return uuid.uuid4(), start()

    def start():
        return called(), passed

    found = uses_from(partial(start), follows=lambda use: use.is_called and use.name != "uuid.uuid4", load=False)
    assert [use.name for use in found] == ["called", "passed", "uuid.uuid4", "start"]


@pytest.mark.parametrize(
    "source",
    [
        "lazy from {0}.limits import MAX\ndef f(): return MAX",
        "lazy import {0}.limits\ndef f(): return {0}.limits.MAX",
        "import {0}\nlazy import {0}.limits\ndef f(): return {0}.limits.MAX",
        "def f():\n from {0}.limits import MAX\n return MAX",
        "def f():\n from {0} import limits\n return limits.MAX",
    ],
)
@pytest.mark.parametrize("limits", ["MAX = 5", "raise SystemExit"])
def test_an_import_runs_only_if_the_caller_asks(source, limits, tmp_path, monkeypatch):
    package = f"package_{uuid.uuid4().hex}"
    (tmp_path / package).mkdir()
    (tmp_path / package / "limits.py").write_text(limits)
    monkeypatch.syspath_prepend(tmp_path)
    variables = {"__name__": "program"}
    exec(source.format(package), variables)

    [waiting] = uses_of(variables["f"], load=False)
    assert not waiting.value.has_arrived()
    assert f"{package}.limits" not in sys.modules

    [loaded] = uses_of(variables["f"], load=True)
    if limits == "MAX = 5":
        assert loaded.value == variables["f"]() == 5
        assert waiting.value.has_arrived()
    else:
        assert type(loaded.value) is Unknown
