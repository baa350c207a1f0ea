"""Programs and commands start quickly, because they import large libraries only when they use them."""

import subprocess
import sys

import pytest

from tests.architecture.imports import MODULES, PACKAGES, ROOT, outline_of
from tests.architecture.public_names import public_modules

pytestmark = pytest.mark.slow

LARGE = {"aiohttp", "cryptography", "nats", "psycopg", "rich", "sqlalchemy", "trio", "zeroconf"}

PROGRAM = """
import sys
from calliope.domain import *
from replication import *
from replication.commands.application import application
application.commands["events"]
print(*sys.modules)
"""


def printed_by(program):
    done = subprocess.run([sys.executable, "-c", program], cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout.split()


def offered_by(package):
    return [each for each in outline_of(package).imports if f"{each.module}.".startswith(f"{package}.")]


def test_the_packages_and_a_simple_command_import_no_large_library():
    assert LARGE & set(printed_by(PROGRAM)) == set()


@pytest.mark.parametrize(
    "start",
    [
        "sys.argv = ['calliope', '--help']; from replication.cli import main; main()",
        "from calliope import event; from calliope.domain import Decider, Identifier, Rejection",
    ],
)
def test_the_help_and_declarations_need_no_journal(start):
    loaded = set(printed_by(f"import atexit, sys; atexit.register(lambda: print(*sys.modules)); {start}"))
    assert loaded & {*LARGE, "anyio", "apsw", "calliope.journal"} == set()
    assert 0 < len([name for name in loaded if name.partition(".")[0] in PACKAGES]) <= 35


def test_a_node_does_not_load_the_domain():
    loaded = printed_by("import sys; from replication import Node; print(*sys.modules)")
    assert "replication.node" in loaded
    assert [name for name in loaded if name.startswith("calliope.domain")] == []


def test_the_command_that_lists_streams_does_not_load_a_node():
    program = "from replication.commands.application import application; application.commands['streams']"
    loaded = printed_by(f"import sys; {program}; print(*sys.modules)")
    assert "replication.commands.output.key_notes" in loaded
    assert "replication.node" not in loaded


@pytest.mark.parametrize("module", public_modules())
@pytest.mark.release_check(sample=18)
def test_a_public_module_can_be_the_first_import(module):
    assert printed_by(f"from {module} import *") == []


@pytest.mark.parametrize("name", ["SqlView", "SqlTransaction"])
def test_a_view_without_sqlalchemy_names_its_extra(name):
    program = (
        "import sys; sys.modules['sqlalchemy'] = None\n"
        f"try: from calliope.domain import {name}\n"
        "except ModuleNotFoundError as error: print(error)"
    )
    assert printed_by(program)[-1] == "'calliope-streams[sql]'"


def test_a_package_has_its_modules_without_an_import():
    program = "import calliope; print(calliope.flow.Source.__name__, calliope.event.__name__, hasattr(calliope, 'x'))"
    assert printed_by(program) == ["Source", "event", "False"]


def test_each_public_module_is_an_attribute_of_its_package():
    """A test kit needs an import: PyInstaller would follow a lazy one, and bundle pytest."""
    below_other_imports = ("calliope.web.", "replication.http_api.keys.", "replication.http_api.page.")
    modules = [name for name in public_modules() if "testing" not in name and not name.startswith(below_other_imports)]
    # Each is looked up in the text of its package, because importing one module would add others to their packages.
    offered = {f"{each.module}.{each.name}" for name in MODULES for each in offered_by(name)}
    named = {each.module for name in MODULES for each in offered_by(name)}
    assert set(modules) - offered - named - set(PACKAGES) == set()


def test_no_package_imports_lazily_from_itself():
    """In a program that has imported PySide6, the first use of such a name raises `ImportCycleError`."""
    lazy = [(name, each) for name in MODULES for each in outline_of(name).imports if each.is_lazy]
    assert [each for name, each in lazy if each.name and each.module in (name, ".")] == []


def test_help_needs_no_extra():
    program = (
        "import sys; sys.modules.update(dict.fromkeys(['alembic', 'opentelemetry', 'pycrdt', 'sqlalchemy']))\n"
        "import inspect, calliope, crdts, replication\n"
        "for each in calliope, calliope.domain, crdts, replication: print(bool(inspect.getmembers(each)))"
    )
    assert printed_by(program) == ["True"] * 4


def test_the_stores_have_their_modules_without_an_import():
    assert printed_by("import calliope; print(calliope.stores.sqlite.SqliteStore.__name__)") == ["SqliteStore"]


def test_threads_can_use_names_for_the_first_time_together():
    """No package on the way imports its own modules eagerly.

    Python locks a module before it imports the module's package. If that package imported its own modules, two threads
    would wait for each other, and Python would give one of them half a module.
    """
    own_events = "from calliope.event import decorated_classes as of; of('calliope.x')"
    roots = {*PACKAGES, "calliope.domain"}  # a program has imported these before it uses their names
    names = "; ".join(f"from {root} import *" for root in roots)
    loaded = set(printed_by(f"import sys; {names}; {own_events}; print(*sys.modules)")) & MODULES.keys()
    assert {name for name in loaded if f"\nfrom {name}." in MODULES[name].read_text()} <= roots


def test_a_patch_ends_although_another_name_was_first_used_during_it():
    program = (
        "import calliope, replication; from unittest.mock import patch\n"
        "with patch('calliope.Journal'), patch('replication.Node'): pass\n"
        "print(replication.node.Journal is calliope.Journal)"
    )
    assert printed_by(program) == ["True"]


def test_a_counter_in_a_map_has_its_form_without_an_import():
    program = "from crdts import GCounter, ORMap; print(GCounter._in_map() is GCounter)"
    assert printed_by(program) == ["False"]


def test_a_program_reads_the_own_events_of_features_that_it_has_not_imported():
    program = "import sys; from calliope.event import decorated_classes as of; of('calliope.x'); print(*sys.modules)"
    defining = {module for module, file in MODULES.items() if "\n@event(" in file.read_text()}
    assert len(defining) > 10
    assert defining - set(printed_by(program)) == set()


def test_a_program_reads_the_crdts_that_it_has_not_imported():
    names = "from crdts.crdt_type import _types; print(*sorted(_types))"
    reading = "from crdts.crdt_type import crdt_type; crdt_type('Text')"
    assert printed_by(f"{reading}; {names}") == printed_by(f"from crdts import *; {names}")


def test_a_type_of_the_program_keeps_a_name_that_the_library_uses_too():
    program = (
        "from crdts import GSet\nclass Text(GSet): pass\nimport crdts.sequences.text\n"
        "from crdts.crdt_type import crdt_type; print(crdt_type('Text').__module__)"
    )
    assert printed_by(program) == ["__main__"]
