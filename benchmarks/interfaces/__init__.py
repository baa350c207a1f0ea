"""Ordinary calls through each interface, each beside a floor: `python -m benchmarks interfaces`.

`measuring.py` makes a table from a call and its floor, and `values.py` has the data that several tables share. Each
other module has the comparisons of one subject.
"""

from benchmarks.interfaces import aggregates, documents, keys, personal_fields, queries, web, workers

BENCHMARKS = tuple(
    comparison.benchmark()
    for module in (queries, keys, web, personal_fields, aggregates, documents, workers)
    for comparison in module.COMPARISONS
)
