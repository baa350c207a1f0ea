"""The former place of `calliope.runtime.activity`."""

from calliope.runtime.activity import Activity, counted

__all__ = ["Activity", "counted"]
