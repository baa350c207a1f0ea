"""Python imports this at its start. It copies each warning of a process to the file that WARNINGS_FILE names."""

import logging
import os
import warnings

_new_record, _show = logging.getLogRecordFactory(), warnings.showwarning


def _note(message):
    with open(os.environ["WARNINGS_FILE"], "a") as file:
        print(repr(message), file=file)


def _noted_record(*arguments, **named):
    record = _new_record(*arguments, **named)
    if record.levelno >= logging.WARNING and record.name.startswith(("calliope", "crdts", "replication")):
        _note(record.getMessage())
    return record


def _noted_warning(message, *more):
    _note(message)
    _show(message, *more)


logging.setLogRecordFactory(_noted_record)
warnings.showwarning = _noted_warning
