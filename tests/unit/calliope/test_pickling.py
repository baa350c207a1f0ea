"""Replies and errors can leave the process of a pool. Otherwise a stored write would look like a failed one."""

import pickle
from dataclasses import dataclass

import pytest

from calliope import Journal
from crdts import errors


@dataclass
class Rendered:
    page: int


@pytest.mark.anyio
async def test_a_reply_can_be_pickled():
    async with Journal.open("memory://") as journal:
        reply = await journal.event_stream("book", Rendered).persist([Rendered(1), Rendered(2)], metadata={"by": "ana"})
    copy = pickle.loads(pickle.dumps(reply))
    assert copy == reply
    assert [record.data for record in copy.records] == [Rendered(1), Rendered(2)]
    assert (copy.sequence_number, copy.stored_metadata, copy.concurrent_updates) == (2, {"by": "ana"}, ())


@pytest.mark.parametrize(
    "error",
    [
        errors.CausalityError("too early", {"a": 1}),
        errors.MalformedOperationError("damaged"),
        errors.OperationTypeError("GCounter", "ORSet"),
        errors.InsufficientRightsError("a", 2, 1, 3),
        errors.UpdateInterruptedError("an operation"),
    ],
    ids=lambda error: type(error).__name__,
)
def test_an_error_of_a_crdt_can_be_pickled(error):
    copy = pickle.loads(pickle.dumps(error))
    assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))
