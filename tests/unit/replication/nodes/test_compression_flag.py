"""`--no-compression` reaches the settings of a node and of a hub."""

import pytest
from click.testing import CliRunner

from replication import Node
from replication.commands.application import application
from replication.spaces import Hub


@pytest.mark.parametrize("flags", [[], ["--no-compression"]])
@pytest.mark.parametrize(("kind", "command"), [(Node, ["node"]), (Hub, ["hub", "serve"])])
def test_a_command_compresses_unless_it_is_told_not_to(monkeypatch, tmp_path, kind, command, flags):
    def refuse(_place, *, settings, **_options):
        raise ValueError(f"compress is {settings.compress}")

    monkeypatch.setattr(kind, "open", refuse)
    result = CliRunner().invoke(application, [*command, "--data", str(tmp_path / "data"), *flags])
    assert f"compress is {not flags}" in result.output
