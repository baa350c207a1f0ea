"""What a stored rejection keeps."""

from dataclasses import dataclass
from decimal import Decimal
from threading import Lock

import pytest

from calliope import Journal
from calliope.domain import Rejection, WorkflowCodeError, WorkflowRun
from calliope.domain.workflows.values.rejections import Rejections, stored_rejection
from calliope.domain.workflows.values.stored import packed, unpacked
from tests.unit.domain.workflows.shops import Vote, shop_on


class LacksMoney(Rejection):
    def __init__(self, missing, votes: list[Vote]):
        super().__init__("declined")
        self.missing, self.votes, self.lock = missing, votes, Lock()


@dataclass
class Outvoted(Rejection):
    vote: Vote


async def pay() -> None:
    raise LacksMoney(Decimal("1.50"), [Vote(2)])


async def buy(run: WorkflowRun) -> Decimal:
    try:
        await run.step(pay)
    except LacksMoney as error:
        return error.missing * error.votes[0].choice
    return Decimal(0)


def read_back(error):
    return Rejections(()).rebuilt(unpacked(packed(stored_rejection(error))))


@pytest.mark.anyio
async def test_a_function_reads_the_typed_attributes_of_a_rejection():
    async with Journal.open("memory://") as journal, (shop := shop_on(journal, buy)).running():
        assert await shop.execute("1", buy) == Decimal("3.00")


def test_a_rejection_keeps_simple_and_declared_values_and_leaves_out_others():
    error = read_back(LacksMoney(Decimal("1.50"), [Vote(2)]))

    assert error.args == ("declined",)
    assert vars(error) == {"missing": Decimal("1.50"), "votes": [Vote(2)]}
    assert read_back(Outvoted(Vote(1))).vote == Vote(1)


def test_an_attribute_that_no_longer_fits_its_type_is_refused(monkeypatch):
    form = stored_rejection(Outvoted(Vote(1)))
    monkeypatch.setattr(Outvoted, "__annotations__", {"vote": int})

    with pytest.raises(WorkflowCodeError, match=r"the stored Outvoted\.vote does not fit"):
        Rejections(()).rebuilt(form)


@dataclass
class CardRefused(Rejection):
    why: str
    code: int


def test_a_dataclass_with_other_fields_than_texts_has_a_text():
    assert str(CardRefused("no money", 402)) == str(read_back(CardRefused("no money", 402))) == "no money"
    assert str(Outvoted(Vote(1))) == str(read_back(Outvoted(Vote(1)))) == ""
