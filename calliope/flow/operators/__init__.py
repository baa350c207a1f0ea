"""The stages of a pipeline: `map`, `buffer`, `merge`, `group_by` and the others that `Source` and `Flow` offer.

Start reading at `stages.py`, which attaches a stage to its upstream. `origins.py` has the inlets without an upstream.
"""
