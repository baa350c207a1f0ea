"""The group of all commands: errors become one line and an exit code; Ctrl-C and closed pipes end a command."""

import os
import sys
from collections import UserDict
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib import import_module
from importlib.metadata import PackageNotFoundError, version
from typing import Any

import click

from calliope.errors import CalliopeError, JournalFormatError
from calliope.runtime.shown_url import without_password
from replication.commands.output import echo, note, progress, safe

FAILED, MISUSED, INTERRUPTED, PIPE_CLOSED = 1, 2, 130, 141

_PLACES = {
    "import": "import_log.import_log",
    "export": "export_log.export_log",
    "copy": "copy.copy",
    "repair": "repair.command.repair",
    "backup": "backup.make_backup",
    "restore": "backup.restore_backup",
    "archive": "archive.archive",
    "delete-stream": "archive.delete_stream",
    "events": "show.show_events",
    "streams": "show.show_streams",
    "parked": "parked.show_parked",
    "retry": "parked.retry",
    "skip": "parked.skip",
    "rebuild": "rebuild.rebuild",
    "forget": "forget.forget",
    "lag": "lag.show_lag",
    "jobs": "jobs.show_jobs",
    "verify": "verify.verify",
    "ui": "ui.serve_page",
    "node": "node.run_node",
    "status": "status.show_status",
    "hub": "hub.hub",
}
"""The module and the function of each command."""


class _Commands(UserDict[str, Any]):
    """Imports a command when it is needed. Importing all of them takes longer than most commands run."""

    def __getitem__(self, name: str) -> Any:
        command = self.data[name]
        if not isinstance(command, str):
            return command
        module, _, function = command.rpartition(".")
        return _summarized(getattr(import_module(f"replication.commands.{module}"), function))


def _summarized(command: click.Command) -> click.Command:
    """Let lists of commands show the whole first sentence of each. Click would cut it at the end of the line."""
    command.short_help = command.get_short_help_str(limit=sys.maxsize)
    for inner in command.commands.values() if isinstance(command, click.Group) else ():
        _summarized(inner)
    return command


class Application(click.Group):
    """Runs a command, and turns its errors into messages and exit codes."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        """Read the options before the name of the command."""
        with _explained(tuple(args)):
            return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        """Run the requested command."""
        with _explained(ctx.args):
            try:
                result = super().invoke(ctx)
            finally:
                progress.hide()
            sys.stdout.flush()
        return result


@contextmanager
def _explained(arguments: Sequence[str]) -> Iterator[None]:
    try:
        yield
    except click.ClickException as error:
        message = error.message
        for argument in arguments:  # click quotes them as they are
            message = message.replace(argument, without_password(argument))
        vars(error)["message"] = safe(message)  # click declares the attribute as final
        raise
    except JournalFormatError as error:
        _fail(error, MISUSED)
    except CalliopeError as error:
        _fail(error, FAILED)
    except ModuleNotFoundError as error:
        if "pip install" not in str(error):  # the library's own errors name the missing extra
            raise
        _fail(error, MISUSED)
    except (KeyboardInterrupt, click.Abort) as error:
        if not isinstance(error, KeyboardInterrupt) and not isinstance(error.__context__, KeyboardInterrupt):
            raise  # the user answered a question with no
        note("interrupted")
        sys.exit(INTERRUPTED)
    except BrokenPipeError:
        # Python writes buffered output when it exits: send it to a file that accepts it.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
        sys.exit(PIPE_CLOSED)
    except OSError as error:
        _fail(str(error).removeprefix(f"[Errno {error.errno}] "), FAILED)


def _fail(error: Exception | str, code: int) -> None:
    echo(safe(f"calliope: {error}"), err=True)
    sys.exit(code)


def _print_version(ctx: click.Context, _: click.Parameter, asked: bool) -> None:  # noqa: FBT001 - click's form
    if asked:
        try:
            echo(f"calliope {version('calliope-streams')}")
        except PackageNotFoundError:
            echo("calliope, run from its source code without installation")
        ctx.exit()


@click.group(
    cls=Application,
    commands=_Commands(_PLACES),
    context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 100},
    epilog="Exit codes: 0 success; 1 failure, such as an invalid row, damage or a full disk; 2 a wrong argument, or a"
    " file that is not a journal; 130 interrupted; 141 the reader of the output has gone.",
)
@click.option(
    "--version", is_flag=True, is_eager=True, expose_value=False, callback=_print_version, help="Show the version."
)
def application() -> None:
    """Import, show, verify, copy and replicate event streams in journals.

    A JOURNAL is a path, or a postgresql:// or nats:// URL. Name it with --journal or in CALLIOPE_JOURNAL. Most commands
    also take it as their first argument.
    """


def __getattr__(name: str) -> Any:
    """Return the released names `COMMANDS` and `command`, which import all commands."""
    if name == "COMMANDS":
        return tuple(application.commands.values())
    if name == "command":
        return application.commands["status"]
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
