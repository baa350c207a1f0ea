"""The fixture `package`: modules of a program that the test has not imported yet, as for a `lazy import`."""

import sys
from collections.abc import Callable, Iterator
from itertools import count
from pathlib import Path

import pytest


@pytest.fixture
def package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Callable[..., None]]:
    """Return a function that writes a package from the sources of its modules, in place of one with that name."""
    names, numbers = set[str](), count()

    def forget() -> None:
        for module in [each for each in sys.modules if each.partition(".")[0] in names]:
            del sys.modules[module]

    def write(path: str, **sources: str) -> None:
        folder = tmp_path / f"release-{next(numbers)}" / path
        folder.mkdir(parents=True)
        for module, source in ({"__init__": ""} | sources).items():
            (folder / f"{module}.py").write_text(source)
        names.add(folder.name)
        forget()
        monkeypatch.syspath_prepend(folder.parent)

    yield write
    forget()
