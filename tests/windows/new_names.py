"""Gives Python 3.14 the names of 3.15 that Calliope uses. `set_up.sh` makes this a part of `sitecustomize`."""

import builtins
import sys
import types
import typing
import zlib
from collections.abc import Mapping

import typing_extensions


class FrozenDict(Mapping):
    def __init__(self, *arguments, **entries):
        self._entries = dict(*arguments, **entries)

    def __getitem__(self, key):
        return self._entries[key]

    def __iter__(self):
        return iter(self._entries)

    def __len__(self):
        return len(self._entries)

    def __hash__(self):
        return hash(frozenset(self.items()))


def crc32_combine(first, second, second_length):
    zeros = bytes(second_length)
    return zlib.crc32(zeros, first) ^ zlib.crc32(zeros) ^ second


builtins.frozendict = FrozenDict
builtins.sentinel = typing_extensions.sentinel
sys.lazy_modules = set()
types.LazyImportType = type("lazy_import", (), {})
typing.TypeForm = typing_extensions.TypeForm
zlib.crc32_combine = crc32_combine
