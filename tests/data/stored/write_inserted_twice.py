"""Writes `inserted-twice-1.json`: a record that two replicas have inserted, each with content in its counter."""

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

from crdts import ORMap, PNCounter
from replication.records import form
from replication.records.fields import fields_of

SAMPLE = Path(__file__).with_name("inserted-twice-1.json")


@dataclass
class Product:
    stock: Annotated[int, PNCounter]


if __name__ == "__main__":
    form.insert(fields_of(Product), anna := ORMap("anna"), {"stock": 5}, is_chosen=True)
    form.insert(fields_of(Product), ben := ORMap("ben"), {"stock": 3}, is_chosen=True)
    anna.merge(ben)
    SAMPLE.write_text(json.dumps({"state": anna.to_bytes().hex()}) + "\n")
