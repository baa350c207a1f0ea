"""`RichText`: deltas, and the examples of Peritext. `tests/property/rich_text_model.py` is its specification."""

from random import Random

import pytest

from crdts import MalformedOperationError, Operation, ORMap, RichText, Text, UndoHistory
from crdts.across_types.value_changes import changes_between
from crdts.rich_text.spans import Spans

FOX = "The fox jumped."


def piece(text, **attributes):
    return {"insert": text, "attributes": attributes} if attributes else {"insert": text}


def text_of(*pieces):
    text = RichText("alice")
    text.apply_delta(pieces)
    return text


def marking(words, name="bold", value=True, *, grows=True):
    return lambda text: text.mark(start := str(text).index(words), start + len(words), name, value, grows=grows)


def merged(earlier, later, *pieces):
    """Return the value after two concurrent changes. Operations and states must agree, also after tidying."""
    alice = text_of(*pieces or [piece(FOX)])
    bob, operations = alice.copy("bob"), []
    for text, change, time in [(alice, earlier, 100.0), (bob, later, 200.0)]:
        text.use_time(lambda time=time: time)
        text.listen(operations.append)
        change(text)
    joined = alice.copy()
    joined.merge(bob)
    for operation in operations:
        alice.apply(Operation.from_bytes(operation.to_bytes()))
        bob.apply(operation)
    assert alice == bob == joined
    joined.tidy()
    assert alice.value == bob.value == joined.value == RichText.from_bytes(joined.to_bytes(), "-").value
    return alice.value


PERITEXT = {
    "an insertion into a range": (
        marking(FOX),
        lambda text: text.insert(4, "brown "),
        [piece("The brown fox jumped.", bold=True)],
    ),
    "overlapping bold": (marking("The fox"), marking("fox jumped."), [piece(FOX, bold=True)]),
    "bold and italic": (
        marking("The fox"),
        marking("fox jumped.", "italic"),
        [piece("The ", bold=True), piece("fox", bold=True, italic=True), piece(" jumped.", italic=True)],
    ),
    "two colours": (
        marking("The fox", "colour", "red"),
        marking("fox jumped.", "colour", "blue"),
        [piece("The ", colour="red"), piece("fox jumped.", colour="blue")],
    ),
    "bold and not bold": (
        lambda text: (marking(FOX)(text), marking(" fox jumped.", value=None)(text)),
        marking("jumped"),
        [piece("The", bold=True), piece(" fox "), piece("jumped", bold=True), piece(".")],
    ),
    "overlapping comments": (
        marking("The fox", "one", grows=False),
        marking("fox jumped.", "two", grows=False),
        [piece("The ", one=True), piece("fox", one=True, two=True), piece(" jumped.", two=True)],
    ),
    "insertions at the ends of bold": (
        marking("fox jumped"),
        lambda text: (text.insert(14, " over the dog"), text.insert(4, "quick ")),
        [piece("The quick "), piece("fox jumped over the dog", bold=True), piece(".")],
    ),
    "insertions at the ends of a link": (
        marking("fox jumped", "link", "/fox", grows=False),
        lambda text: (text.insert(14, " over the dog"), text.insert(4, "quick ")),
        [piece("The quick "), piece("fox jumped", link="/fox"), piece(" over the dog.")],
    ),
    "a deletion of the ends of a range": (
        marking("fox jumped"),
        lambda text: (text.delete(12, 3), text.delete(2, 3)),
        [piece("Th"), piece("ox jump", bold=True)],
    ),
}


@pytest.mark.parametrize(("earlier", "later", "wanted"), PERITEXT.values(), ids=PERITEXT)
def test_the_examples_of_peritext(earlier, later, wanted):
    assert merged(earlier, later) == wanted


@pytest.mark.parametrize(("name", "inherited"), [("bold", {"bold": True}), ("link", {})])
def test_text_in_place_of_the_deleted_end_of_a_range_is_marked_only_if_the_mark_grows(name, inherited):
    text = text_of(piece("The "), piece("fox jumped", **{name: True}), piece("."))
    text.delete(7, 7)
    text.insert(7, " ran")
    assert (text.attributes_at(6), text.attributes_at(7), text.attributes_at(11)) == ({name: True}, inherited, {})


def test_text_in_place_of_a_deleted_range_is_plain():
    text = text_of(piece("The "), piece("fox", bold=True), piece(" jumped."))
    text.delete(4, 3)
    text.insert(4, "dog")
    assert text.value == [piece("The dog jumped.")]


def test_a_delta_gives_exactly_its_attributes_and_a_heading_stays_on_its_line():
    page = [piece("Menu"), piece("\n", header=1), piece("Hot soup", bold=True), piece(" daily\n")]
    text = text_of(*page)
    change = [{"retain": 5}, {"retain": 4, "attributes": {"bold": None}}, {"retain": 4}, piece("!"), {"delete": 6}]
    text.apply_delta(change)
    assert text.delta_since(page) == change
    text.insert(5, "> ")
    assert text.value == [*page[:2], piece("> Hot "), piece("soup", bold=True), piece("!\n")]


@pytest.mark.slow
def test_the_delta_since_an_earlier_value_leads_from_there_to_the_present_one():
    random, text, earlier = Random(1), text_of(piece(FOX)), [[]]
    for _ in range(150):
        start, attributes = (
            random.randrange(len(text)),
            {random.choice(["bold", "link"]): random.choice([None, 1, [2]])},
        )
        count = random.randint(1, min(len(text) - start, 4))
        steps = [{"retain": count, "attributes": attributes}, piece("ab😀", **attributes), {"delete": count - 1}]
        text.apply_delta([{"retain": start}, random.choice(steps)])
        editor = text_of(*(shown := random.choice(earlier)))
        editor.apply_delta(text.delta_since(shown))
        assert editor.value == text.value == RichText.from_bytes(text.to_bytes(), "-").value
        earlier.append(text.value)


def test_a_replaced_word_keeps_its_format():
    text = text_of(piece("due on "), piece("Monday", bold=True), piece(" at ten"))
    text.set("due on Friday at ten")
    assert text.value == [piece("due on "), piece("Friday", bold=True), piece(" at ten")]


@pytest.mark.parametrize(
    ("error", "call"),
    [
        (IndexError, lambda text: text.mark(2, 2, "bold")),
        (IndexError, lambda text: text.mark(0, 99, "bold")),
        (IndexError, lambda text: text.attributes_at(len(FOX))),
        (TypeError, lambda text: text.mark(0, 1, 7)),
        (TypeError, lambda text: text.mark(0, 1, "bold", object())),
        (IndexError, lambda text: text.apply_delta([piece("x"), {"retain": 99}])),
        (TypeError, lambda text: text.apply_delta([piece("x"), {"insert": {"image": "a.png"}}])),
        (TypeError, lambda text: text.apply_delta([piece("x"), {"retain": 1, "delete": 1}])),
        (TypeError, lambda text: text.apply_delta([piece("x"), {"retain": 1, "attributes": ["bold"]}])),
        (ValueError, lambda text: text.apply_delta([piece("x"), piece("\ud800")])),
        (TypeError, lambda text: text.apply_delta({"ops": [piece("x")]})),
        (TypeError, lambda text: text.apply_delta([piece("x")], fixed="link")),
        (TypeError, lambda text: text.delta_since([{"retain": 1}])),
        (TypeError, lambda text: text.delta_since(FOX)),
    ],
)
def test_a_wrong_call_changes_nothing(error, call):
    text = text_of(piece(FOX))
    with pytest.raises(error):
        call(text)
    assert text == text_of(piece(FOX))


@pytest.mark.parametrize(
    "argument",
    [
        (),
        (("", 0),),
        (None, (1, "bold", True, (1, 0), None)),
        (None, (0, "bold", True, (1, 0), None, True)),
        (None, (1, 7, True, (1, 0), None, True)),
        (None, (1, "bold", True, None, None, True)),
        (None, (1, "bold", True, (1, -1), None, True)),
        (None, (1, "bold", True, (1, 0), (1, 0, ""), True)),
    ],
)
def test_a_malformed_mark_is_refused(argument):
    text = text_of(piece(FOX))
    operation = text.copy("bob").mark(0, 1, "bold")
    operation.argument = argument
    with pytest.raises(MalformedOperationError):
        text.apply(operation)
    assert text == text_of(piece(FOX))


def test_formats_that_were_taken_away_are_forgotten():
    text = text_of(piece(FOX))
    for _ in range(20):
        text.mark(4, 7, "bold")
        text.mark(4, 7, "bold", None)
    text.tidy()
    assert len(text.to_bytes()) == len(text_of(piece(FOX)).to_bytes())


def test_a_very_late_mark_on_a_forgotten_character_is_ignored():
    assert merged(lambda text: (text.delete(4, 4), text.tidy()), marking("fox jumped")) == [piece("The jumped.")]


def test_the_marks_of_a_copy_follow_its_characters_when_they_get_new_numbers():
    text = text_of(piece(FOX))
    draft = text.copy()
    text.insert(0, "Look: ")
    text.adopt([draft.insert(4, "brown "), draft.mark(4, 9, "bold")])
    assert text.value == [piece("Look: The "), piece("brown", bold=True), piece(" fox jumped.")]


def test_an_undo_brings_formats_back_and_leaves_those_that_others_have_changed():
    pieces = [piece("due on "), piece("Friday", bold=True), piece(" at ten")]
    text = text_of(*pieces)
    history = UndoHistory(text)
    with history.step():
        text.delete(4, 12)
    text.tidy()
    history.undo()
    with history.step():
        text.mark(0, 6, "colour", "red")
    text.apply(text.copy("bob").mark(0, 3, "colour", "blue"))
    history.undo()
    assert text.value == [piece("due", colour="blue"), piece(" on "), *pieces[1:]]


def test_typing_among_many_marks_looks_at_a_few_of_them_also_in_a_copy(monkeypatch):
    text = text_of(piece("ab" * 100))
    for start in range(0, 200, 2):
        text.mark(start, start + 1, "bold")
    text.insert(101, "x")
    looks, index_of = [], Spans._index_of
    monkeypatch.setattr(Spans, "_index_of", lambda spans, anchor: (looks.append(anchor), index_of(spans, anchor))[1])
    monkeypatch.setattr(Spans, "of", None)
    text.insert(102, "y")
    assert len(looks) < 10
    assert text.copy().attributes_at(102) == {"bold": True}


def test_changes_are_the_pieces_that_differ():
    text = text_of(piece("Hi ", bold=True), piece(FOX))
    before = text.value
    text.mark(7, 10, "italic")
    added = [piece("The "), piece("fox", italic=True), piece(" jumped.")]
    assert changes_between(before, text.value, text) == (((1,), [piece(FOX)], added),)


def test_a_key_of_a_map_that_had_a_plain_text_changes_as_a_whole():
    notes = ORMap("alice")
    notes.update("body", Text, lambda text: text.insert(0, FOX))
    before = notes.value
    notes.remove("body")
    notes.update("body", RichText, lambda text: text.insert(0, FOX))
    assert changes_between(before, notes.value, notes) == ((("body",), FOX, [piece(FOX)]),)
