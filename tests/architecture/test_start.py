"""Programs and commands start quickly, because they import large libraries only when they use them."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]

LARGE = {"aiohttp", "cryptography", "nats", "psycopg", "rich", "sqlalchemy", "trio", "zeroconf"}

PROGRAM = """
import sys
import calliope.domain, replication
from replication.commands.application import application
application.commands["events"]
print(*sys.modules)
"""


@pytest.mark.slow
def test_the_packages_and_a_simple_command_import_no_large_library():
    done = subprocess.run([sys.executable, "-c", PROGRAM], cwd=ROOT, capture_output=True, text=True, check=True)
    assert LARGE & set(done.stdout.split()) == set()
