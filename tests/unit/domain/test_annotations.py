"""A name in an annotation that Calliope does not need may be imported in any way, and changes nothing."""

import sys
from functools import partial

import pytest
from hypothesis import strategies

from calliope.domain.jobs.tasks import Tasks
from calliope.domain.states.constants import defaults_of
from calliope.events.tagging import tagger_of
from crdts import ORSet, storable
from crdts.elements.marks import refuse_personal, stored_names_of
from replication.records.shape import Shape
from replication.testing.application.arguments import examples_of
from tests.helpers.annotations import FOR_CHECKERS, program, with_each_import
from tests.helpers.packages import package

__all__ = ["package", "program"]

NAMES = """
from dataclasses import dataclass
from calliope.domain import JobRun
from calliope.personal import Personal
from crdts.elements.marks import StoredAs
class Other: ...
@dataclass
class Invoice:
    cents: int
"""


@pytest.fixture(autouse=True)
def _shop(package):
    package("shop", names=NAMES)


def data_of(function):
    """Return what the function of a job gets for plain data."""
    tasks = Tasks({"send": function})
    return tasks._types["send"].value_of({"cents": 5}) if tasks._types else {"cents": 5}


@with_each_import
@pytest.mark.parametrize("imported", ["Other", "JobRun"])
def test_a_job_gets_its_class(program, how, imported):
    others = ", ".join({"Other", "JobRun", "Invoice"} - {imported})
    module = program(
        f"{how}from shop.names import {imported}\nfrom shop.names import {others}\n"
        "async def send(run: JobRun[Invoice], other: Other) -> Other: ..."
    )
    assert data_of(partial(module.send, other=None)) == module.Invoice(5)


@with_each_import
def test_a_job_needs_the_class_of_its_data(program, how):
    module = program(
        f"{how}from shop.names import Invoice\nfrom shop.names import JobRun\nasync def send(run: JobRun[Invoice]): ..."
    )
    if how == FOR_CHECKERS:
        with pytest.raises(TypeError, match=r"task 'send'.*lazy from"):
            data_of(module.send)
    else:
        assert data_of(module.send) == sys.modules["shop.names"].Invoice(5)


@with_each_import
def test_a_state_has_its_own_list_and_shares_a_class_variable(program, how):
    module = program(
        f"{how}from shop.names import Other\n"
        "class Cart:\n    items: list[Other] = []\n    everything: ClassVar[list[Other]] = []"
    )
    assert defaults_of(module.Cart).attributes == ("items",)


@with_each_import
def test_an_action_is_taken(program, how):
    action = program(f"{how}from shop.names import Other\nasync def act(app: Other, count: int): ...").act
    assert examples_of({action: {"count": strategies.just(1)}}, seed=1)


@with_each_import
def test_a_crdt_refuses_a_personal_mark(program, how):
    module = program(
        f"{how}from shop.names import Personal\n"
        "@dataclass(frozen=True)\nclass Guest:\n    id: str\n    email: Annotated[str, Personal('id')]"
    )
    with pytest.raises(TypeError, match="Personal"):
        ORSet("desk").add(storable(module.Guest)("ana", "ana@example.org"))


@with_each_import
def test_a_stored_name_counts_or_is_refused(program, how):
    module = program(f"{how}from shop.names import StoredAs\nclass Guest:\n    new: Annotated[str, StoredAs('old')]")
    if how == FOR_CHECKERS:
        with pytest.raises(TypeError, match=r"StoredAs of Guest\.new"):
            stored_names_of(module.Guest)
    else:
        assert stored_names_of(module.Guest) == {"new": "old"}


@with_each_import
def test_a_crdt_takes_a_class_with_any_bound(program, how):
    refuse_personal(program(f"{how}from shop.names import Other\nclass Box[T: Other]:\n    item: T").Box)


@with_each_import
def test_tags_beside_personal_fields_are_computed(program, how):
    module = program(
        f"{how}from shop.names import Other\nfrom shop.names import Personal\nfrom calliope import event\n"
        "import pydantic\n@event(tags='guest:{id}')\nclass Came(pydantic.BaseModel):\n"
        "    _other: Other\n    id: str\n    name: Annotated[str, Personal('id')]"
    )
    assert tagger_of(module.Came)(module.Came(id="ana", name="Ana"), 0) == {"guest:ana"}


@with_each_import
@pytest.mark.parametrize(
    "source",
    [
        "@dataclass\nclass Order:\n    invoice: Invoice",
        "type Bill = Invoice\n@dataclass\nclass Order:\n    invoice: Bill",
        "@dataclass\nclass Order[T: Invoice]:\n    invoice: T",
    ],
    ids=["field", "alias", "bound"],
)
def test_a_record_needs_the_classes_of_its_fields(program, how, source):
    order = program(f"{how}from shop.names import Invoice\n{source}").Order
    if how == FOR_CHECKERS:
        with pytest.raises(TypeError, match=r"annotations of Order.*Invoice.*lazy from"):
            Shape(order)
    else:
        assert Shape(order).made_from({"invoice": {"cents": 5}}).invoice.cents == 5


def test_a_record_with_a_recursive_alias_is_refused_with_a_remedy(program):
    order = program("type Tree = int | list[Tree]\n@dataclass\nclass Order:\n    parts: Tree").Order
    with pytest.raises(TypeError, match=r"annotations of Order.*contains itself.*Any"):
        Shape(order)
