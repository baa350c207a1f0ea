"""Rejections carry their reasons."""

import copy
import pickle

import pytest

from calliope import CalliopeError
from calliope.domain import CommandExpiredError, ConflictError, Rejection
from tests.unit.domain.accounts import Overdraft


@pytest.mark.slow
def test_a_rejection_has_reasons_and_uses_them_as_its_message():
    rejection = Rejection("it is empty", "it is late")
    assert rejection.reasons == ("it is empty", "it is late")
    assert str(rejection) == "it is empty; it is late"


def test_a_rejection_needs_a_reason():
    with pytest.raises(ValueError, match="needs a reason"):
        Rejection()
    with pytest.raises(TypeError, match="a reason must be a str, not 7"):
        Rejection("it is late", 7)


@pytest.mark.parametrize("copied", [copy.copy, lambda error: pickle.loads(pickle.dumps(error))])
def test_a_rejection_can_be_copied_and_sent(copied):
    again = copied(Overdraft("the balance is 2"))
    assert (type(again), again.reasons) == (Overdraft, ("the balance is 2",))


def test_a_rejection_by_the_domain_is_not_an_error_of_the_library():
    assert not issubclass(Rejection, CalliopeError)
    assert issubclass(ConflictError, CalliopeError)
    assert issubclass(CommandExpiredError, CalliopeError)
