"""Numbers, bytes and texts as Yjs encodes them (https://github.com/dmonad/lib0)."""

import json

from calliope.web.documents.errors import DamagedError

NUMBER_MAX = 2**53 - 1
"""The highest integer of JavaScript."""

NESTING_MAX = 100
"""The deepest nesting of a value. pycrdt decodes values recursively, and a stack overflow would end the process."""

Order = tuple[str, ...]
"""The keys of an object."""


class Reader:
    """Reads values one after the other. Each method raises `DamagedError` if its value is invalid or cut off.

    Attributes:
        index: where the next value begins.
        has_undefined: whether the caller has found JavaScript's `undefined` so far.
        orders: the keys of the objects so far, each order once.
        floats: the floats in the JSON so far.
    """

    def __init__(self, data: bytes, index: int = 0) -> None:
        self._data = data
        self.index = index
        self.has_undefined = False
        self.orders: dict[Order, None] = {}
        self.floats: set[float] = set()

    def byte(self) -> int:
        """Return one byte."""
        if self.index >= len(self._data):
            raise DamagedError("it ends too early")
        self.index += 1
        return self._data[self.index - 1]

    def number(self, maximum: int = NUMBER_MAX) -> int:
        """Return an unsigned integer."""
        value = shift = 0
        for byte in self._data[self.index : self.index + 8]:
            if byte < 0x80:
                if (value := value | byte << shift) > maximum:
                    break
                self.index += shift // 7 + 1
                return value
            value |= (byte & 0x7F) << shift
            shift += 7
        else:
            self.take(8)  # raises if the number is cut off
        raise DamagedError(f"a number is above {maximum}")

    def take(self, count: int) -> bytes:
        """Return a number of bytes."""
        if self.index + count > len(self._data):
            raise DamagedError("it ends too early")
        self.index += count
        return self._data[self.index - count : self.index]

    def since(self, start: int) -> bytes:
        """Return the bytes that were read since an index."""
        return self._data[start : self.index]

    def block(self) -> bytes:
        """Return bytes that follow their length."""
        return self.take(self.number())

    def text(self) -> str:
        """Return a text."""
        try:
            return self.block().decode()
        except UnicodeDecodeError:
            raise DamagedError("a text is not UTF-8") from None

    def json(self) -> bytes:
        """Return a text that is valid JSON, without decoding it."""
        data = self.block()
        try:
            values = [json.loads(data.decode(), parse_constant=int)]  # `int` refuses NaN, as JavaScript does
        except ValueError, RecursionError:
            raise DamagedError("a value is not JSON") from None
        for _ in range(NESTING_MAX):
            members = list[object]()
            for each in values:
                if isinstance(each, dict):
                    self.orders[tuple(each)] = None
                    members += each.values()
                elif isinstance(each, list):
                    members += each
                elif isinstance(each, float):
                    self.floats.add(each)
            if not (values := members):
                return data
        raise DamagedError(f"a value is nested more than {NESTING_MAX} levels deep")

    def end(self) -> None:
        """Check that nothing is left."""
        if self.index != len(self._data):
            raise DamagedError(f"{len(self._data) - self.index} bytes follow its end")


def number(value: int) -> bytes:
    """Return an encoded unsigned integer."""
    encoded = bytearray()
    while value >= 0x80:
        encoded.append(value & 0x7F | 0x80)
        value >>= 7
    encoded.append(value)
    return bytes(encoded)


def block(data: bytes) -> bytes:
    """Return bytes after their length."""
    return number(len(data)) + data


def encoded_vector(clocks: dict[int, int]) -> bytes:
    """Return the state vector with the next clock of each client."""
    return number(len(clocks)) + b"".join(number(client) + number(clock) for client, clock in clocks.items())


def clocks_in(state_vector: bytes) -> dict[int, int]:
    """Return the next clock of each client in a state vector."""
    reader = Reader(state_vector)
    return {reader.number(): reader.number() for _ in range(reader.number())}
