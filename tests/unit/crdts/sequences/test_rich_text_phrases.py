"""`RichText.set`: each new word gets the attributes of the word that it replaces, also beside other changed words."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from crdts import RichText

FORMATS = [{}, {"bold": True}, {"link": "x"}, {"bold": True, "color": "red"}]


def text_of(*pieces):
    """Return a text of strings, in which those in a list are bold."""
    text = RichText("ana")
    text.apply_delta(
        {"insert": piece} if isinstance(piece, str) else {"insert": piece[0], "attributes": {"bold": True}}
        for piece in pieces
    )
    return text


def delta_of(words, formats):
    for word, attributes in zip(words, formats, strict=True):
        yield {"insert": word, "attributes": attributes}
        yield {"insert": " "}


@pytest.mark.slow
@settings(max_examples=40)
@given(st.lists(st.tuples(st.sampled_from(FORMATS), st.booleans()), min_size=1, max_size=8))
def test_replacing_any_words_keeps_the_attributes_of_each_place(places):
    formats = [attributes for attributes, _ in places]
    old = [f"old{index}" for index in range(len(places))]
    new = [f"newer{index}" if is_replaced else old[index] for index, (_, is_replaced) in enumerate(places)]
    text, expected = RichText("ana"), RichText("ana")
    text.apply_delta(delta_of(old, formats))
    expected.apply_delta(delta_of(new, formats))
    other = text.copy("ben")

    for operation in text.set(str(expected)):
        other.apply(operation)

    assert text.value == other.value == expected.value


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (["Take the ", ["red"], " pill"], ["Take one ", ["blue"], " pill"]),
        (["Take ", ["the"], " red pill"], ["Take ", ["one"], " blue pill"]),
        (["Take the ", ["red"], " pill"], ["Take one, ", ["blue"], " pill"]),
        (["a ", ["red hot"], " old pan"], ["a ", ["big new"], " wide pan"]),
        (["一", ["红"], "车"], ["两", ["蓝"], "船"]),
    ],
)
def test_a_new_phrase_takes_over_the_attributes_word_by_word(old, new):
    text, expected = text_of(*old), text_of(*new)
    text.set(str(expected))
    assert text.value == expected.value


def test_two_concurrent_replacements_of_a_formatted_phrase_do_not_mix():
    text = text_of("Take the ", ["red"], " pill")
    other = text.copy("ben")
    text.set("Take one blue pill")
    other.set("Take any green pill")
    text.merge(other)
    assert "one blue" in str(text)
    assert "any green" in str(text)
