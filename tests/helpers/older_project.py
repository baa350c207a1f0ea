"""Installs Calliope's wheel into the environment that runs this, and fails if that changes what was there."""

import json
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).parents[2]

EXTRAS = "sql,cli,testing"
"""What the manual names for views and outboxes, for the command and for tests."""


def pip(*arguments: str) -> str:
    command = [sys.executable, "-m", "pip", "--disable-pip-version-check", *arguments]
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout


def installed() -> dict[str, str]:
    return {each["name"]: each["version"] for each in json.loads(pip("list", "--format=json"))}


def faults(before: dict[str, str], after: dict[str, str]) -> list[str]:
    changed = [f"{name} {old} became {after.get(name)}" for name, old in before.items() if after.get(name) != old]
    return changed + ["psycopg 3 was installed, so Django would use it"] * ("psycopg" in after)


def main() -> str | None:
    before = installed()
    # Only new packages are locked. pip stays free to change the others, as it is in a real project.
    known = {name.lower().replace("_", "-") for name in before}
    pins = (ROOT / "constraints-older.txt").read_text(encoding="utf-8").splitlines()
    with tempfile.TemporaryDirectory() as folder:
        constraints = Path(folder, "constraints.txt")
        constraints.write_text("\n".join(pin for pin in pins if pin.partition("==")[0] not in known), encoding="utf-8")
        pip("wheel", "--no-deps", "--wheel-dir", folder, str(ROOT))
        (wheel,) = Path(folder).glob("*.whl")
        pip("install", "--constraint", str(constraints), f"{wheel}[{EXTRAS}]")
    return "\n".join(faults(before, installed())) or None


if __name__ == "__main__":
    sys.exit(main())
