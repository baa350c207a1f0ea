"""Find the old word that each word of a new phrase replaces, so that the new word can take over its format.

`Text.set` replaces neighbouring changed words in one edit, which keeps the phrase together among concurrent edits. The
words of the two phrases are paired in their order. So are the gaps between the words: spaces and punctuation.
"""

from collections.abc import Iterator

from crdts.sequences.runs.lines import words_and_signs


def replaced_places(old: str, new: str) -> Iterator[tuple[str, int]]:
    """Yield the pieces of `new`, each with the index in `old` of what it replaces. `old` must not be empty."""
    word_starts: list[int] = []
    gap_starts: dict[int, int] = {}  # by the number of words before the gap
    index = 0
    for piece in words_and_signs(old):
        if _is_word(piece):
            word_starts.append(index)
        elif piece != "\n":  # its format belongs to the line, such as a heading
            gap_starts.setdefault(len(word_starts), index)
        index += len(piece)

    word_count = 0
    for piece in words_and_signs(new):
        word_count += _is_word(piece)
        if not _is_word(piece) and word_count in gap_starts:
            yield piece, gap_starts[word_count]
        elif word_starts:  # what the new phrase has in addition continues the nearest old word
            yield piece, word_starts[min(max(word_count, 1), len(word_starts)) - 1]
        else:
            yield piece, 0


def _is_word(piece: str) -> bool:
    return any(map(str.isalnum, piece))
