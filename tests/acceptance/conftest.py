import logging
import os
from collections.abc import Iterator
from pathlib import Path

import pytest


@pytest.fixture(scope="module", autouse=True)
def warnings_file(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """Has a line for each warning of a child process."""
    path = tmp_path_factory.mktemp("warnings") / "warnings.txt"
    path.touch()
    with pytest.MonkeyPatch.context() as patched:
        patched.setenv("WARNINGS_FILE", str(path))
        patched.setenv("PYTHONPATH", str(Path(__file__).with_name("watching")), prepend=os.pathsep)
        yield path


@pytest.fixture(autouse=True)
def expected_warnings(request, warnings_file: Path, caplog: pytest.LogCaptureFixture) -> Iterator[list[str]]:
    """The test of an example fails on a warning in any process, unless it has added a part of its text to this list."""
    expected = ["did not greet", "was not served"]  # a test can stop a peer in the middle of a handshake
    yield expected
    records = [*caplog.get_records("setup"), *caplog.get_records("call"), *caplog.records]
    found = [each.getMessage() for each in records if each.levelno >= logging.WARNING]
    found += warnings_file.read_text().splitlines()
    warnings_file.write_text("")
    if request.path.name.startswith("test_example_"):
        assert not [each for each in found if not any(part in each for part in expected)]
