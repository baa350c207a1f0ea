"""Fractions as bytes that sort like them. There is always one between two others, and it stays short.

A fraction is an odd number of *terms*, compared like a tuple. Terms are positive and negative in turn, beginning with a
positive one. A series in one direction only counts one term up or down, so it grows with the logarithm of its length.
Halving an interval would cost a bit for each step of it. A zigzag adds terms, and no order costs much more than one and
a half bits for each step (Matula and Kornerup, "An order preserving finite binary encoding of the rationals", 1983).

Byte form: a term with n + 1 binary digits is n ones, a zero, and its last n digits; for a negative term all these bits
are inverted. Zeros at the end are left out. Each byte has seven of the bits, and then a one if another byte follows.
"""

type Terms = tuple[int, ...]

PATTERN = b"[%s]*[%s]" % tuple(b"".join(b"\\x%02x" % byte for byte in range(first, 256, 2)) for first in (1, 2))
"""A regular expression for the bytes of a fraction. All that it matches are valid, and none begins with a zero."""

_BELOW_ALL: Terms = (1,)  # its bits are all zero, so it has no byte form
_INVERTED = str.maketrans("01", "10")
_BITS_PER_BYTE = 7


def fraction_between(lower: bytes, upper: bytes) -> bytes:
    """Return a short fraction above one and below another; empty bytes are no bound."""
    low = _terms_of(lower) if lower else _BELOW_ALL
    return _bytes_of(_terms_between(low, _terms_of(upper)) if upper else (low[0] + 1,))


def _terms_between(low: Terms, high: Terms) -> Terms:
    shared = next((index for index, term in enumerate(low) if term != high[index]), len(low))
    if shared == len(low):
        return (*low, high[shared] - 1, 1)
    for index in range(shared, len(low)):
        if low[index] != -1:  # a negative term cannot rise further
            raised = (*low[:index], low[index] + 1)
            terms = raised if len(raised) % 2 else (*raised, 1)
            if terms < high:
                return terms
    return (*low, -1, 1)


def _bytes_of(terms: Terms) -> bytes:
    bits = "".join(map(_bits_of, terms)).rstrip("0")
    groups = [bits[start : start + _BITS_PER_BYTE] for start in range(0, len(bits), _BITS_PER_BYTE)]
    return int("1".join(groups).ljust(8 * len(groups), "0"), 2).to_bytes(len(groups))


def _bits_of(term: int) -> str:
    digits = f"{abs(term):b}"[1:]
    bits = "1" * len(digits) + "0" + digits
    return bits if term > 0 else bits.translate(_INVERTED)


def _terms_of(fraction: bytes) -> Terms:
    bits = "".join([f"{byte >> 1:07b}" for byte in fraction]).rstrip("0")
    end = len(bits)
    bits += "0" * (end + 1)  # enough of the zeros that were left out
    terms: list[int] = []
    start = 0
    while start < end or len(terms) % 2 == 0:
        is_negative = len(terms) % 2
        middle = bits.index("1" if is_negative else "0", start)
        start = middle + 1 + (middle - start)
        digits = bits[middle + 1 : start]
        terms.append(-int("1" + digits.translate(_INVERTED), 2) if is_negative else int("1" + digits, 2))
    return tuple(terms)
