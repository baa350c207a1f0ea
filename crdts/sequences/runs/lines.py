"""Find the edits between two texts as a person makes them: lines first, then the words of changed lines.

The smallest edits by characters cut through words and lines. A concurrent edit of another line then lands in the middle
of them. So no edit here crosses the start of an old line, unless it replaces whole lines.

The time grows linearly with the texts: `crdts.sequences.runs.difference` bounds each comparison, and `WORK_MAX` their
sum.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import Final

from crdts.sequences.runs.difference import Edit, edits_between, one_edit_between

WORK_MAX: Final = 50_000
"""How many words and pairs of lines to compare. After that, a changed line gets one edit for all its changed words."""

_LINE = re.compile(r"[^\n]*\n|[^\n]+")
_WITHOUT_SPACES = "\u0e00-\u0eff\u1000-\u109f\u1780-\u17ff\u3040-\u9fff\U00020000-\U0003ffff"  # Thai to Chinese
_PUNCTUATION = r"!-/:-@\[-^`{-~\xa1\xab\xbb\xbf\u060c\u0964\u2010-\u2027\u3001-\u303f\uff01-\uff0f\uff1a-\uff20"
# `\w` lacks combining marks and the parts of an emoji, so two edits would mix a word that neither person wrote. The
# same holds for the separators in a number or a date; but a comma may separate columns. Any other character is a word.
_WORD = re.compile(rf"(?:[^\s{_PUNCTUATION}{_WITHOUT_SPACES}]|(?<=\d)[-./:](?=\d)){{1,64}}|.", re.DOTALL)


def edits_by_lines(old: str, new: str) -> list[Edit[str]]:
    """Return the replacements that turn `old` into `new`, in their order; positions are those in `old`."""
    lines = tuple(_LINE.findall(old))
    starts = [0, *accumulate(map(len, lines))]
    comparison = _Comparison()
    return [
        edit
        for first, stop, others in edits_between(lines, tuple(_LINE.findall(new)), passage_length=1)
        for edit in comparison.of_lines(lines[first:stop], others, starts[first])
    ]


def words_and_signs(text: str) -> list[str]:
    """Return the pieces that an edit never divides: each word, and each other character."""
    return _WORD.findall(text)


def _words_in(line: str) -> set[str]:
    return {word for word in _WORD.findall(line) if not word.isspace()}


def _pieces_of(line: str, new: Sequence[str]) -> tuple[int, int]:
    """Return the start and the end of the new lines that a line has become. It may have been split."""
    if len(new) < 2:
        return 0, len(new)
    words = _words_in(line)
    shared = [words & _words_in(each) for each in new]
    best = max(range(len(new)), key=lambda index: sum(map(len, shared[index])))
    pieces = [index for index, some in enumerate(shared) if index == best or not some <= shared[best]]
    return pieces[0], pieces[-1] + 1 if line.endswith("\n") else len(new)


class _Comparison:
    """Compares the changed lines of one text, and counts the work."""

    def __init__(self) -> None:
        self._work_left = WORK_MAX

    def of_lines(self, old: Sequence[str], new: Sequence[str], start: int) -> Iterator[Edit[str]]:
        """Yield the edits between neighbouring changed lines. `start` is the position of the first old one."""
        for before, after in self._paired(old, new):
            if before and after:
                yield from self._of_words(before, after, start)
            elif before or after:
                yield Edit(start, start + len(before), after)
            start += len(before)

    def _paired(self, old: Sequence[str], new: Sequence[str]) -> Iterator[tuple[str, str]]:
        """Yield each old line with what it has become. Lines that were only removed or added have an empty partner."""
        if len(old) == 1:
            first, stop = _pieces_of(old[0], new)
            yield from [("", "".join(new[:first])), (old[0], "".join(new[first:stop])), ("", "".join(new[stop:]))]
            return
        place = other = 0
        for similar, partner in [*self._similar(old, new), (len(old), len(new))]:
            count = min(similar - place, partner - other)
            yield from zip(old[place : place + count], new[other : other + count], strict=True)
            yield "".join(old[place + count : similar]), "".join(new[other + count : partner])
            yield "".join(old[similar : similar + 1]), "".join(new[partner : partner + 1])
            place, other = similar + 1, partner + 1

    def _similar(self, old: Sequence[str], new: Sequence[str]) -> list[tuple[int, int]]:
        """Return the indexes of the pairs of lines that share the most words, in their order in both texts."""
        if not (old and new and self._can_afford(len(old) * len(new))):
            return []
        words = list(map(_words_in, new))
        best = [[0] * (len(new) + 1)]  # best[i][j]: the most that old[:i] and new[:j] share
        for line in old:
            own, above, row = _words_in(line), best[-1], [0]
            for index, theirs in enumerate(words):
                row.append(max(row[index], above[index + 1], above[index] + sum(map(len, own & theirs))))
            best.append(row)
        pairs, place, other = [], len(old), len(new)
        while best[place][other]:
            if best[place][other] == best[place - 1][other]:
                place -= 1
            elif best[place][other] == best[place][other - 1]:
                other -= 1
            else:
                place, other = place - 1, other - 1
                pairs.append((place, other))
        return pairs[::-1]

    def _of_words(self, old: str, new: str, start: int) -> list[Edit[str]]:
        before, after = tuple(_WORD.findall(old)), tuple(_WORD.findall(new))
        starts = [*accumulate(map(len, before), initial=start)]
        whole = one_edit_between(before, after)
        is_affordable = self._can_afford(whole.stop - whole.start + len(whole.text))
        edits: list[Edit[str]] = []
        for first, stop, words in edits_between(before, after) if is_affordable or old == new else [whole]:
            edit = Edit(starts[first], starts[stop], "".join(words))
            if edits and before[first - 1] == " " and edits[-1].stop + 1 == edit.start:  # one edit for a phrase
                last = edits.pop()
                edit = Edit(last.start, edit.stop, f"{last.text} {edit.text}")
            edits.append(edit)
        return edits

    def _can_afford(self, work: int) -> bool:
        if work > self._work_left:
            return False
        self._work_left -= work
        return True
