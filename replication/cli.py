"""The `calliope` command. `replication` contains it because this package can import all others."""

import sys
from importlib import import_module


def main() -> None:
    """Run the command line. Exit with 0, or with a code that `--help` explains."""
    try:
        import_module("replication.commands.application").application(prog_name="calliope")
    except ModuleNotFoundError as error:
        missing = (error.name or "").partition(".")[0]
        if missing not in ("click", "rich"):
            raise
        sys.exit(f"calliope: the command line needs {missing}; install it with: pip install 'calliope-streams[cli]'")


if __name__ == "__main__":
    main()
