"""A function must not make an object whose default comes from the clock or chance."""

import sys
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from uuid import UUID, uuid4

import attrs
import msgspec
import pydantic
import pytest

from calliope.domain.workflows.safeguards.unstable_calls import check_calls


@dataclass
class OfDataclasses:
    cents: int
    id: UUID = field(default_factory=uuid4)
    notes: list[str] = field(default_factory=list)


@attrs.define
class OfAttrs:
    cents: int
    id: str = attrs.Factory(lambda: str(uuid4()))


class OfMsgspec(msgspec.Struct):
    cents: int
    id: datetime = msgspec.field(default_factory=partial(datetime.now, UTC))


class OfPydantic(pydantic.BaseModel):
    cents: int
    id: datetime = pydantic.Field(default_factory=lambda: datetime.now(UTC))


def check(expression, kind):
    exec(f"async def order(run):\n    return {expression}", names := {"Payment": kind, "models": sys.modules[__name__]})
    check_calls(names["order"])


@pytest.mark.parametrize("kind", [OfDataclasses, OfAttrs, OfMsgspec, OfPydantic])
def test_a_default_from_the_clock_or_chance_is_refused_unless_the_call_passes_the_field(kind):
    for each in ("Payment(cents=abs(1))", "list(Payment(cents=it) for it in run)", f"models.{kind.__name__}(cents=1)"):
        with pytest.raises(TypeError, match="in line 2 without id=, whose default gives another value on replay"):
            check(each, kind)
    for each in (
        "Payment(cents=abs(1), id=run.now()).copy()",
        "Payment(\n1, run.id if run else str(),\n)",
        "Payment(**run)",
        "Payment.parse(), isinstance(run, Payment), Payment(cents=1, id=2)",
    ):
        check(each, kind)
