"""Documents with some text, for the tests of texts."""

from crdts import Text
from crdts.sequences.runs.difference import Edit


def typed(replica_id, text, *seen):
    document = Text(replica_id)
    for operation in seen:
        document.apply(operation)
    return document, [document.insert(len(document), character) for character in text]


def exchanged(*documents):
    for one in documents:
        for other in documents:
            one.merge(other)
    assert all(each == documents[0] and each.value == documents[0].value for each in documents)
    return documents[0].value


def runs(document):
    return [(run.content, run.length) for run in document._runs.runs()]


def changed(text: str, edits: list[Edit]) -> str:
    for edit in reversed(edits):
        text = text[: edit.start] + edit.text + text[edit.stop :]
    return text
