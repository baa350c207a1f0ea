"""`calliope export --collection`, beside a running node."""

import csv
import json
from dataclasses import dataclass
from decimal import Decimal
from io import StringIO
from typing import Annotated

import pytest

from calliope.event_log.csv_formulas import MARK, unguarded
from crdts import GCounter
from replication.records import StoredAs
from tests.unit.replication.records.devices import Inspection, Part, command, key_of

pytestmark = [pytest.mark.anyio, pytest.mark.slow, pytest.mark.event_loops("asyncio")]


async def export(folder, *options):
    return await command(folder, "export", "journal.db", "--collection", *options)


async def test_each_record_of_the_collection_has_a_line_with_all_fields(device, tmp_path):
    await device.things.insert_many({"a": Inspection("Mühle"), "b": Inspection("Lift")})
    await device.node.replicator.checkpoint()
    await device.things.delete("b")
    await device.things.insert(Inspection("Pump", tags={"x", "y"}, visits=-2), id="c/1")
    await (await device.records.collection("things2", Part)).insert(Part("valve"))

    told = await export(tmp_path, "things")
    common = {"due": "2027-01-04", "main": None, "score": 0, "status": "open"}
    assert (told.exit_code, told.stderr) == (0, "")
    assert [*map(json.loads, told.stdout.splitlines())] == [
        common | {"id": "a", "site": "Mühle", "tags": [], "visits": 0},
        common | {"id": "c/1", "site": "Pump", "tags": ["x", "y"], "visits": -2},
    ]
    await export(tmp_path, "things", "-o", "things.csv")
    assert (tmp_path / "things.csv").read_bytes().decode() == (
        "id,due,main,score,site,status,tags,visits\n"
        "a,2027-01-04,,0,Mühle,open,[],0\n"
        'c/1,2027-01-04,,0,Pump,open,"[""x"",""y""]",-2\n'
    )


@pytest.mark.parametrize(("form", "delimiter"), [("csv", ","), ("tsv", "\t")])
async def test_a_text_is_no_formula_and_an_amount_stays_a_number(device, tmp_path, form, delimiter):
    @dataclass
    class Refund:
        text: Annotated[str, StoredAs("id")]
        amount: Annotated[Decimal, StoredAs("=sum")] = Decimal("-12.50")

    texts = {"=1+1": "'=1+1", "-1+1": "'-1+1", "@a": "'@a", "a;=1": f"a;{MARK}=1", "\x1b": f"{MARK}u001b"}
    await (await device.records.collection("refunds", Refund)).insert_many({text: Refund(text) for text in texts})

    told = await export(tmp_path, "refunds", "--format", form)
    names, *rows = csv.reader(StringIO(told.stdout), delimiter=delimiter)
    assert names == ["_id", "'=sum", "id"]
    assert {unguarded(row[0]): row for row in rows} == {text: [cell, "-12.50", cell] for text, cell in texts.items()}


async def test_an_unreadable_record_is_named_and_the_others_are_exported(device, tmp_path):
    await device.node.replicator.update(key_of("a"), GCounter, lambda counter: counter.increment())
    await device.things.insert(Inspection("Mill"))

    told = await export(tmp_path, "things", "-o", "things.jsonl")
    assert told.exit_code == 1
    assert told.stderr.startswith("Not exported: 'a': its key holds a value of the type GCounter")
    assert json.loads((tmp_path / "things.jsonl").read_bytes())["site"] == "Mill"


async def test_a_mistake_writes_nothing(device, tmp_path):
    await device.things.insert(Inspection("Mill"))
    for options, code, reason in [
        (["thing"], 1, "no records in 'thing'; the journal has 1 record (things: 1)"),
        ([""], 2, "--collection"),
        (["things", "--prefix", "a"], 2, "--prefix applies to events"),
        (["things", "--format", "msgpack"], 2, "not as msgpack"),
    ]:
        told = await export(tmp_path, *options, "-o", "out.csv")
        assert (told.exit_code, reason in told.stderr) == (code, True)
        assert not [*tmp_path.glob("out*")]
