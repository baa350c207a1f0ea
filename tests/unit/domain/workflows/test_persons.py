"""Classes with personal fields, children with their own person, and errors that must show no values."""

from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Annotated

import pydantic
import pytest

from calliope import EventEncodingError, Journal
from calliope.domain import Rejection, WorkflowFailedError, WorkflowParkedError, WorkflowRun, Workflows
from calliope.personal import Personal
from tests.helpers.waiting import until
from tests.unit.domain.workflows.shops import SoldOut, do, effects, held, reaches, shop_on, single

pytestmark = pytest.mark.anyio

SECRET = "insulin"


@dataclass
class Customer:
    id: str
    email: Annotated[str, Personal("id")]


class Patient(pydantic.BaseModel):
    id: int
    drug: Annotated[str, Personal("id")]


@dataclass
class Delivery:
    to: Customer


class Blocked(Rejection):
    customer: Customer


ADA, GRACE = Customer("ada", SECRET), Customer("grace", SECRET)


@pytest.fixture
async def keyed(tmp_path, anyio_backend):
    async with Journal.open(tmp_path / "shop.db", keys=tmp_path / "keys.db") as journal:
        yield journal
    assert not any(SECRET.encode() in each.read_bytes() for each in tmp_path.glob("shop.db*"))


async def load(customer_id: str) -> list[Customer]:
    return [Customer(customer_id, SECRET)]


async def block(customer: Customer) -> None:
    (error := Blocked("blocked")).customer = customer
    raise error


async def echo(run: WorkflowRun, delivery: Delivery) -> Customer:
    return delivery.to


async def welcome(run: WorkflowRun, customer: Customer, loaded_id: str) -> list[Customer]:
    found = [*await run.step(load, loaded_id), await run.child(echo, Delivery(customer), person=customer.id)]
    run.report(customer)
    try:
        await run.step(block, customer)
    except Blocked as blocked:
        found.append(blocked.customer)
    return [*found, await run.receive(Customer)]


@pytest.mark.slow
async def test_a_workflow_stores_the_personal_fields_of_its_person_until_that_person_is_forgotten(url, tmp_path):
    async with Journal.open(url, keys=tmp_path / "keys.db") as journal:
        async with (shop := shop_on(journal, welcome, echo)).running():
            await Workflows(journal, "shop").start("1", "welcome", ADA, "ada", person="ada")
            await until(lambda: shop.progress("1", Customer))
        await shop.signal("1", ADA)
        async with shop.running():
            assert (await shop.result("1"), await shop.progress("1", Customer)) == ([ADA] * 4, ADA)

        await journal.forget("ada")
        assert await shop.progress("1", Customer) is None
        assert await shop.reports("1", Customer).run_collect() == []


@pytest.mark.parametrize(
    ("argument", "person", "text"),
    [
        (ADA, None, "started with person="),
        ([Delivery(ADA)], None, "started with person="),
        (GRACE, "ada", "Customer.email belongs to another person"),
        ({"to": [Delivery(GRACE)]}, "ada", "another person"),
        (Patient(id=17, drug=SECRET), 18, "Patient.drug belongs to another person"),
    ],
)
async def test_a_start_or_a_signal_with_the_fields_of_another_person_is_refused(keyed, argument, person, text):
    shop = Workflows(keyed, "shop")
    with pytest.raises(TypeError, match=text):
        await shop.start("1", "any", argument, person=person)

    assert await shop.start("1", "any", person=person)
    with pytest.raises(TypeError, match=r"person|signal must be"):
        await shop.signal("1", argument)
    assert (await shop.status("1")).unread_signals == 0


async def test_a_number_names_a_person_and_an_error_shows_no_personal_field(keyed):
    assert await Workflows(keyed, "shop").start("1", "any", Patient(id=17, drug=SECRET), person=17)
    with pytest.raises(EventEncodingError) as raised:
        await Workflows(keyed, "shop").start("2", "any", Customer("ada", [SECRET]), person="ada")
    assert SECRET not in str(raised.value)


MISTAKES = {
    "a step's result": (lambda run, _: run.step(load, "grace"), "another person"),
    "a report": (lambda run, _: run.report(GRACE), "another person"),
    "a child's argument": (lambda run, _: run.child(echo, Delivery(GRACE)), "another person"),
    "a child's result": (lambda run, _: run.child(echo, Delivery(GRACE), person="grace"), "Return an id"),
    "a partial": (lambda run, secret: run.child(partial(do, what=secret)), "do is not among the functions"),
    "an object as a child": (lambda run, secret: run.child((secret,)), "not among the functions"),
    "a name": (lambda run, secret: run.step(do, "x", name=[secret]), "name must be"),
    "attempts": (lambda run, secret: run.step(do, "x", attempts=secret), "attempts must be"),
    "a backoff": (lambda run, secret: run.step(do, "x", backoff=secret), "backoff must be"),
    "a child's id": (lambda run, secret: run.child(single, "x", id=secret * 30), "id must be"),
    "a child's person": (lambda run, secret: run.child(single, "x", person=[secret]), "person must be"),
    "a patch": (lambda run, secret: run.patched([secret]), "name must be"),
    "an object as a signal": (lambda run, secret: run.receive(Customer("ada", secret)), "pass the class Customer"),
}


@pytest.mark.parametrize("name", MISTAKES)
async def test_a_refused_call_stores_no_value_in_clear(keyed, name, caplog):
    async def wrong(run: WorkflowRun, secret: str) -> None:
        try:
            await run.step(do, f"sold out: {secret}")
        except SoldOut:  # the traceback of the refusal would show this error
            with suppress(Exception):
                await MISTAKES[name][0](run, secret)

    async with (shop := shop_on(keyed, wrong, echo)).running():
        with pytest.raises(WorkflowParkedError, match=MISTAKES[name][1]):
            await shop.execute("1", wrong, SECRET, person="ada")
    assert SECRET not in caplog.text


async def test_without_a_person_a_step_with_a_personal_result_is_refused_before_it_runs(keyed):
    async def fetch() -> Customer:
        effects.append("fetch")

    async def fetching(run: WorkflowRun) -> None:
        await run.step(fetch)

    async def returning(run: WorkflowRun) -> Customer: ...

    async with (shop := shop_on(keyed, fetching, returning)).running():
        with pytest.raises(WorkflowParkedError, match="started with person="):
            await shop.execute("1", fetching)
        with pytest.raises(TypeError, match="started with person="):
            await shop.start("2", returning)
    assert effects == []


async def invoice(run: WorkflowRun, person: str) -> int:
    await run.step(do, person)
    return len(await run.step(load, person))


async def invoices(run: WorkflowRun) -> list[int | None]:
    async def bill(person: str) -> int | None:
        with suppress(WorkflowFailedError):
            return await run.child(invoice, person, id=person, person=person)

    return list(await run.gather(bill("ada"), bill("grace")))


@pytest.mark.slow
async def test_forgetting_the_person_of_a_child_ends_only_that_child(keyed):
    held.add("ada")
    async with (shop := shop_on(keyed, invoices, invoice)).running():
        await shop.start("march", invoices, person="accountant")
        await until(lambda: len(effects) == 2)
        await reaches(shop, "grace", "succeeded")
        for each in ("ada", "grace"):
            await keyed.forget(each)

        assert await shop.result("march") == [None, 1]


async def render(size: int) -> str:
    return SECRET * size or size


async def rendering(run: WorkflowRun, size: int) -> None:
    await run.step(render, size)


@pytest.mark.parametrize(("size", "text"), [(0, r"\(int for str\)"), (500_000, r"\(str for str, which is too large\)")])
async def test_the_error_for_an_unstorable_result_says_why_without_showing_it(keyed, size, text):
    async with (shop := shop_on(keyed, rendering)).running():
        with pytest.raises(WorkflowParkedError, match=text):
            await shop.execute("1", rendering, size, person="ada")
